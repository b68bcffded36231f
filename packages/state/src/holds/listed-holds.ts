/** Joins the parts of the holds that Q.HOLDS lists. */
import { stringOfBytes } from "@quipu/core";
import { array, integer, type OutcomeValue } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { bytesOf, itemsOf, numberOf } from "../common/outcome-parts.ts";

type Items = readonly OutcomeValue[];

/**
 * Merges holds, given as [id, owner, opened at, ends at, counter, amount, …]: the oldest first, then by id. A hold with
 * counters in several slots comes in parts with the same id. Their times can differ a little, because each shard has
 * its own log time.
 */
export function joinListedHolds(listed: Items, count: number): OutcomeValue {
  const holds = new Map<string, Items>();
  for (const hold of listed.map(itemsOf)) {
    const id = stringOfBytes(bytesOf(hold[0]));
    const known = holds.get(id);
    holds.set(id, known === undefined ? hold : together(known, hold));
  }
  const sorted = [...holds.values()].sort(
    (left, right) => numberOf(left[2]) - numberOf(right[2]) || compareFirst(left, right),
  );
  return array(sorted.slice(0, count).map(withCountersInOrder));
}

/** Compares lists that begin with a name. */
export function compareFirst([left]: Items, [right]: Items): number {
  return compareBytes(bytesOf(left), bytesOf(right));
}

function together(left: Items, right: Items): Items {
  const opened = Math.min(numberOf(left[2]), numberOf(right[2]));
  const ends = Math.max(numberOf(left[3]), numberOf(right[3]));
  return [...left.slice(0, 2), integer(opened), integer(ends), ...left.slice(4), ...right.slice(4)];
}

function withCountersInOrder(hold: Items): OutcomeValue {
  const amounts: Items[] = [];
  for (let at = 4; at < hold.length; at += 2) amounts.push(hold.slice(at, at + 2));
  return array([...hold.slice(0, 4), ...amounts.sort(compareFirst).flat()]);
}
