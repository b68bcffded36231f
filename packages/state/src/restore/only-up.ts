/** Moves ONLYUP counters ahead, so that a state that has gone back in time gives out no number twice. */
import { type Int64, int64Saturate } from "@quipu/core";
import { keySlot, type SlotSet } from "@quipu/routing";
import { hashNameOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { hasEnded } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { balanceOf, balanceOfMissing } from "../access/amount-left.ts";
import { findForRead } from "../access/overdue.ts";
import type { CounterMachine } from "../machine/machine.ts";
import { type OnlyUpCounter, OnlyUpSearch } from "../searches/only-up-search.ts";
import type { RestoreWriter } from "./restore-writer.ts";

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

/** Yields the ONLYUP counters, each with its value in the window at `nowMs`. */
export function* onlyUpCounters(machine: CounterMachine, nowMs: number): Generator<OnlyUpCounter, void> {
  const search = new OnlyUpSearch(nowMs);
  for (let more = true; more;) {
    more = machine.search(search);
    yield* search.take();
  }
}

/** Returns the key of a counter in {@link GivenNumbers}. */
export function counterName({ database, key }: KeyName): string {
  return `${database}:${new TextDecoder("latin1").decode(key)}`;
}

interface SkipOptions {
  /** The numbers that were issued after the cut. */
  readonly given: GivenNumbers;
  readonly slots: SlotSet;
  /** The current time in ms since the Unix epoch. */
  readonly nowMs: number;
  /** Called before log time moves ahead by `byMs`. */
  readonly onLeap?: (byMs: number) => void;
}

/**
 * Moves the ONLYUP counters in `slots` ahead by `skip`, beyond the numbers in `given`. The extra distance covers the
 * numbers of the last seconds, which are in no backup. A counter with windows jumps in its window at `nowMs`, so log time
 * moves to the start of that window.
 */
export function skipAhead(
  machine: CounterMachine,
  writer: RestoreWriter,
  skip: number,
  { given, slots, nowMs, onLeap }: SkipOptions,
): readonly Skipped[] {
  const counters = [...onlyUpCounters(machine, nowMs)];
  const names = new Set(counters.map(counterName));
  // Add the counters that were created after the cut, such as next year's, or that got their rule after it.
  for (const [name, { database, key, maximum }] of given) {
    if (names.has(name) || !slots.has(keySlot(key))) continue;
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
  const jumps = counters.map((counter) => {
    const { database, key, value } = counter;
    const target = int64Saturate(BigInt(higher(value, given.get(counterName(counter))?.value ?? value)) + BigInt(skip));
    return { database, key, from: value, target, ...jumpOf(state, counter, target) };
  });
  // A jump that waits for a transaction may find a higher value. It then stops at the limit instead of failing.
  writer.write(
    jumps.map(({ database, key, delta, limit }) => ({
      ...{ type: "addWithin", database, key, by: { type: "integer", delta, lower: null, upper: limit } },
      ...{ saturate: true, expiry: { type: "keep" }, expiryOnlyIfNone: false },
    })),
  );
  return jumps.map(({ database, key, from, to, target }) => {
    const hasRule = names.has(counterName({ database, key })) || state.counters.rules.find(database, key).onlyUp;
    return { database, key, from: String(from), to: String(to), target: String(target), hasRule };
  });
}

interface Jump {
  readonly delta: Int64;
  readonly to: Int64;
  /** The highest value that leaves room for the counter's holds. Null if it has no maximum. */
  readonly limit: Int64 | null;
}

function jumpOf(state: State, counter: OnlyUpCounter, target: Int64): Jump {
  const { counters } = state;
  const id = findForRead(state, counter.database, counter.key);
  // A transaction keeps a counter beyond its window, but the jump comes after both have ended.
  const isLive = id >= 0 && !hasEnded(state, counters.fields.ownerOf(id) < 0 ? id : counters.fields.ownerOf(id));
  const { value, maximum, up } = isLive ? balanceOf(state, id) : balanceOfMissing(state, counter);
  const bound = maximum ?? counter.maximum;
  const limit = bound === null ? null : higher(value, int64Saturate(BigInt(bound) - BigInt(up)));
  const to = higher(value, limit !== null && limit < target ? limit : target);
  return { delta: int64Saturate(BigInt(to) - BigInt(value)), to, limit };
}

const higher = (left: Int64, right: Int64): Int64 => (left < right ? right : left);

function stateOf(machine: CounterMachine): State {
  let found: State | undefined;
  machine.search({ scan: (state) => ((found = state), false) });
  return found as State;
}
