/**
 * Reads the log position of a shard's state from a node's store, as a crash right now would leave it, without the code
 * under test.
 */
import { ByteReader } from "@quipu/core";
import type { SimulatedKeyValueStore } from "../key-value-store.ts";

/** The meta entry of a state: prefix "m", slot 0, database 0. Its value: format, position, … */
const metaKey = [0x6d, 0, 0, 0] as const;

/**
 * Returns the position of the shard's durable state, or 0 if there is none. All shards but the first have a key prefix.
 */
export function durablePosition(store: SimulatedKeyValueStore, shard: number): number {
  const prefix = shard === 0 ? [] : [0xff, 0xff, shard >>> 8, shard & 0xff];
  const value = store.durable(Uint8Array.of(...prefix, ...metaKey));
  if (value === undefined) return 0;
  const reader = new ByteReader();
  reader.reset(value, 0, value.length);
  reader.u8();
  return reader.varint();
}
