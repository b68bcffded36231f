/**
 * Checks a user's right to end or extend a hold. Such a command names only the hold's id, but changes how much others
 * can take of its counters, which are known only when it is applied. So if the user may not change all keys, the
 * command carries the prefixes that the user may change.
 */
import { codec } from "@quipu/core";
import { bytesList } from "../common/codec-fields.ts";
import { beginsWith } from "../common/store-key.ts";
import type { State } from "../tables/state.ts";
import type { MayBeInBatch } from "./known-hold.ts";

export interface LimitedToWritable {
  /** Prefixes of the keys that the user may change. Undefined if the user may change all keys. */
  readonly writable?: readonly Uint8Array[];
}

/** The last fields of such a command. */
export const writableFields: codec.Fields<LimitedToWritable & MayBeInBatch> = {
  writable: codec.optional(bytesList),
  isInBatch: codec.constant<true | undefined>(undefined),
};

/** True if the user may change all counters of the hold, also those on other shards. The hold must have its content. */
export function mayChangeAll({ holds }: State, id: number, { writable }: LimitedToWritable): boolean {
  if (writable === undefined) return true;
  const { amounts, spread } = holds.content(id);
  const elsewhere = spread?.type === "primary" ? spread.parts.flatMap(({ counters }) => counters) : [];
  return [...amounts.map(({ key }) => key), ...elsewhere].every((key) =>
    writable.some((prefix) => beginsWith(key, prefix)),
  );
}
