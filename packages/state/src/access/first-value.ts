/** The value from which a missing counter counts. */
import { type Int64, int64Saturate } from "@quipu/core";
import { hashNameOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { floorOf, type Floors } from "@quipu/tables/rules/floors";
import type { State } from "@quipu/tables/state";

/** Returns 0, except for an ONLYUP counter that has a floor. That counter starts at its maximum at most. */
export function firstValueOf(state: State, name: KeyName, nowMs: number = state.logTimeMs): Int64 {
  const { rules } = state.counters;
  if (rules.floors.length === 0) return 0;
  const { onlyUp, maximum } = rules.find(name.database, name.key);
  if (!onlyUp) return 0;
  const floor = floorAt(state, rules.floors, name, nowMs);
  if (maximum === null || floor <= maximum) return floor;
  return maximum > 0 ? maximum : 0;
}

/** Returns the value of a missing counter after a reserved addition. A floor that came after the reservation gives way to it. */
export function valueOfNew(state: State, addition: KeyName & { readonly delta: Int64 }): Int64 {
  const first = firstValueOf(state, addition);
  if (first === 0) return addition.delta;
  const sum = int64Saturate(BigInt(first) + BigInt(addition.delta));
  const { maximum } = state.counters.rules.find(addition.database, addition.key);
  return maximum !== null && sum > maximum ? maximum : sum;
}

/** Returns the floor of a key or a field, or 0 if its window at `nowMs` has begun after the jump. */
export function floorAt({ counters }: State, floors: Floors, name: KeyName, nowMs: number): number {
  const { database, key } = hashNameOf(name);
  const { value, atMs } = floorOf(floors, database, key);
  const startMs = counters.periods.timesFor(database, key)?.at(nowMs).startMs ?? 0;
  return startMs <= atMs ? value : 0;
}
