/**
 * Q.HOLDS: open holds of a database, the oldest first, then by id. array of arrays [id, owner | nil, opened at, ends
 * at, counter, amount, counter, amount, …], with the counters in the order of their keys. Each part of a hold over
 * shards has an array of its own. It looks at every hold.
 */
import { codec, tableWalkSteps } from "@quipu/core";
import { bytesOrNull, databaseCodec } from "../common/codec-fields.ts";
import { FirstOf } from "../common/first-of.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, bytes, failure, integer, nil, outcomeBytes } from "../common/outcomes.ts";
import { compareBytes } from "../common/store-key.ts";
import type { HoldStore } from "../tables/holds/hold-store.ts";
import { type HoldContent, idOfPart } from "../tables/holds/hold.ts";
import type { State } from "../tables/state.ts";
import type { ReadKind } from "./kind.ts";

export interface HoldsList {
  readonly type: "holdsList";
  readonly database: Database;
  /**
   * If set, lists only holds on this counter, and only their amount of it, because the part of a hold on one shard does
   * not know the other counters.
   */
  readonly counter: Uint8Array | null;
  readonly owner: Uint8Array | null;
  /** Lists only holds that have been open for at least this many ms. */
  readonly olderMs: number;
  /** The most holds in the reply. */
  readonly count: number;
}

export const holdsList: ReadKind<HoldsList> = {
  opcode: 92,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  keys: null,
  encoding: {
    database: databaseCodec,
    counter: bytesOrNull,
    owner: bytesOrNull,
    olderMs: codec.varint,
    count: codec.varint,
  },
  evaluate(state, operation, bytesMax, nowMs) {
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (const id of oldest(state, operation, nowMs)) {
      const item = describeHold(state, id, operation.counter);
      const size = outcomeBytes(item);
      state.budget.spend(size >> 2);
      bytesLeft -= size;
      if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
      items.push(item);
    }
    return array(items);
  },
};

/** Steps to sort a hold among the oldest, and to decode it. */
const candidateSteps = 20;

/**
 * Returns the `count` oldest holds that match. Decodes only the oldest candidates, and more if too few of them match.
 */
function oldest(state: State, operation: HoldsList, nowMs: number): readonly number[] {
  const { holds, budget } = state;
  const { count, counter, owner } = operation;
  const isAny = counter === null && owner === null;
  for (let most = count + (isAny ? 1 : 1_000); ; most *= 8) {
    budget.spend(tableWalkSteps + (holds.size >> 2) + Math.min(most, holds.openCount) * candidateSteps);
    const candidates = oldestCandidates(state, operation, nowMs, most);
    const found = candidates.filter((id) => {
      budget.spend(holds.contentBytes(id) >> 3);
      return isAny || isWanted(holds.content(id), operation);
    });
    // The parts of one hold come one after another, and count as one.
    let seen = 0;
    const end = found.findIndex(
      (id, at) => (at === 0 || compareIds(holds, found[at - 1] as number, id) !== 0) && ++seen > count,
    );
    if (end >= 0) return found.slice(0, end);
    const [last, lastCandidate] = [found.at(-1), candidates.at(-1) as number];
    const isComplete = seen === count && (last === undefined || compareIds(holds, last, lastCandidate) !== 0);
    if (candidates.length < most || isComplete) return found;
  }
}

function oldestCandidates(state: State, operation: HoldsList, nowMs: number, most: number): readonly number[] {
  const { holds } = state;
  const { database, olderMs } = operation;
  const mayBeWanted = holds.summaries.filter(operation.counter, operation.owner);
  const first = new FirstOf<number>(
    most,
    (left, right) =>
      holds.openedAtMs(left) - holds.openedAtMs(right) ||
      compareIds(holds, left, right) ||
      compareBytes(holds.name(left), holds.name(right)),
  );
  // Most holds are younger than all candidates, and cost only this comparison.
  let latestMs = nowMs - olderMs;
  for (let id = 0, { idLimit } = holds; id < idLimit; id++) {
    if (holds.openedAtMs(id) > latestMs || !holds.isOpen(id) || !mayBeWanted(id)) continue;
    if (holds.database(id) !== database || holds.endsAtMs(id) <= state.logTimeMs) continue;
    first.add(id);
    if (first.last !== undefined) latestMs = holds.openedAtMs(first.last);
  }
  return first.sorted();
}

/** Compares the ids that clients gave. */
function compareIds(holds: HoldStore, left: number, right: number): number {
  const [one, other] = [holds.name(left), holds.name(right)];
  return compareBytes(idOfPart(one) ?? one, idOfPart(other) ?? other);
}

function isWanted({ owner, amounts }: HoldContent, operation: HoldsList): boolean {
  const { counter } = operation;
  if (operation.owner !== null && (owner === null || compareBytes(owner, operation.owner) !== 0)) return false;
  return counter === null || amounts.some(({ key }) => compareBytes(key, counter) === 0);
}

/** Returns the item of the reply for one hold. If `counter` is set, only its amount is shown. */
export function describeHold({ holds }: State, id: number, counter: Uint8Array | null = null): OutcomeValue {
  const { owner, amounts: all, spread } = holds.content(id);
  const amounts = all
    .filter(({ key }) => counter === null || compareBytes(key, counter) === 0)
    .sort((left, right) => compareBytes(left.key, right.key));
  const items = [
    bytes(spread?.type === "part" ? spread.primary.slice() : holds.name(id)),
    owner === null ? nil : bytes(owner.slice()),
    integer(holds.openedAtMs(id)),
    integer(holds.endsAtMs(id)),
  ];
  for (const { key, delta } of amounts) items.push(bytes(key.slice()), integer(delta));
  return array(items);
}
