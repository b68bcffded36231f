/**
 * Commands on whole databases: DBSIZE, KEYS, SCAN, RANDOMKEY, Q.HOLDS, Q.LOCKS, FLUSHDB, FLUSHALL. They go to every
 * shard, and the answers are combined to what one machine would reply. They are not atomic.
 */
import { keySlot, type ShardMap, slotCount, type SlotRange, type SlotSet } from "@quipu/routing";
import {
  compareFirst,
  type DatabaseOperation,
  itemsOf,
  joinListedHolds,
  numberOf,
  type Operation,
  type OutcomeValue,
  scanCursor,
  slotOfCursor,
} from "@quipu/state";
import type { CallerClient } from "../requests/caller.ts";

export interface Spread<Request = Operation> {
  readonly requests: readonly { readonly shard: number; readonly request: Request }[];
  /** Combines the shards' outcomes into one. They are in the order of the requests, and none is an error. */
  readonly combine: (outcomes: readonly OutcomeValue[]) => OutcomeValue;
}

/** The reads that a Redis Cluster client sends to each master. */
export type KeyListing = DatabaseOperation & { readonly type: "scan" | "keys" | "databaseSize" | "randomKey" };

export interface Coverage {
  /** The read goes to the shards with any of these slots. Undefined stands for all. */
  readonly slots: SlotSet | undefined;
  /** Gets the cursor in the reply to a SCAN. */
  readonly onPage?: (next: number) => void;
}

export type CoverageOf = (client: CallerClient | undefined) => (operation: KeyListing) => Coverage;

type Scan = Extract<DatabaseOperation, { readonly type: "scan" }>;

/**
 * The maximum number of slot ranges in one SCAN. If they have few keys, the client gets few or none, and a cursor to
 * continue.
 */
const scanRangesMax = 16;

/** Like {@link spread} over all shards, but a listing of keys goes only where `coverageOf` says. */
export function spreadCovered(
  map: ShardMap,
  coverageOf: ((operation: KeyListing) => Coverage) | undefined,
  operation: DatabaseOperation,
  sizeOf: (shard: number) => number,
): Spread {
  if (coverageOf === undefined || !isKeyListing(operation)) return spread(map, map.shards, operation, sizeOf);
  const { slots, onPage } = coverageOf(operation);
  const asked = map.shards.filter(
    (shard) => slots === undefined || slots.without(map.slotsOf(shard)).size < slots.size,
  );
  const { requests, combine } = spread(map, asked, operation, sizeOf);
  return {
    requests,
    combine(outcomes) {
      const outcome = combine(outcomes);
      if (operation.type === "scan") onPage?.(numberOf(itemsOf(outcome)[0]));
      return outcome;
    },
  };
}

function isKeyListing(operation: DatabaseOperation): operation is KeyListing {
  return ["scan", "keys", "databaseSize", "randomKey"].includes(operation.type);
}

/**
 * Plans the requests for an operation. `asked` are the shards whose keys are wanted. `sizeOf` estimates the number of
 * keys of the database in a shard.
 */
export function spread(
  map: ShardMap,
  asked: readonly number[],
  operation: DatabaseOperation,
  sizeOf: (shard: number) => number,
): Spread {
  if (operation.type === "scan") {
    const wanted = new Set(asked);
    return spreadScan(
      map.ranges.filter(({ shard }) => wanted.has(shard)),
      operation,
      sizeOf,
    );
  }
  return {
    requests: asked.map((shard) => ({ shard, request: operation })),
    combine(outcomes) {
      switch (operation.type) {
        case "databaseSize":
          return { type: "integer", value: outcomes.reduce((sum, outcome) => sum + numberOf(outcome), 0) };
        case "keys":
          return joined(outcomes);
        case "holdsList":
          return joinListedHolds(outcomes.flatMap(itemsOf), operation.count);
        case "locksList":
          return byName(outcomes, operation.count);
        case "listRules":
          // Every shard has the same rules.
          return outcomes[0] ?? { type: "nil" };
        case "knownScripts":
          return knownEverywhere(outcomes);
        case "loadScript":
          // All shards have the same error.
          return outcomes.find(({ type }) => type !== "ok") ?? { type: "ok" };
        case "randomKey":
          return nearest(outcomes, operation.choice % slotCount);
        default:
          return { type: "ok" };
      }
    },
  };
}

