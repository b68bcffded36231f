/** A message for the subscribers of a channel (docs/design/interfaces.md#channels). */
import { codec } from "@quipu/core";

export interface Publication {
  /** True for SPUBLISH, whose channels are apart from those of PUBLISH. */
  readonly isSharded: boolean;
  readonly channel: Uint8Array;
  readonly message: Uint8Array;
}

/** A publication with the index of its operation in a record, or in a transaction. */
export interface IndexedPublication extends Publication {
  readonly index: number;
}

export const publicationFields: codec.Fields<Publication> = {
  isSharded: codec.flag,
  channel: codec.copiedBytes,
  message: codec.copiedBytes,
};
