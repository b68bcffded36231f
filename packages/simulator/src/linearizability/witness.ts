/**
 * The check by position, which runs first. The log gives the order in which operations took effect. This order must
 * explain every result and agree with the times of all clients. O(n log n). If the check succeeds, the history is
 * linearizable, because the order proves it. If it fails, Quipu broke its promise that operations take effect in the
 * order of their positions, even if another order explains the results.
 *
 * Operations of unknown outcome with a position (from the log) take part, without a deadline. Those without a position
 * may have taken effect at any time or never: if the values have a gap, a small search tries them.
 */
import { invariant } from "@quipu/core";
import {
  callText,
  changesNothing,
  deadlineOf,
  type HistoryOperation,
  type HistoryPosition,
  type HistoryValue,
  type KeyHistory,
  operationText,
  partitionByKey,
  valueText,
} from "./history.ts";
import { KeySearch } from "./key-search.ts";
import { keyModel, type ModelChoice, modelOf, type SequentialModel } from "./models.ts";
import { checkEachKey, linearizable, type Verdict } from "./verdict.ts";

export interface WitnessOptions {
  /** Default: keys that are absent before the history, without bounds. */
  readonly model?: ModelChoice;
}

type Positioned = HistoryOperation & { readonly position: HistoryPosition };

/** Limit of placements for one gap. Equal adds need at most one each; different ones can need any number. */
const gapStepsMax = 10_000;
/** Limit of operations that are tried for one gap, by invocation. */
const gapFillersMax = 256;

const defaultModel: SequentialModel = keyModel({ initial: null });

/**
 * Checks that the order of the log positions explains the history. Gives up if a result has no position, or if a gap
 * cannot be decided.
 */
export function checkWitness(history: readonly HistoryOperation[], options: WitnessOptions = {}): Verdict {
  return checkEachKey(partitionByKey(history), (part) =>
    new WitnessCheck(part, modelOf(options.model ?? defaultModel, part.key)).run(),
  );
}

class WitnessCheck {
  readonly #key: string;
  readonly #model: SequentialModel;
  readonly #order: readonly Positioned[];
  readonly #withoutPosition: readonly HistoryOperation[];
  /** Unused operations of unknown outcome without a position, by invocation. */
  #fillers: readonly HistoryOperation[];
  #value: HistoryValue;
  /** The last operation that changed the value. */
  #changer: Positioned | undefined;
  /** The latest invocation so far: no later operation takes effect before it. */
  #latest: HistoryOperation | undefined;

  constructor(part: KeyHistory, model: SequentialModel) {
    this.#key = part.key;
    this.#model = model;
    this.#value = model.initial;
    this.#order = part.operations.filter(isPositioned).toSorted(byPosition);
    this.#withoutPosition = part.operations.filter((operation) => !isPositioned(operation));
    this.#fillers = this.#withoutPosition
      .filter((operation) => operation.returnedAt === undefined && !changesNothing(operation))
      .toSorted((a, b) => a.invokedAt - b.invokedAt);
  }

  run(): Verdict {
    const lost = this.#withoutPosition.find(
      ({ kind, returnedAt, result }) => returnedAt !== undefined && !(kind === "read" && result === undefined),
    );
    if (lost !== undefined) return this.#giveUp(`${operationText(lost)} has a result but no position`);
    const deadlines = this.#deadlines();
    for (let from = 0; from < this.#order.length;) {
      const first = this.#order[from] as Positioned;
      let to = from + 1;
      while (to < this.#order.length && comparePositions(first, this.#order[to] as Positioned) === 0) to += 1;
      const verdict = this.#checkGroup(this.#order.slice(from, to), deadlines[from] as number);
      if (verdict !== undefined) return verdict;
      from = to;
    }
    return linearizable;
  }

  /** For each group, the earliest return of the operations from there on. */
  #deadlines(): Float64Array {
    const deadlines = new Float64Array(this.#order.length);
    let earliest = Number.POSITIVE_INFINITY;
    for (let i = this.#order.length - 1; i >= 0; i--) {
      earliest = Math.min(earliest, deadlineOf(this.#order[i] as Positioned));
      deadlines[i] = earliest;
    }
    return deadlines;
  }

  /**
   * Checks one place: at most one change, and the reads that saw the log up to it. No other operation can take effect
   * between them.
   */
  #checkGroup(group: readonly Positioned[], deadline: number): Verdict | undefined {
    const [first, second] = group as [Positioned, Positioned | undefined];
    if (second !== undefined && !changesNothing(second)) {
      return this.#refute("two changes have the same position", [first, second]);
    }
    for (const operation of group) {
      const verdict = this.#checkTime(operation);
      if (verdict !== undefined) return verdict;
    }
    let after = this.#after(this.#value, group);
    if (after === undefined) {
      const filled = this.#fill(group, deadline);
      if (filled !== "filled") return this.#refuteValue(group, filled);
      after = this.#after(this.#value, group);
      invariant(after !== undefined, `the gap before ${operationText(first)} was filled but is still there`);
    }
    this.#value = after;
    if (!changesNothing(first)) this.#changer = first;
    return undefined;
  }

  /** The value after this group, or undefined if a result does not fit. */
  #after(before: HistoryValue, group: readonly Positioned[]): HistoryValue | undefined {
    let value = before;
    for (const operation of group) {
      const next = this.#model.step(value, operation);
      if (next !== undefined) value = next;
      else if (operation.returnedAt !== undefined) return undefined;
      // Otherwise its outcome is unknown, and it changed nothing here.
    }
    return value;
  }