/** Plans a SCAN. The cursor contains a slot and no shard, so it stays valid if shards are split or merged. */
function spreadScan(all: readonly SlotRange[], operation: Scan, sizeOf: (shard: number) => number): Spread {
  const ranges: SlotRange[] = [];
  const slot = slotOfCursor(operation.cursor);
  let expected = 0;
  for (const range of all) {
    if (range.last < slot) continue;
    if (expected >= operation.count || ranges.length === scanRangesMax) break;
    ranges.push(range);
    expected += sizeOf(range.shard);
  }
  // There are no keys after the last range, and any shard can report that.
  const final = all.at(-1);
  if (ranges.length === 0 && final !== undefined) ranges.push(final);
  return {
    requests: ranges.map(({ shard, first }) => ({
      shard,
      request: first > slot ? { ...operation, cursor: scanCursor(first, 0) } : operation,
    })),
    combine(outcomes) {
      const found: OutcomeValue[] = [];
      let next = 0;
      for (const [index, { first, last }] of ranges.entries()) {
        const [cursor, keys] = itemsOf(outcomes[index]);
        // A shard continues with its other ranges, whose turn has not come yet.
        found.push(...itemsOf(keys).filter((key) => isWithin(key, first, last)));
        const reached = numberOf(cursor);
        const isThrough = reached === 0 || slotOfCursor(reached) > last;
        next = !isThrough ? reached : last === final?.last ? 0 : last + 1;
        if (!isThrough) break;
      }
      return {
        type: "array",
        items: [
          { type: "integer", value: next },
          { type: "array", items: found },
        ],
      };
    },
  };
}

function isWithin(key: OutcomeValue, first: number, last: number): boolean {
  const slot = slotOf(key);
  return slot >= first && slot <= last;
}

function knownEverywhere(outcomes: readonly OutcomeValue[]): OutcomeValue {
  const [first, ...others] = outcomes.map(itemsOf);
  const items = (first ?? []).map(
    (item, index) => others.map((each) => each[index]).find((each) => numberOf(each) === 0) ?? item,
  );
  return { type: "array", items };
}

function joined(outcomes: readonly OutcomeValue[]): OutcomeValue {
  return { type: "array", items: outcomes.flatMap(itemsOf) };
}

/**
 * Merges the holders and waiters of locks, given as [name, token, …], by name. The list of each shard is sorted
 * already.
 */
function byName(outcomes: readonly OutcomeValue[], count: number): OutcomeValue {
  const items = outcomes.flatMap(itemsOf).sort((left, right) => compareFirst(itemsOf(left), itemsOf(right)));
  return { type: "array", items: items.slice(0, count) };
}

/**
 * One machine takes the first slot with keys at or after the chosen one. Each shard does the same, and the nearest
 * result counts.
 */
function nearest(outcomes: readonly OutcomeValue[], chosenSlot: number): OutcomeValue {
  const distance = (key: OutcomeValue): number => (slotOf(key) - chosenSlot + slotCount) % slotCount;
  return outcomes
    .filter(({ type }) => type === "bytes")
    .reduce<OutcomeValue>((best, key) => (best.type === "nil" || distance(key) < distance(best) ? key : best), {
      type: "nil",
    });
}

/** Returns the slot of a key, or of a row that begins with one. */
function slotOf(item: OutcomeValue): number {
  const key = item.type === "array" ? item.items[0] : item;
  return key?.type === "bytes" ? keySlot(key.value) : 0;
}
