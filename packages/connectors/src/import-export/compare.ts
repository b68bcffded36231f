/** Compares a source with Quipu, without changing either. */
import type { Collection } from "./collections.ts";
import { isSameTime } from "./make-changes.ts";
import { type Entry, type EntryName, isEqual, shownName, shownValue } from "./entry.ts";
import { namedMax } from "./limits.ts";

export interface Difference {
  readonly key: string;
  /** The value or expiry in the source. Null if only Quipu has this field or member. */
  readonly source: string | null;
  /** The value or expiry in Quipu. Null if Quipu has no such key. */
  readonly quipu: string | null;
}

export class Comparison {
  compared = 0;
  same = 0;
  /** The number of entries that are missing in Quipu. */
  missing = 0;
  /** The number of fields and members that only Quipu has, in keys that the source has too. */
  extra = 0;
  /** The number of entries that have another value or expiry in Quipu. */
  different = 0;
  /** The number of entries that changed in the source meanwhile, and so cannot be compared. */
  changing = 0;
  readonly differences: Difference[] = [];

  /**
   * True if all entries are equal. Entries that changed meanwhile count as unequal, because they differed at both
   * readings.
   */
  get isAllSame(): boolean {
    return this.same === this.compared;
  }
}

type Read = (names: readonly EntryName[]) => Promise<readonly (Entry | undefined)[]>;

export interface ComparedStores {
  readonly quipu: Read;
  /** Reads differing entries from the source again. Undefined if the source is a file, which does not change. */
  readonly source?: Read;
  /** Reads whole collections from Quipu, to find the entries that `source` lacks. */
  readonly quipuEntriesOf?: (collections: readonly Collection[]) => AsyncIterable<readonly Entry[]>;
  readonly expiryToleranceMs: number;
}

export async function comparePage(result: Comparison, page: readonly Entry[], stores: ComparedStores): Promise<void> {
  const { quipu, source, expiryToleranceMs } = stores;
  const isSame = (left: Entry | undefined, right: Entry | undefined): boolean =>
    left === right ||
    (left !== undefined &&
      right !== undefined &&
      isEqual(left.value, right.value) &&
      isSameTime(left.expiresAtMs, right.expiresAtMs, expiryToleranceMs));
  await findExtra(result, page, stores);
  const present = await quipu(page);
  const differing = page.filter((entry, index) => !isSame(entry, present[index]));
  result.compared += page.length;
  result.same += page.length - differing.length;
  if (differing.length === 0) return;
  const now = source === undefined ? differing : await source(differing);
  const there =
    source === undefined ? present.filter((entry, index) => !isSame(page[index], entry)) : await quipu(differing);
  for (const [index, entry] of differing.entries()) {
    if (source !== undefined && isSame(now[index], there[index])) result.same += 1;
    else if (!isSame(entry, now[index])) result.changing += 1;
    else note(result, entry, there[index]);
  }
}

/** Looks for fields and members that only Quipu has, in the collections that begin on this page. */
async function findExtra(result: Comparison, page: readonly Entry[], stores: ComparedStores): Promise<void> {
  const { source, quipuEntriesOf } = stores;
  if (source === undefined || quipuEntriesOf === undefined) return;
  const firsts = page.filter(({ isFirstOfKey }) => isFirstOfKey === true);
  for await (const entries of quipuEntriesOf(firsts.map(({ key, memberOf }) => ({ key, type: memberOf ?? "hash" })))) {
    const found = await source(entries);
    for (const entry of entries.filter((_, index) => found[index] === undefined)) {
      result.compared += 1;
      result.extra += 1;
      if (result.differences.length < namedMax)
        result.differences.push({ key: shownName(entry), source: null, quipu: shownValue(entry) });
    }
  }
}

function note(result: Comparison, entry: Entry, there: Entry | undefined): void {
  if (there === undefined) result.missing += 1;
  else result.different += 1;
  if (result.differences.length >= namedMax) return;
  const isExpiry = there !== undefined && isEqual(entry.value, there.value);
  result.differences.push({
    key: shownName(entry),
    source: isExpiry ? expiryText(entry) : shownValue(entry),
    quipu: there === undefined ? null : isExpiry ? expiryText(there) : shownValue(there),
  });
}

function expiryText({ expiresAtMs }: Entry): string {
  return expiresAtMs === null ? "no expiry" : `expires ${new Date(expiresAtMs).toISOString()}`;
}