  #refuteValue(group: readonly Positioned[], filled: "impossible" | "unclear"): Verdict {
    const fitting = group.findIndex((_, i) => this.#after(this.#value, group.slice(0, i + 1)) === undefined);
    const operation = group[fitting] as Positioned;
    const value = this.#after(this.#value, group.slice(0, fitting)) ?? null;
    const why = `the value is ${valueText(value)}, which does not explain ${callText(operation)}`;
    if (filled === "unclear") return this.#giveUp(`${why}, unless through operations of unknown outcome`);
    const changer = group.slice(0, fitting).find((one) => !changesNothing(one)) ?? this.#changer;
    return this.#refute(why, changer === undefined ? [operation] : [changer, operation]);
  }

  #checkTime(operation: Positioned): Verdict | undefined {
    this.#pass(operation);
    const latest = this.#latest;
    if (latest === undefined || latest.invokedAt <= deadlineOf(operation)) return undefined;
    const why = "has a position before an operation that had returned when it was invoked";
    return this.#refute(`${operationText(latest)} ${why}, ${operationText(operation)}`, [latest, operation]);
  }

  /** Searches operations of unknown outcome after which this group fits, and lets them take effect here. */
  #fill(group: readonly Positioned[], deadline: number): "filled" | "impossible" | "unclear" {
    const candidates = this.#fillers.filter(({ invokedAt }) => invokedAt <= deadline).slice(0, gapFillersMax);
    // The deadline covers the times, so the search only has to look at values.
    const timeless = new Map<HistoryOperation, HistoryOperation>();
    for (const filler of candidates) timeless.set({ ...filler, invokedAt: 0 }, filler);
    const last: HistoryOperation = { ...(group[0] as Positioned), invokedAt: 0, returnedAt: 0 };
    const step: SequentialModel["step"] = (value, one) =>
      one === last ? this.#after(value, group) : this.#model.step(value, one);
    const search = new KeySearch([last, ...timeless.keys()], { initial: this.#value, step });
    const outcome = search.run(gapStepsMax);
    if (outcome !== "found") return outcome === "impossible" && this.#isExact(deadline) ? outcome : "unclear";
    const used = new Set<HistoryOperation>();
    for (const placed of search.order()) {
      if (placed === last) break;
      const filler = timeless.get(placed);
      invariant(filler !== undefined, `a gap was filled with ${operationText(placed)}, which is not a candidate`);
      used.add(filler);
      this.#pass(filler);
      const next = step(this.#value, filler);
      invariant(next !== undefined, `a gap was filled with ${operationText(filler)}, which does not fit`);
      this.#value = next;
    }
    this.#fillers = this.#fillers.filter((filler) => !used.has(filler));
    return "filled";
  }

  /**
   * True if an unfilled gap proves a contradiction. Adds of the same amount are interchangeable: each gap needs a
   * certain number of them, and it is best to use the earliest ones for the first gaps. With different operations, an
   * earlier gap may have used the wrong ones.
   */
  #isExact(deadline: number): boolean {
    const candidates = this.#withoutPosition.filter(
      (one) => one.returnedAt === undefined && !changesNothing(one) && one.invokedAt <= deadline,
    );
    const [first] = candidates;
    if (first === undefined) return true;
    return (
      candidates.length <= gapFillersMax &&
      candidates.every(({ kind, argument }) => kind === "add" && argument === first.argument) &&
      this.#order.every(({ kind, result }) => kind !== "compare-and-set" || result !== undefined)
    );
  }

  #pass(operation: HistoryOperation): void {
    if (this.#latest === undefined || operation.invokedAt > this.#latest.invokedAt) this.#latest = operation;
  }

  #refute(why: string, contradicting: readonly HistoryOperation[]): Verdict {
    return { type: "not-linearizable", key: this.#key, why: `key ${valueText(this.#key)}: ${why}`, contradicting };
  }

  #giveUp(why: string): Verdict {
    return { type: "gave-up", key: this.#key, why: `key ${valueText(this.#key)}: ${why}` };
  }
}

function isPositioned(operation: HistoryOperation): operation is Positioned {
  return operation.position !== undefined;
}

function comparePositions(left: Positioned, right: Positioned): number {
  const [a, b] = [left.position, right.position];
  if (a.lsn !== b.lsn) return a.lsn < b.lsn ? -1 : 1;
  if (a.index !== b.index) return a.index < b.index ? -1 : 1; // A read of a whole record may have an infinite index.
  return 0;
}

/**
 * A read at the position of a change sees this change. Reads at the same position are in the order of their invocation.
 */
function byPosition(left: Positioned, right: Positioned): number {
  return (
    comparePositions(left, right) ||
    Number(changesNothing(left)) - Number(changesNothing(right)) ||
    left.invokedAt - right.invokedAt
  );
}
