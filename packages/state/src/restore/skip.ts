/** The amounts by which ONLYUP counters jump over lost changes. Only the operator knows them. */
import { version2Level } from "@quipu/tables/common/feature-level";
import { beginsWith } from "@quipu/tables/common/store-key";
import type { FloorPrefix } from "@quipu/tables/rules/floors";
import type { CounterMachine } from "../machine/machine.ts";

/** One amount for all counters, or amounts by key prefix, of which the longest counts. With 0, a counter stays as it is. */
export type Skip = number | Readonly<Record<string, number>>;

export interface StatedSkip {
  readonly prefix: Uint8Array;
  readonly amount: number;
}

/** The most prefixes in a message. */
const prefixesShownMax = 10;

/** Returns the amounts of a skip, the longest prefix first. */
export function statedIn(skip: Skip): readonly StatedSkip[] {
  return Object.entries(typeof skip === "number" ? { "": skip } : skip)
    .map(([prefix, amount]) => ({ prefix: new TextEncoder().encode(prefix), amount }))
    .sort((left, right) => right.prefix.length - left.prefix.length);
}

/** Returns the amount for a key, or undefined if none is stated. */
export function amountFor(stated: readonly StatedSkip[], key: Uint8Array): number | undefined {
  return stated.find(({ prefix }) => beginsWith(key, prefix))?.amount;
}

/** Returns the prefixes of the rules under which counters may only grow. */
export function onlyUpPrefixes({ rules }: CounterMachine): readonly FloorPrefix[] {
  return rules.list.rules.filter(({ database, prefix }) => rules.inherited(database, prefix).onlyUp);
}

/**
 * Returns what is wrong with `skip` for these ONLYUP prefixes: one has no amount, or an amount applies to none, which is
 * probably a typing error. No amount is safe as a default, since a counter may issue numbers at any rate, or measure usage.
 */
export function problemOfSkip(skip: Skip, onlyUp: readonly FloorPrefix[]): string | undefined {
  const stated = statedIn(skip);
  const prefixes = onlyUp.map(({ prefix }) => prefix);
  const overlaps = (one: Uint8Array): boolean =>
    prefixes.some((each) => beginsWith(one, each) || beginsWith(each, one));
  const unknown = stated.map(({ prefix }) => prefix).filter((prefix) => prefix.length > 0 && !overlaps(prefix));
  if (unknown.length > 0) return `--skip: no ONLYUP rule applies to ${listOf(unknown)}`;
  const open = prefixes.filter((prefix) => amountFor(stated, prefix) === undefined);
  if (open.length === 0) return undefined;
  return (
    `ONLYUP counters under ${listOf(open)} may have issued numbers in changes that are lost. State how far they jump ` +
    "ahead, with --skip N for all or --skip PREFIX=N for each prefix. N must be above the count of numbers that one " +
    "counter can have issued since then. For counters that measure usage, use 0"
  );
}

/** True if `skip` moves a counter under one of these prefixes, so that missing counters need a floor. */
export function needsFloors(skip: Skip, onlyUp: readonly FloorPrefix[]): boolean {
  const stated = statedIn(skip);
  return onlyUp.some(
    ({ prefix }) =>
      (amountFor(stated, prefix) ?? 0) > 0 || stated.some((each) => each.amount > 0 && beginsWith(each.prefix, prefix)),
  );
}

/** Returns the risk of a jump that needs floors, in a cluster that stays at a feature level without them. */
export function problemOfFloors(skip: Skip, onlyUp: readonly FloorPrefix[], featureLevel: number): string | undefined {
  if (featureLevel >= version2Level || !needsFloors(skip, onlyUp)) return undefined;
  return (
    "The upgrade from version 1.0 is not finished, so ONLYUP counters that were created or reset in the lost changes " +
    "would start at 0 and repeat numbers. To go on, add --accept-repeated-numbers, and advance those counters yourself " +
    "before clients use them"
  );
}

function listOf(prefixes: readonly Uint8Array[]): string {
  const texts = [...new Set(prefixes.map((prefix) => JSON.stringify(new TextDecoder().decode(prefix))))];
  const more = texts.length > prefixesShownMax ? ` and ${texts.length - prefixesShownMax} more prefixes` : "";
  return texts.slice(0, prefixesShownMax).join(", ") + more;
}
