/** Tracks since when each prefix has had its KEEP, so that a read can say where the history of a key begins. */
import { type Codec, codec } from "@quipu/core";
import { databaseCodec } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { beginsWith, compareBytes } from "../common/store-key.ts";
import { rulesMax } from "./rule.ts";
import { keepsWindows, type RuleSet } from "./rule-set.ts";
import { isSameWindow } from "./window.ts";

interface Since {
  readonly database: Database;
  readonly prefix: Uint8Array;
  /** All windows that have ended after this log time stay at least as long as the current rule says. 0 if it never had KEEP. */
  readonly sinceMs: number;
}

/** In the order of databases and prefixes. The longest prefix of a key counts. */
export type KeptSince = readonly Since[];

const sincesMax = 2 * rulesMax;
const none = new Uint8Array(0);

export const keptSinceCodec: Codec<KeptSince> = codec.list(
  codec.struct<Since>({ database: databaseCodec, prefix: codec.copiedBytes, sinceMs: codec.varint }),
  sincesMax,
);

/** Returns the time for a key under KEEP. */
export function keptSinceMs(all: KeptSince, database: number, key: Uint8Array): number {
  return all.findLast((each) => each.database === database && beginsWith(key, each.prefix))?.sinceMs ?? 0;
}

/** True if some keys that begin with `prefix` are or were under KEEP. */
export function wasEverKept(all: KeptSince, database: number, prefix: Uint8Array): boolean {
  const isWithin = (each: Since): boolean => each.database === database && beginsWith(each.prefix, prefix);
  return keptSinceMs(all, database, prefix) > 0 || all.some((each) => each.sinceMs > 0 && isWithin(each));
}

/**
 * Returns the times after `next` has replaced `old`. They start again where windows change, or stay longer than before.
 * A prefix that loses KEEP keeps its time, because its closed windows outlive the rule, until there are too many.
 */
export function keptSinceAfter(all: KeptSince, old: RuleSet, next: RuleSet, nowMs: number): KeptSince {
  if (!next.hasKeep) return all;
  const timesWith = (withoutKeep: KeptSince): KeptSince =>
    timesOf([...all, ...old.list.rules, ...next.list.rules], (database, prefix) => {
      const [before, rule] = [old.ruleFor(database, prefix), next.ruleFor(database, prefix)];
      if (!keepsWindows(rule)) return keptSinceMs(withoutKeep, database, prefix);
      const isCovered = (before.keep ?? 0) >= (rule.keep as number) && isSameWindow(before.window, rule.window);
      return isCovered ? keptSinceMs(all, database, prefix) : nowMs;
    });
  const times = timesWith(all);
  return times.length <= sincesMax ? times : bounded(timesWith([]));
}

/** Returns the times for the keys of two shards together. */
export function laterOf(one: KeptSince, other: KeptSince): KeptSince {
  const later = (database: number, prefix: Uint8Array): number =>
    Math.max(keptSinceMs(one, database, prefix), keptSinceMs(other, database, prefix));
  return bounded(timesOf([...one, ...other], later));
}

/** Returns the times after an import has brought the windows that were kept since `imported`. */
export function earlierOf(own: KeptSince, imported: KeptSince): KeptSince {
  const earlier = (database: number, prefix: Uint8Array): number => {
    const times = [own, imported].map((all) => keptSinceMs(all, database, prefix)).filter((ms) => ms > 0);
    return times.length === 0 ? 0 : Math.min(...times);
  };
  return bounded(timesOf([...own, ...imported], earlier));
}

/** Lists the prefixes whose time differs from that of the next shorter one. */
function timesOf(
  named: readonly Omit<Since, "sinceMs">[],
  timeOf: (database: number, prefix: Uint8Array) => number,
): KeptSince {
  const all: Since[] = [];
  const sorted = named.toSorted(
    (one, other) => one.database - other.database || compareBytes(one.prefix, other.prefix),
  );
  for (const { database, prefix } of sorted) {
    const sinceMs = timeOf(database, prefix);
    if (sinceMs !== keptSinceMs(all, database, prefix)) all.push({ database, prefix: prefix.slice(), sinceMs });
  }
  return all;
}

/** If deleted rules have left too many entries, every history starts at the latest time. */
function bounded(all: KeptSince): KeptSince {
  if (all.length <= sincesMax) return all;
  const sinceMs = Math.max(...all.map((each) => each.sinceMs));
  return [...new Set(all.map(({ database }) => database))].map((database) => ({ database, prefix: none, sinceMs }));
}
