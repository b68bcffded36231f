/** Statistics of a shard, for status and metrics. */
import { systemDatabase } from "../common/codec-fields.ts";
import { databaseEnd } from "../common/field-name.ts";
import type { DatabaseStatistics } from "../common/keyspace.ts";
import { sizeOf } from "../tables/counters/counter-sizes.ts";
import type { State } from "../tables/state.ts";

export interface MachineStatistics {
  readonly keys: number;
  readonly keysWithExpiry: number;
  readonly expiredKeys: number;
  readonly sessions: number;
  readonly idempotencyEntries: number;
  readonly openHolds: number;
  /** Open holds, and ended ones that are remembered. */
  readonly holds: number;
  /** Locks with holders or waiters. */
  readonly locks: number;
  /** The holders and waiters of all locks. */
  readonly lockPlaces: number;
  readonly writers: number;
  /** Bytes of keys, byte strings and idempotency keys. */
  readonly storedBytes: number;
  /**
   * The keys and bytes that count against the limits of the shard, including the room that holds and prepared
   * transactions have reserved.
   */
  readonly takenKeys: number;
  readonly takenBytes: number;
}

export function statisticsOf(state: State): MachineStatistics {
  const { counters, sessions, idempotency, holds, locks, writers, expiredKeys, storedBytes } = state;
  let departedExpiring = 0;
  for (let database = 0; database < databaseEnd; database++) {
    departedExpiring += sizeOf(counters.departed, "expiringKeys", database);
  }
  return {
    keys: counters.size - counters.databaseSize(systemDatabase),
    keysWithExpiry: counters.expiry.size - departedExpiring,
    expiredKeys,
    sessions: sessions.size,
    idempotencyEntries: idempotency.size,
    openHolds: holds.openCount,
    holds: holds.size,
    locks: locks.size,
    lockPlaces: locks.places,
    writers: writers.size,
    storedBytes,
    takenKeys: state.takenKeys,
    takenBytes: state.takenBytes,
  };
}

/** Returns statistics of the databases that have keys, except the system database. */
export function databasesOf({ counters }: State): readonly DatabaseStatistics[] {
  const { expiryMeans, departed } = counters;
  const numbers = Array.from({ length: systemDatabase }, (_, database) => database);
  return numbers
    .filter((database) => counters.databaseSize(database) > 0)
    .map((database) => {
      const keysWithExpiry = expiryMeans.count(database) - sizeOf(departed, "expiringKeys", database);
      const sumMs = expiryMeans.sumMs(database) - sizeOf(departed, "expiriesMs", database);
      const meanExpiryMs = keysWithExpiry === 0 ? 0 : sumMs / keysWithExpiry;
      return { database, keys: counters.databaseSize(database), keysWithExpiry, meanExpiryMs };
    });
}
