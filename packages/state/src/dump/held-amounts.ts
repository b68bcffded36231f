/** Brings imported counters and holds together. Either may be on the shard first, and only one of them may be from the file. */
import { type Int64, int64Max, int64Min } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { type KeyName, type Position, samePosition } from "@quipu/tables/common/keys";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type HeldAmount, type Portion, portionsOf } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";

/** True if holds have reserved amounts under the name of a missing key, which can then only become a counter. */
export function isNameHeld({ counters }: State, { database, key }: KeyName): boolean {
  const id = counters.lookup(database, key, 0, key.length);
  return id >= 0 && counters.held.holds(id) > 0;
}

/** True if a settlement could book the amount. It checks neither the type of a held counter nor its 64 bits. */
export function canHold(state: State, database: number, amount: HeldAmount): boolean {
  const { counters, holds } = state;
  const { key } = amount;
  const id = counters.find(database, key);
  const live = id < 0 ? [] : portionsOf(amount).filter((portion) => !holds.isGone(database, key, portion));
  if (live.length === 0) return true;
  return counters.isInteger(id) && hasRoom(state, { database, key }, counters.value(id) as Int64, live);
}

/** True if the value leaves room in 64 bits for these portions, besides what is reserved of the key. */
export function hasRoom({ counters }: State, name: KeyName, value: Int64, portions: readonly Portion[]): boolean {
  const id = counters.lookup(name.database, name.key, 0, name.key.length);
  let lowest = BigInt(value) + BigInt(id < 0 ? 0 : counters.reservedSum(id, minimumEnd));
  let highest = BigInt(value) + BigInt(id < 0 ? 0 : counters.reservedSum(id, maximumEnd));
  for (const { delta } of portions) {
    if (delta < 0) lowest += BigInt(delta);
    else highest += BigInt(delta);
  }
  return lowest >= int64Min && highest <= int64Max;
}

export interface EarlierHold {
  readonly id: number;
  readonly amount: HeldAmount;
  /** The portions of the amount that have the mark. */
  readonly portions: readonly Portion[];
}

/** Returns the open holds that a missing counter will have if it gets this mark, such as those that outlasted a flush. */
export function earlierHolds({ holds }: State, { database, key }: KeyName, mark: Position): readonly EarlierHold[] {
  return [...new Set(holds.byMark.of(key, mark))].flatMap((id) => {
    if (!holds.isOpen(id) || holds.database(id) !== database) return [];
    const amount = holds.content(id).amounts.find((each) => compareBytes(each.key, key) === 0);
    if (amount === undefined) return [];
    const portions = portionsOf(amount).filter((each) => each.mark !== null && samePosition(each.mark, mark));
    return portions.length === 0 ? [] : [{ id, amount, portions }];
  });
}
