/** Moves ONLYUP counters ahead, so that a state that has gone back in time gives out no number twice. */
import { int64FromBigInt } from "@quipu/core";
import { keySlot, type SlotSet } from "@quipu/routing";
import type { KeyName } from "@quipu/tables/common/keys";
import type { CounterMachine } from "../machine/machine.ts";
import { type OnlyUpCounter, OnlyUpSearch } from "../searches/only-up-search.ts";
import type { RestoreWriter } from "./restore-writer.ts";

/** An ONLYUP counter that was moved ahead. */
export interface Skipped extends KeyName {
  readonly from: string;
  readonly to: string;
  /** False if the counter got its ONLYUP rule after the cut, so that the restored state lets it decrease. */
  readonly hasRule: boolean;
}

/** ONLYUP counters by database and key, each with the highest value that it has had. */
export type GivenNumbers = ReadonlyMap<string, OnlyUpCounter>;

export function* onlyUpCounters(machine: CounterMachine): Generator<OnlyUpCounter, void> {
  const search = new OnlyUpSearch();
  for (let more = true; more;) {
    more = machine.search(search);
    yield* search.take();
  }
}

/** Returns the key of a counter in {@link GivenNumbers}. */
export function counterName({ database, key }: KeyName): string {
  return `${database}:${new TextDecoder("latin1").decode(key)}`;
}

/**
 * Moves the ONLYUP counters in `slots` ahead by `skip`, beyond the numbers in `given`, which were issued after the cut.
 * The extra distance covers the numbers of the last seconds, which are in no backup.
 */
export function skipAhead(
  machine: CounterMachine,
  writer: RestoreWriter,
  skip: number,
  { given, slots }: { readonly given: GivenNumbers; readonly slots: SlotSet },
): readonly Skipped[] {
  const counters = [...onlyUpCounters(machine)];
  const names = new Set(counters.map(counterName));
  // Add the counters that were created after the cut, such as next year's, or that got their rule after it.
  for (const [name, { database, key, maximum }] of given) {
    if (names.has(name) || !slots.has(keySlot(key))) continue;
    const now = machine.read({ type: "get", database, key });
    if (now.type === "integer" || now.type === "nil")
      counters.push({ database, key, maximum, value: now.type === "nil" ? 0 : now.value });
  }
  writer.write(
    counters.map((counter) => {
      const { database, key, value, maximum } = counter;
      const last = BigInt(given.get(counterName(counter))?.value ?? value);
      const ahead = (last > BigInt(value) ? last - BigInt(value) : 0n) + BigInt(skip);
      // A counter moves no further than its maximum, if it has one.
      const room = maximum === null ? ahead : BigInt(maximum) - BigInt(value);
      const delta = int64FromBigInt(ahead < room ? ahead : room > 0n ? room : 0n) ?? 0;
      return { type: "add", database, key, delta };
    }),
  );
  // Search again, because the counters from after the cut were only just created.
  const ruled = counters.length === names.size ? names : new Set([...onlyUpCounters(machine)].map(counterName));
  return counters.map(({ database, key, value }) => {
    const now = machine.read({ type: "get", database, key });
    const to = String(now.type === "integer" ? now.value : value);
    return { database, key, from: String(value), to, hasRule: ruled.has(counterName({ database, key })) };
  });
}
