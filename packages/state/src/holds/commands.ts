/** The operations that open and settle a hold; their encodings are in `operations/`. */
import { codec } from "@quipu/core";
import { bytesList } from "@quipu/tables/common/codec-fields";
import type { KeyName } from "@quipu/tables/common/keys";
import { beginsWith } from "@quipu/tables/common/store-key";
import type { Amount, FoundHold, SharedRequest, Spread } from "@quipu/tables/holds/hold";
import type { MayBeInBatch, MayHaveExpired } from "./known-hold.ts";

/** Opens a hold. `key` is the id of the hold. */
export interface Hold extends KeyName {
  readonly type: "hold";
  readonly lifetimeMs: number;
  readonly owner: Uint8Array | null;
  /** The user toward whose limits the hold counts when it has ended. */
  readonly user?: string | undefined;
  /** If true, a counter with less than the wanted amount gives what it has, as long as that is not zero. */
  readonly upTo: boolean;
  /** The amounts to hold; each counter appears once. */
  readonly amounts: readonly Amount[];
  /** Set if this is one shard's share of a cross-shard request; otherwise null. */
  readonly spread: (Spread & { readonly request: SharedRequest }) | null;
}

/** Settles a hold. `key` is the id of the hold. */
export interface Settle extends KeyName, LimitedToWritable, MayBeInBatch, MayHaveExpired {
  readonly type: "settle";
  /** With "part", the hold stays open with the rest. With "grow", it books nothing, and reserves up to the amounts. */
  readonly step?: "part" | "grow" | undefined;
  /** Set by the coordinator if such a step names a counter that no entry of the hold has. */
  readonly unheld?: Uint8Array | undefined;
  /**
   * The totals since the hold was opened; each counter appears once, and the rest of the hold is released. Null means all
   * that is held.
   */
  readonly amounts: readonly Amount[] | null;
  /** The counters of the hold, if a cross-shard transaction must put intents on them. */
  readonly counters: readonly Uint8Array[];
  /**
   * The indexes of the amounts in the client's request. If there are any, the outcome has each index before its value.
   */
  readonly indexes: readonly number[];
  /** The number of parts of the hold that get the same command in the same transaction. */
  readonly parts: number;
}

export const expiryFields: codec.Fields<MayHaveExpired> = { hasExpired: codec.optional(codec.constant<true>(true)) };

export interface LimitedToWritable {
  /** Prefixes of the keys that the user may change. Undefined if the user may change all keys. */
  readonly writable?: readonly Uint8Array[] | undefined;
}

/** The last fields of such a command. */
export const writableFields: codec.Fields<LimitedToWritable & MayBeInBatch> = {
  writable: codec.optional(bytesList),
  isInBatch: codec.constant<true | undefined>(undefined),
};

/**
 * Checks a user's right to end or extend a hold. Such a command names only the hold's id, but changes how much others
 * can take of its counters, which are known only when it is applied. So if the user may not change all keys, the
 * command carries the prefixes that the user may change.
 *
 * True if the user may change all counters of the hold, also those on other shards. The hold must have its content.
 */
export function mayChangeAll(hold: FoundHold, { writable }: LimitedToWritable): boolean {
  if (writable === undefined) return true;
  const { amounts, spread } = hold.content();
  const elsewhere = spread?.type === "primary" ? spread.parts.flatMap(({ counters }) => counters) : [];
  return [...amounts.map(({ key }) => key), ...elsewhere].every((key) =>
    writable.some((prefix) => beginsWith(key, prefix)),
  );
}
