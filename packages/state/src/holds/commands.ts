/** The operations that open and settle a hold; their encodings are in `operations/`. */
import type { KeyName } from "../common/keys.ts";
import type { Amount, SharedRequest, Spread } from "../tables/holds/hold.ts";
import type { MayBeInBatch } from "./known-hold.ts";
import type { LimitedToWritable } from "./writable.ts";

/** Opens a hold. `key` is the id of the hold. */
export interface Hold extends KeyName {
  readonly type: "hold";
  readonly lifetimeMs: number;
  readonly owner: Uint8Array | null;
  /** If true, a counter with less than the wanted amount gives what it has, as long as that is not zero. */
  readonly upTo: boolean;
  /** The amounts to hold; each counter appears once. */
  readonly amounts: readonly Amount[];
  /** Set if this is one shard's share of a cross-shard request; otherwise null. */
  readonly spread: (Spread & { readonly request: SharedRequest }) | null;
}

/** Settles a hold. `key` is the id of the hold. */
export interface Settle extends KeyName, LimitedToWritable, MayBeInBatch {
  readonly type: "settle";
  /**
   * The amounts to add; each counter appears once, and the rest of the hold is released. Null means exactly the held
   * amounts.
   */
  readonly amounts: readonly Amount[] | null;
  /** The counters of the hold, if a cross-shard transaction must put intents on them. */
  readonly counters: readonly Uint8Array[];
  /**
   * The indexes of the amounts in the client's request. If there are any, the outcome has each index before its value.
   */
  readonly places: readonly number[];
  /** The number of parts of the hold that get the same command in the same transaction. */
  readonly parts: number;
}
