/** Finds what a command on a hold takes of its counters, beyond what the hold has reserved already. */
import type { Int64 } from "@quipu/core";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type Amount, bookedOf, type HeldAmount, holdOpen, totalOf } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { isSmaller, minus } from "./booking.ts";
import type { Hold, Settle } from "./commands.ts";

/** Returns by how much the total that `totals` name for a counter exceeds what the hold has of it, or 0. */
export function excessOf(own: HeldAmount, totals: readonly Amount[] | null): Int64 {
  return beyond(totalOf(own), totals?.find(({ key }) => compareBytes(key, own.key) === 0)?.delta ?? 0);
}

function beyond(covered: Int64, total: Int64): Int64 {
  return total !== 0 && isSmaller(covered, total) ? minus(total, covered) : 0;
}

/** Returns the amounts that have to fit if the operation is applied now. Some may be 0. */
export function furtherAmounts({ holds }: State, operation: Hold | Settle): readonly Amount[] {
  const { database, key: name } = operation;
  const id = holds.find(database, name);
  if (operation.type === "hold") return id < 0 ? operation.amounts : [];
  if (operation.amounts === null && id >= 0 && holds.isOpen(id)) return [];
  const found = holds.lookUp(database, name, id);
  if (found === undefined || found.contentBytes === 0) return [];
  const held = found.content().amounts;
  const totals = operation.amounts ?? held.map((own) => ({ key: own.key, delta: totalOf(own) }));
  // An expired hold has given back all that it has not booked.
  const coveredOf = found.state === holdOpen ? totalOf : bookedOf;
  return totals.map(({ key, delta }) => {
    const own = held.find((each) => compareBytes(each.key, key) === 0);
    return { key, delta: own === undefined ? delta : beyond(coveredOf(own), delta) };
  });
}
