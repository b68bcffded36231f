/** What the model knows about one counter. */
import type { Value } from "./replies.ts";

export interface Counter {
  readonly database: number;
  readonly key: string;
  readonly value: Value;
  readonly expiresAtMs: number | undefined;
  /** `lsn-index` of the last change. */
  readonly version: string;
  /** A number that is unique to each counter ever created, even under the same key. */
  readonly born: number;
  /** Set for a collection. The fields of a hash are counters in database 32 and above. */
  readonly type?: "hash" | "set" | "zset" | undefined;
  /** The scores of a sorted set. Those of a set are 0. */
  readonly members?: ReadonlyMap<string, number> | undefined;
  /** The properties of its rule that have warned, and will not do so again yet. */
  readonly warned?: readonly string[];
  readonly grants?: readonly ModelGrant[];
  readonly drain?: ModelDrain | undefined;
}

/** A grant stays with its counter for good. Each part of its amount is counted by itself. */
export interface ModelGrant {
  readonly id: string;
  readonly amount: bigint;
  readonly pending: bigint;
  /** Includes what is held. */
  readonly left: bigint;
  readonly spent: bigint;
  readonly expired: bigint;
  readonly revoked: bigint;
  readonly startsAtMs: number;
  readonly expiresAtMs: number;
  /** The serial number of its end or its revocation, once that has come. */
  readonly endedAt: number | undefined;
  /** If it was revoked: what was left of the grants that would have been spent before it. */
  readonly ahead: bigint;
  readonly revocation: 0 | 1 | 2;
}

export interface ModelDrain {
  /** The value at the last change, the time of that change, and the fraction that had drained, times the interval. */
  readonly value: Value;
  readonly atMs: number;
  readonly remainder: bigint;
  /** The time at which the counter is next checked for being empty. Undefined if it has not drained yet. */
  readonly dueMs: number | undefined;
}
