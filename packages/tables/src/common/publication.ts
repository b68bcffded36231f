/** A message for the subscribers of a channel (docs/design/interfaces.md#channels). */
import { codec } from "@quipu/core";

/** A publication with the index of its operation in a record, or in a transaction. */
export interface IndexedPublication extends Publication {
  readonly index: number;
}

export const publicationFields = {
  /** True for SPUBLISH, whose channels are apart from those of PUBLISH. */
  isSharded: codec.flag,
  channel: codec.copiedBytes,
  message: codec.copiedBytes,
};

export type Publication = codec.ValueOf<typeof publicationFields>;
