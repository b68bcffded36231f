/**
 * Finds the counters that a record has moved beyond a warning threshold of their rule
 * (docs/design/state-machine.md#warnings).
 *
 * It compares the values after each record, because nobody can read those between its commands. A counter that has
 * raised a warning gets a mark, which is cleared when the value has moved back by a tenth of the threshold. The marks
 * are part of the state, so every replica finds the same crossings.
 */
import { warns } from "@quipu/tables/rules/key-rule";
import type { Int64 } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { keyText } from "@quipu/tables/common/keys";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import { isBack, isBeyond, limitOf } from "@quipu/tables/rules/warning-level";
import type { State } from "@quipu/tables/state";
import type { Warning } from "@quipu/tables/warnings/warning-store";

/** Marks of a counter. */
const warnedBelow = 1;
const warnedAbove = 2;

const ends = [
  { end: "below", mark: warnedBelow, level: "warnBelow", safeBound: maximumEnd },
  { end: "above", mark: warnedAbove, level: "warnAbove", safeBound: minimumEnd },
] as const;

type End = (typeof ends)[number];

export class CrossingWatch {
  readonly #state: State;
  /**
   * The ids of changed counters that have a warning rule or a mark. There are no more than the record has operations.
   */
  readonly #changed = new Set<number>();
  /**
   * The values before the record of the changed counters that had a mark. They are kept by name, because a counter
   * whose removal was undone has a different id on some replicas.
   */
  readonly #before = new Map<string, Int64>();
  #rulesVersion = 0;
  readonly #note = (id: number): void => {
    if (this.#changed.has(id)) return;
    const { counters } = this.#state;
    if (!isWatched(counters, id)) return;
    this.#changed.add(id);
    if (counters.warned(id) === 0 || !counters.isInteger(id)) return;
    const name = nameOf(counters, id);
    if (!this.#before.has(name)) this.#before.set(name, counters.value(id) as Int64);
  };
  readonly #watch = (): void => {
    this.#state.counters.onChange = this.#note;
  };

  constructor(state: State) {
    this.#state = state;
  }

  /** Starts watching a record. While no rule warns, this costs each change only one comparison. */
  beginRecord(): void {
    const { counters } = this.#state;
    if (counters.rules.hasWarnings || counters.keyRules.mayWarn) this.#watch();
    else counters.keyRules.onFirstWarning = this.#watch;
    this.#rulesVersion = counters.rules.list.version;
  }

  endRecord(): void {
    const { counters, warnings, lsn } = this.#state;
    counters.onChange = undefined;
    counters.keyRules.onFirstWarning = undefined;
    if (this.#changed.size === 0) return;
    const found: Omit<Warning, "position">[] = [];
    // If the record has also changed the rules, the warning is left to the counter's next change.
    const isSameRule = counters.rules.list.version === this.#rulesVersion;
    for (const id of this.#changed) {
      if (isSameRule && counters.isPresent(id) && counters.versionLsn(id) === lsn) this.#check(id, found);
    }
    this.#changed.clear();
    this.#before.clear();
    // Sort by name: replicas may reuse the ids of deleted counters at different times, so the order of ids differs.
    found.sort((left, right) => left.database - right.database || compareBytes(left.key, right.key));
    if (found.length === 0) return;
    // A merge may have imported warnings in this record.
    const first = (warnings.afterRecord(lsn - 1).at(-1)?.position.index ?? -1) + 1;
    for (const [at, warning] of found.entries()) warnings.add({ ...warning, position: { lsn, index: first + at } });
  }

  #check(id: number, found: Omit<Warning, "position">[]): void {
    const { counters, logTimeMs } = this.#state;
    if (!counters.isInteger(id) || !isWatched(counters, id)) return;
    const value = counters.value(id) as Int64;
    const marks = counters.warned(id);
    const before = marks === 0 ? undefined : this.#before.get(nameOf(counters, id));
    let after = 0;
    for (const each of ends) {
      const { end, mark, safeBound } = each;
      const limit = limitFor(counters, id, each);
      if (limit === null) continue;
      const bound = marks === 0 ? null : counters.bound(id, safeBound);
      // A mark does not count if the threshold has changed since, and the old value is far from the new one.
      const wasWarned = (marks & mark) !== 0 && (before === undefined || !isBack(before, limit, end, bound));
      const isOut = isBeyond(value, limit, end);
      if (isOut || (wasWarned && !isBack(value, limit, end, bound))) after |= mark;
      if (!isOut || wasWarned) continue;
      found.push({ database: counters.database(id), key: counters.key(id), atMs: logTimeMs, end, limit, value });
    }
    if (after !== marks) counters.setWarned(id, after);
  }
}

/** Old marks are cleared only while some prefix warns, because `keyRules.mayWarn` may differ between replicas. */
function isWatched(counters: KeyStore, id: number): boolean {
  return warns(counters.ruleOf(id)) || (counters.warned(id) !== 0 && counters.rules.hasWarnings);
}

function nameOf(counters: KeyStore, id: number): string {
  return keyText(counters.database(id), counters.key(id));
}

function limitFor(counters: KeyStore, id: number, { end, level: name }: End): Int64 | null {
  const level = counters.ruleOf(id)[name];
  return level === null ? null : limitOf(level, end, level.isPercent ? counters.bound(id, maximumEnd) : null);
}
