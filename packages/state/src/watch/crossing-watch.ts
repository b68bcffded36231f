/**
 * Finds the counters that a record has moved beyond a limit of their rule (decision 0053).
 *
 * It compares the values after each record, because nobody can read those between its commands. A counter that was warned of has a mark, which
 * goes when the value is back by a tenth. The marks are part of the state, so every replica finds the same.
 */
import type { Int64 } from "@quipu/core";
import { maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import { keyText } from "../common/keys.ts";
import { compareBytes } from "../common/store-key.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import { isBack, isBeyond, limitOf } from "../tables/rules/warning-level.ts";
import type { State } from "../tables/state.ts";
import type { Warning } from "../tables/warnings/warning.ts";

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
  /** Ids of changed counters that have such a rule or a mark. Not more than the record has operations. */
  readonly #changed = new Set<number>();
  /**
   * Of those that had a mark: the values before the record. By name, because a counter whose removal was undone has another id on some
   * replicas.
   */
  readonly #before = new Map<string, Int64>();
  #rulesVersion = 0;
  readonly #note = (id: number): void => {
    if (this.#changed.has(id)) return;
    const { counters } = this.#state;
    const { warnBelow, warnAbove } = counters.ruleOf(id);
    const isMarked = counters.warned(id) !== 0;
    if (warnBelow === null && warnAbove === null && !isMarked) return;
    this.#changed.add(id);
    if (!isMarked || !counters.isInteger(id)) return;
    const name = nameOf(counters, id);
    if (!this.#before.has(name)) this.#before.set(name, counters.value(id) as Int64);
  };

  constructor(state: State) {
    this.#state = state;
  }

  /** While no rule warns, changes cost one comparison more. */
  beginRecord(): void {
    const { counters } = this.#state;
    if (!counters.rules.hasWarnings) return;
    counters.onChange = this.#note;
    this.#rulesVersion = counters.rules.list.version;
  }

  endRecord(): void {
    const { counters, warnings, lsn } = this.#state;
    counters.onChange = undefined;
    if (this.#changed.size === 0) return;
    const found: Omit<Warning, "position">[] = [];
    // If the record has changed the rules, too, the next change of a counter finds that it is beyond its limit.
    const isSameRule = counters.rules.list.version === this.#rulesVersion;
    for (const id of this.#changed) {
      if (isSameRule && counters.isPresent(id) && counters.versionLsn(id) === lsn) this.#look(id, found);
    }
    this.#changed.clear();
    this.#before.clear();
    // Replicas may use the ids of deleted counters again at different times, so the order of ids says nothing.
    found.sort((left, right) => left.database - right.database || compareBytes(left.key, right.key));
    for (const [index, warning] of found.entries()) warnings.add({ ...warning, position: { lsn, index } });
  }

  #look(id: number, found: Omit<Warning, "position">[]): void {
    const { counters, logTimeMs } = this.#state;
    if (!counters.isInteger(id)) return;
    const value = counters.value(id) as Int64;
    const marks = counters.warned(id);
    const before = marks === 0 ? undefined : this.#before.get(nameOf(counters, id));
    let after = 0;
    for (const each of ends) {
      const { end, mark, safeBound } = each;
      const limit = limitFor(counters, id, each);
      if (limit === null) continue;
      const bound = marks === 0 ? null : counters.bound(id, safeBound);
      // The limit may have been changed since, and the value was far from it.
      const wasWarned = (marks & mark) !== 0 && (before === undefined || !isBack(before, limit, end, bound));
      const isOut = isBeyond(value, limit, end);
      if (isOut || (wasWarned && !isBack(value, limit, end, bound))) after |= mark;
      if (!isOut || wasWarned) continue;
      found.push({ database: counters.database(id), key: counters.key(id), atMs: logTimeMs, end, limit, value });
    }
    if (after !== marks) counters.setWarned(id, after);
  }
}

function nameOf(counters: CounterStore, id: number): string {
  return keyText(counters.database(id), counters.key(id));
}

function limitFor(counters: CounterStore, id: number, { end, level: name }: End): Int64 | null {
  const level = counters.ruleOf(id)[name];
  return level === null ? null : limitOf(level, end, level.isPercent ? counters.bound(id, maximumEnd) : null);
}
