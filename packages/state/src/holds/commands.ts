/** The operations that make and settle a hold; their encodings are in `operations/`. */
import type { KeyName } from "../common/keys.ts";
import type { Amount, SharedRequest, Spread } from "../tables/holds/hold.ts";
import type { MayBeInBatch } from "./known-hold.ts";
import type { LimitedToWritable } from "./writable.ts";

/** `key`: the id of the hold. */
export interface Hold extends KeyName {
  readonly type: "hold";
  readonly lifetimeMs: number;
  readonly owner: Uint8Array | null;
  /** Less is held where a counter has less, but not nothing. */
  readonly upTo: boolean;
  /** Each counter once. */
  readonly amounts: readonly Amount[];
  /** If this is a share of a request over several shards. */
  readonly spread: (Spread & { readonly request: SharedRequest }) | null;
}

/** `key`: the id of the hold. */
export interface Settle extends KeyName, LimitedToWritable, MayBeInBatch {
  readonly type: "settle";
  /** Null: exactly what was held. Otherwise the rest of the hold comes back. Each counter once. */
  readonly amounts: readonly Amount[] | null;
  /** The counters that the hold took from, if a transaction over shards has to claim them. */
  readonly counters: readonly Uint8Array[];
  /** The places of the amounts in the client's request. If there are any, the outcome has each place before its value. */
  readonly places: readonly number[];
  /** Parts of the hold that get the same command in the same transaction. */
  readonly parts: number;
}
