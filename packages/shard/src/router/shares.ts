/**
 * Requests of which each shard does its share, without a transaction:
 *
 * - A batch of an SDK session. Each shard gets its operations under the same session and number, and so applies them
 *   once. If the client sends the batch again, shards that had it repeat their replies, and the others apply it.
 * - MGET, EXISTS, TOUCH and Q.AVAILABLE in the read modes `session` and `stale`, which do not promise one moment for
 *   all keys.
 */
import { keySlot, type ShardMap } from "@quipu/routing";
import { eachKey, type Operation, type OutcomeValue, type ReadOperation, type SessionCommand } from "@quipu/state";
import { itemsOf } from "../transactions/outcome-parts.ts";
import { isOnOneKey, shardOfKey } from "./reach.ts";

export interface Share<Request> {
  readonly shard: number;
  readonly request: Request;
  /** For each item of the share, its index in the whole request. */
  readonly places: readonly number[];
}

/** Groups items by shard. `request` builds a shard's request from its items. */
function shareOut<Item, Request>(
  items: readonly Item[],
  shardOf: (item: Item) => number,
  request: (items: readonly Item[]) => Request,
): readonly Share<Request>[] {
  const shares = new Map<number, { readonly items: Item[]; readonly places: number[] }>();
  for (const [place, item] of items.entries()) {
    const shard = shardOf(item);
    const share = shares.get(shard) ?? { items: [], places: [] };
    shares.set(shard, share);
    share.items.push(item);
    share.places.push(place);
  }
  return [...shares].map(([shard, share]) => ({ shard, request: request(share.items), places: share.places }));
}

/** Splits a session batch by shard. Returns undefined if an operation names keys on several shards. */
export function sessionShares(map: ShardMap, command: SessionCommand): readonly Share<SessionCommand>[] | undefined {
  const { operations } = command;
  const shards = new Map<Operation, number>();
  for (const operation of operations) {
    const shard = onlyShardOf(map, operation);
    if (shard === undefined) return undefined;
    shards.set(operation, shard);
  }
  return shareOut(
    operations,
    (operation) => shards.get(operation) as number,
    (own) => ({ ...command, operations: own }),
  );
}

function onlyShardOf(map: ShardMap, operation: Operation): number | undefined {
  if (isOnOneKey(operation)) return shardOfKey(map, operation.database, keySlot(operation.key));
  const shards = new Set<number>();
  eachKey(operation, (database, key) => void shards.add(shardOfKey(map, database, keySlot(key))));
  const [only] = shards;
  return shards.size === 1 ? only : undefined;
}

type ManyKeys = Extract<ReadOperation, { readonly keys: readonly Uint8Array[] }>;

export function readShares(map: ShardMap, operation: ManyKeys): readonly Share<ManyKeys>[] {
  const shardOf = (key: Uint8Array): number => shardOfKey(map, operation.database, keySlot(key));
  return shareOut(operation.keys, shardOf, (keys) => ({ ...operation, keys }));
}

/**
 * Combines the replies to the shares of a batch: [positions, 1 if any shard replayed its replies, outcomes in the order
 * of the batch].
 */
export function joinSession(shares: readonly Share<unknown>[], outcomes: readonly OutcomeValue[]): OutcomeValue {
  const items: OutcomeValue[] = [];
  const positions: string[] = [];
  let isReplayed = false;
  for (const [index, { shard, places }] of shares.entries()) {
    const [position, replayed, own] = itemsOf(outcomes[index]);
    const text = position?.type === "bytes" ? new TextDecoder().decode(position.value) : undefined;
    // After a split, a share was divided again, and has the positions of its own shards.
    if (text !== undefined) positions.push(text.includes(":") ? text : `${shard}:${text}`);
    isReplayed ||= replayed?.type === "integer" && replayed.value === 1;
    for (const [at, item] of itemsOf(own).entries()) items[places[at] as number] = item;
  }
  return {
    type: "array",
    items: [
      { type: "bytes", value: new TextEncoder().encode(positions.join(",")) },
      { type: "integer", value: isReplayed ? 1 : 0 },
      { type: "array", items },
    ],
  };
}

/**
 * Combines the replies to the shares of a read: the values in the order of the keys, or the number of keys that exist.
 */
export function joinReads(shares: readonly Share<ManyKeys>[], outcomes: readonly OutcomeValue[]): OutcomeValue {
  const items: OutcomeValue[] = [];
  let count = 0;
  for (const [index, { places }] of shares.entries()) {
    const outcome = outcomes[index];
    if (outcome?.type === "integer") count += Number(outcome.value);
    for (const [at, item] of itemsOf(outcome).entries()) items[places[at] as number] = item;
  }
  return shares[0]?.request.type === "exists" ? { type: "integer", value: count } : { type: "array", items };
}
