/** Moves ONLYUP counters ahead, so that a state that has gone back in time gives out no number twice. */
import { type Int64, int64Saturate } from "@quipu/core";
import { keySlot, type SlotSet } from "@quipu/routing";
import { version2Level } from "@quipu/tables/common/feature-level";
import { clientKeyOf, hashNameOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { beginsWith } from "@quipu/tables/common/store-key";
import { floorOf, type FloorPrefix, type Floors, floorsFor, higherFloors } from "@quipu/tables/rules/floors";
import type { RuleSet } from "@quipu/tables/rules/rule-set";
import { hasEnded } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { balanceOf, balanceOfMissing } from "../access/amount-left.ts";
import { floorAt } from "../access/first-value.ts";
import { findForRead } from "../access/overdue.ts";
import type { CounterMachine } from "../machine/machine.ts";
import type { AddWithin } from "../operations/counters.ts";
import { type OnlyUpCounter, OnlyUpSearch } from "../searches/only-up-search.ts";
import type { RestoreWriter } from "./restore-writer.ts";
import { amountFor, onlyUpPrefixes, type Skip, type StatedSkip, statedIn } from "./skip.ts";

/** An ONLYUP counter that was moved ahead. */
export interface Skipped extends KeyName {
  readonly from: string;
  readonly to: string;
  /** The value above all numbers that may have been issued. `to` is lower if the counter's maximum stops it. */
  readonly target: string;
  /** False if the counter got its ONLYUP rule after the cut, so that the restored state lets it decrease. */
  readonly hasRule: boolean;
}

/** ONLYUP counters by database and key, each with the highest value that it has had in its current window. */
export type GivenNumbers = ReadonlyMap<string, OnlyUpCounter>;

/** Yields the ONLYUP counters, each with its value in the window at `nowMs`. Also those that `newer` makes ONLYUP. */
export function* onlyUpCounters(
  machine: CounterMachine,
  nowMs: number,
  newer?: RuleSet,
): Generator<OnlyUpCounter, void> {
  const search = new OnlyUpSearch(nowMs, newer);
  for (let more = true; more;) {
    more = machine.search(search);
    yield* search.take();
  }
}

/** Returns the key of a counter in {@link GivenNumbers}. */
export function counterName({ database, key }: KeyName): string {
  return `${database}:${new TextDecoder("latin1").decode(key)}`;
}

/** The ONLYUP rules of states after the cut. */
export interface LaterRules {
  readonly prefixes: readonly FloorPrefix[];
  readonly floors: Floors;
}

export const noLaterRules: LaterRules = { prefixes: [], floors: [] };

/** Adds the rules of a later state to those of others. */
export function withRulesOf(machine: CounterMachine, { prefixes, floors }: LaterRules): LaterRules {
  const all = [...prefixes, ...onlyUpPrefixes(machine)];
  const byName = new Map(all.map((each) => [counterName({ database: each.database, key: each.prefix }), each]));
  return { prefixes: [...byName.values()], floors: higherFloors(floors, machine.rules.floors) };
}

interface SkipOptions {
  /** The numbers that were issued after the cut. */
  readonly given: GivenNumbers;
  readonly laterRules?: LaterRules | undefined;
  /** True in a new cluster that no earlier version has to run. It then gets the feature level that floors need. */
  readonly mayRaiseLevel?: boolean | undefined;
  readonly slots: SlotSet;
  /** The current time in ms since the Unix epoch. */
  readonly nowMs: number;
  /** Called before log time moves ahead by `byMs`. */
  readonly onLeap?: (byMs: number) => void;
}

/**
 * Moves the ONLYUP counters in `slots` ahead by `skip`, beyond the numbers in `given`. The extra distance covers the
 * numbers of the last seconds, which are in no backup. A counter with windows jumps in its window at `nowMs`, so log time
 * moves to the start of that window. Counters of which nothing is known get a floor.
 */
export function skipAhead(
  machine: CounterMachine,
  writer: RestoreWriter,
  skip: Skip,
  { given, laterRules = noLaterRules, mayRaiseLevel = false, slots, nowMs, onLeap }: SkipOptions,
): readonly Skipped[] {
  const stated = statedIn(skip);
  if (stated.every(({ amount }) => amount === 0)) return [];
  const amountOf = ({ database, key }: KeyName): number => amountFor(stated, clientKeyOf(database, key)) ?? 0;
  const counters = [...onlyUpCounters(machine, nowMs)].filter((counter) => amountOf(counter) > 0);
  const names = new Set(counters.map(counterName));
  // Add the counters that were created after the cut, such as next year's, or that got their rule after it.
  for (const [name, { database, key, maximum }] of given) {
    if (names.has(name) || !slots.has(keySlot(key)) || amountOf({ database, key }) === 0) continue;
    const now = machine.read({ type: "get", database, key });
    if (now.type === "integer" || now.type === "nil")
      counters.push({ database, key, maximum, value: now.type === "nil" ? 0 : now.value });
  }
  const state = stateOf(machine);
  const windowStartOf = (name: KeyName): number => {
    const { database, key } = hashNameOf(name);
    return state.counters.periods.timesFor(database, key)?.at(nowMs).startMs ?? 0;
  };
  const startMs = counters.reduce((latest, counter) => Math.max(latest, windowStartOf(counter)), 0);
  if (startMs > machine.logTimeMs) {
    onLeap?.(startMs - machine.logTimeMs);
    writer.advanceTo(startMs);
  }
  const before = withRulesOf(machine, laterRules);
  const jumps = counters.map((counter) => {
    const { database, key, value } = counter;
    const known = higher(value, given.get(counterName(counter))?.value ?? value);
    // A later cluster may have lacked the counter, or it has reset. Its lost numbers then began at the floor.
    const floor = floorAt(state, before.floors, counter, nowMs);
    const reached = floor > 0 ? higher(known, floor) : known;
    const target = int64Saturate(BigInt(reached) + BigInt(amountOf(counter)));
    return { database, key, from: value, target, ...jumpOf(state, counter, target) };
  });
  const floors = floorsAfterJump(state, before, stated, nowMs);
  if (floors.length > 0 && mayRaiseLevel) writer.raiseLevel(version2Level);
  state.counters.rules.setFloors([]);
  // A jump that waits for a transaction may find a higher value. It then stops at the limit instead of failing.
  writer.write(
    jumps.map(({ database, key, by }) => ({
      ...{ type: "addWithin", database, key, by },
      ...{ saturate: true, expiry: { type: "keep" }, expiryOnlyIfNone: false },
    })),
  );
  if (machine.featureLevel >= version2Level) state.counters.rules.setFloors(floors);
  return jumps.map(({ database, key, from, to, target }) => {
    const hasRule = names.has(counterName({ database, key })) || state.counters.rules.find(database, key).onlyUp;
    return { database, key, from: String(from), to: String(to), target: String(target), hasRule };
  });
}

/** Raises the floor of each ONLYUP prefix by its amount. */
function floorsAfterJump(state: State, before: LaterRules, stated: readonly StatedSkip[], nowMs: number): Floors {
  const { floors: own } = state.counters.rules;
  const named = before.prefixes.flatMap(({ database, prefix: ruled }) =>
    stated.filter(({ prefix }) => beginsWith(prefix, ruled)).map(({ prefix }) => ({ database, prefix })),
  );
  return floorsFor([...own, ...before.floors, ...before.prefixes, ...named], ({ database, prefix }) => {
    const isOnlyUp = before.prefixes.some((each) => each.database === database && beginsWith(prefix, each.prefix));
    const amount = isOnlyUp ? (amountFor(stated, prefix) ?? 0) : 0;
    if (amount === 0) return floorOf(own, database, prefix);
    // A customer's period may have begun before the last jump, although the rule's window has not.
    const earlier = state.counters.periods.mayExistIn(database)
      ? floorOf(before.floors, database, prefix).value
      : floorAt(state, before.floors, { database, key: prefix }, nowMs);
    return { value: Math.min(earlier + amount, Number.MAX_SAFE_INTEGER), atMs: Math.max(nowMs, state.logTimeMs) };
  });
}

interface Jump {
  readonly to: Int64;
  /** The step. Its upper end is the highest value that leaves room for the counter's holds. */
  readonly by: AddWithin["by"];
}

function jumpOf(state: State, counter: OnlyUpCounter, target: Int64): Jump {
  const { counters } = state;
  const id = findForRead(state, counter.database, counter.key);
  // A transaction keeps a counter beyond its window, but the jump comes after both have ended.
  const isLive = id >= 0 && !hasEnded(state, counters.fields.ownerOf(id) < 0 ? id : counters.fields.ownerOf(id));
  const { value, maximum, up } = isLive ? balanceOf(state, id) : { ...balanceOfMissing(state, counter), value: 0 };
  const bound = maximum ?? counter.maximum;
  const limit = bound === null ? null : higher(value, int64Saturate(BigInt(bound) - BigInt(up)));
  const to = higher(value, limit !== null && limit < target ? limit : target);
  // If a missing counter has to wait, it has a floor by then, which must not be added.
  const [delta, lower] = isLive ? [int64Saturate(BigInt(to) - BigInt(value)), null] : [0, to];
  return { to, by: { type: "integer", delta, lower, upper: limit } };
}

const higher = (left: Int64, right: Int64): Int64 => (left < right ? right : left);

function stateOf(machine: CounterMachine): State {
  let found: State | undefined;
  machine.search({ scan: (state) => ((found = state), false) });
  return found as State;
}
