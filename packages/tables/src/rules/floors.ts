/**
 * The values at which missing ONLYUP counters start after a restore or a recovery. Such a counter may have issued numbers
 * in the lost changes, although the state knows nothing of it (docs/design/backup.md#numbers).
 */
import { type Codec, codec } from "@quipu/core";
import { databaseCodec } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { beginsWith, compareBytes } from "../common/store-key.ts";
import { rulesMax } from "./rule.ts";
import type { RuleSet } from "./rule-set.ts";

export interface Floor {
  readonly database: Database;
  readonly prefix: Uint8Array;
  readonly value: number;
  /** The time of the jump. No lost change belongs to a window that begins later. */
  readonly atMs: number;
}

/** The longest prefix of a key counts. */
export type Floors = readonly Floor[];

export type FloorPrefix = Pick<Floor, "database" | "prefix">;
type Level = Pick<Floor, "value" | "atMs">;

/** Room for the rules of many restored clusters, and for the prefixes that their operators have named. */
const floorsMax = 64 * rulesMax;
const noFloor: Level = { value: 0, atMs: 0 };

export const floorsCodec: Codec<Floors> = codec.list(
  codec.struct<Floor>({ database: databaseCodec, prefix: codec.copiedBytes, value: codec.varint, atMs: codec.varint }),
  floorsMax,
);

/** Returns the floors whose prefixes a key has. */
export function floorsAbove(floors: Floors, database: number, key: Uint8Array): Floors {
  return floors.filter((each) => each.database === database && beginsWith(key, each.prefix));
}

export function floorOf(floors: Floors, database: number, key: Uint8Array): Level {
  return floorsAbove(floors, database, key).toSorted(inOrder).at(-1) ?? noFloor;
}

/** Gives each prefix its level. Lists only those that differ from the next shorter prefix, in order. */
export function floorsFor(prefixes: readonly FloorPrefix[], levelOf: (prefix: FloorPrefix) => Level): Floors {
  const floors: Floor[] = [];
  for (const { database, prefix } of prefixes.toSorted(inOrder)) {
    const level = levelOf({ database, prefix });
    const { value, atMs } = level.value === 0 ? noFloor : level;
    const shorter = floorOf(floors, database, prefix);
    if (value !== shorter.value || atMs !== shorter.atMs)
      floors.push({ database, prefix: prefix.slice(), value, atMs });
  }
  return floors;
}

/** Returns floors that are high enough for the keys of two states. */
export function higherFloors(one: Floors, other: Floors): Floors {
  return floorsFor([...one, ...other], ({ database, prefix }) => {
    const left = floorOf(one, database, prefix);
    const right = floorOf(other, database, prefix);
    return { value: Math.max(left.value, right.value), atMs: Math.max(left.atMs, right.atMs) };
  });
}

/** Returns the floors after `next` has replaced `old`. A prefix that loses ONLYUP loses its floor. */
export function floorsAfter(floors: Floors, old: RuleSet, next: RuleSet): Floors {
  if (floors.length === 0) return floors;
  return floorsFor([...floors, ...old.list.rules, ...next.list.rules], ({ database, prefix }) => {
    const hasEnded = old.ruleFor(database, prefix).onlyUp && !next.ruleFor(database, prefix).onlyUp;
    return hasEnded ? noFloor : floorOf(floors, database, prefix);
  });
}

function inOrder(one: FloorPrefix, other: FloorPrefix): number {
  return one.database - other.database || compareBytes(one.prefix, other.prefix);
}
