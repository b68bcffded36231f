/**
 * The general check: for each key, it searches an order that explains the history. It is the algorithm of Wing and Gong
 * (1993) with Lowe's cache of states (2017): what can follow depends only on the set of placed operations and the
 * value, so the search visits no such pair twice. In the worst case it needs exponential time, so it has a limit.
 *
 * Two rules reduce the search. In both, exchanging operations leaves the order valid.
 * - An operation that changes nothing is placed as soon as its result fits, without trying alternatives. Moving it
 *   forward affects no other operation.
 * - Of equal requests, only one is tried: with equal results, the one with the earliest deadline; one of unknown
 *   outcome only if no answered one fits.
 */
import { type HistoryOperation, type KeyHistory, operationText, partitionByKey, valueText } from "./history.ts";
import { KeySearch } from "./key-search.ts";
import { type ModelChoice, modelOf } from "./models.ts";
import { linearizable, type NotLinearizable, type Verdict } from "./verdict.ts";

export interface SearchOptions {
  readonly model: ModelChoice;
  /** Number of placements, over all keys, after which the search gives up. */
  readonly stepsMax?: number;
}

/** The default limit of placements. They take a few seconds, and some hundred megabytes if all are cached. */
const defaultStepsMax = 2_000_000;
/** Limit for each key in the first round. Each further round allows ten times as many. */
const firstRoundSteps = 1_000;
const roundFactor = 10;

/** Searches for an order that explains the history. The verdict is "gave-up" after `stepsMax` placements. */
export function searchLinearization(history: readonly HistoryOperation[], options: SearchOptions): Verdict {
  const stepsMax = options.stepsMax ?? defaultStepsMax;
  let searches = partitionByKey(history).map((part) => ({
    part,
    search: new KeySearch(part.operations, modelOf(options.model, part.key)),
  }));
  let steps = 0;
  // In rounds, because one contradiction decides, however long other keys would take.
  for (let roundSteps = firstRoundSteps; searches.length > 0; roundSteps *= roundFactor) {
    const undecided: typeof searches = [];
    for (const entry of searches) {
      const before = entry.search.steps;
      const outcome = entry.search.run(Math.min(roundSteps, stepsMax - steps));
      steps += entry.search.steps - before;
      if (outcome === "impossible") return refutation(entry.part, entry.search);
      if (outcome === "paused") undecided.push(entry);
    }
    searches = undecided;
    const [first] = searches;
    if (first !== undefined && steps >= stepsMax) {
      return { type: "gave-up", key: first.part.key, why: `${searches.length} keys undecided after ${steps} steps` };
    }
  }
  return linearizable;
}

function refutation(part: KeyHistory, search: KeySearch): NotLinearizable {
  const { placed, value, next } = search.deepest();
  const [blocked] = next;
  const why =
    `key ${valueText(part.key)}: at most ${placed.length} of ${part.operations.length} operations fit one order; ` +
    `then the value is ${valueText(value)}, which does not explain ` +
    `${blocked === undefined ? "the rest" : operationText(blocked)}`;
  return { type: "not-linearizable", key: part.key, why, contradicting: next, linearized: placed };
}
