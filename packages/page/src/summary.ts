/**
 * Sums up the keys with a prefix, in bounded memory. A node summarises a part of the keys for each request to
 * `GET /v1/summary`, and the page merges the parts. Integers are decimal strings, and sums may exceed 64 bits.
 */

export interface KeyBalance {
  readonly key: string;
  /** Null for a hash, a set, a sorted set or a byte string. */
  readonly value: string | null;
  /** As in Q.AVAILABLE. Null if the key has no bounds. */
  readonly left: string | null;
  /** What open holds have reserved of it. */
  readonly held: string;
  /** The maximum of a quota. Null for any other key. */
  readonly limit: string | null;
  /** True for a stock at its maximum, such as a free seat. */
  readonly isFull: boolean;
  /** True if it counts up, with a limit or without. */
  readonly isQuota: boolean;
  /** The time at which its window ends, in Unix milliseconds. Null without windows. */
  readonly windowEndMs: string | null;
}

/** A place in the lists of a summary: what their orders compare. For a prefix, `key` is its name. */
export type ListPlace = Pick<KeyBalance, "key" | "left" | "limit" | "isFull">;

/** What the counters of a prefix are: quotas, stock or credit, counters without bounds, or several of these. */
export const counterKinds = ["none", "quota", "stock", "plain", "mixed"] as const;

export interface PrefixTotals<Sum = string | null> {
  readonly prefix: string;
  readonly count: number;
  /** The number of counters with bounds, and of those among them that have nothing left. */
  readonly bounded: number;
  readonly empty: number;
  readonly kind: (typeof counterKinds)[number];
  /** This and the next two are null if the kinds are mixed, because credit plus usage means nothing. */
  readonly sum: Sum;
  readonly held: Sum;
  /** A counter beyond its bound counts as 0: it takes nothing from the others. */
  readonly left: Sum;
}

export interface Summary {
  readonly total: PrefixTotals;
  /** The first longer prefixes by name, each up to the next separator. */
  readonly prefixes: readonly PrefixTotals[];
  /** The first keys by name that have no further separator. */
  readonly keys: readonly KeyBalance[];
  /** The quotas that have used or hold the largest share of their limit, but not all of it. */
  readonly nearLimit: readonly KeyBalance[];
  /** The stocks with the least left, but more than nothing. Full ones come last. */
  readonly leastLeft: readonly KeyBalance[];
  /** The counters that have nothing left, those furthest beyond their bound first. In the other lists, they could take all places. */
  readonly usedUp: readonly KeyBalance[];
}

/** The length of each list. Another summary continues it after its last row. */
export const rowsMax = 50;

/** Returns the share of a quota that is used or held: 1 at its limit, and more beyond it. */
export function usedShare({ left, limit }: Pick<KeyBalance, "left" | "limit">): number {
  if (Number(limit) <= 0) return Number(left) > 0 ? 0 : 1;
  return (Number(limit) - Number(left)) / Number(limit);
}

/** Returns the hash tag of a key, or the one that all keys with this prefix have. */
export function hashTagOf(text: string): string | undefined {
  return /^[^{]*\{([^}]+)\}/.exec(text)?.[1];
}

type Order<Row> = (one: Row, other: Row) => number;
type Tally = { -readonly [Name in keyof PrefixTotals]: PrefixTotals<bigint>[Name] };

export const byText: Order<string> = (one, other) => (one < other ? -1 : one > other ? 1 : 0);
const byPrefix: Order<Tally> = (one, other) => byText(one.prefix, other.prefix);
const byKey: Order<ListPlace> = (one, other) => byText(one.key, other.key);
const byShare: Order<ListPlace> = (one, other) => usedShare(other) - usedShare(one) || byKey(one, other);
const byDebt: Order<ListPlace> = (one, other) => Number(one.left) - Number(other.left) || byKey(one, other);
const byLeft: Order<ListPlace> = (one, other) => Number(one.isFull) - Number(other.isFull) || byDebt(one, other);

/** Inserts a row into a sorted list of at most `rowsMax`. If the list has an equal row, returns that instead. */
function insert<Row>(rows: Row[], row: Row, order: Order<Row>): Row | undefined {
  const at = rows.findLastIndex((each) => order(each, row) <= 0);
  const before = rows[at];
  if (before !== undefined && order(before, row) === 0) return before;
  if (at + 1 < rowsMax) rows.splice(at + 1, 0, row);
  if (rows.length > rowsMax) rows.pop();
  return undefined;
}

function addTo(tally: Tally, more: Tally): void {
  if (more.kind !== "none") tally.kind = tally.kind === "none" || tally.kind === more.kind ? more.kind : "mixed";
  tally.count += more.count;
  tally.bounded += more.bounded;
  tally.empty += more.empty;
  tally.sum += more.sum;
  tally.held += more.held;
  tally.left += more.left;
}

function withSums<From, To>(totals: PrefixTotals<From>, convert: (sum: From) => To): PrefixTotals<To> {
  return { ...totals, sum: convert(totals.sum), held: convert(totals.held), left: convert(totals.left) };
}

const tallyOf = (totals: PrefixTotals): Tally => withSums(totals, (sum) => BigInt(sum ?? 0));
const totalsOf = (tally: Tally): PrefixTotals =>
  withSums(tally, (sum) => (tally.kind === "mixed" ? null : String(sum)));

function kindOf({ value, left, isQuota }: KeyBalance): Tally["kind"] {
  if (value === null) return "none";
  return isQuota ? "quota" : left === null ? "plain" : "stock";
}

export class SummaryBuilder {
  readonly #separator: string;
  readonly #after: ListPlace | undefined;
  readonly #total: Tally;
  /** A prefix that was pushed out never returns, since earlier names fill the list. So the listed totals are exact. */
  readonly #prefixes: Tally[] = [];
  readonly #keys: KeyBalance[] = [];
  readonly #nearLimit: KeyBalance[] = [];
  readonly #usedUp: KeyBalance[] = [];
  readonly #leastLeft: KeyBalance[] = [];

  /** With an empty `separator`, keys are not grouped. With `after`, each list begins after that place. */
  constructor(prefix: string, separator: string = ":", after?: ListPlace) {
    this.#after = after;
    this.#separator = separator;
    this.#total = { prefix, count: 0, bounded: 0, empty: 0, kind: "none", sum: 0n, held: 0n, left: 0n };
  }

  /** Adds a key, which must begin with the prefix. */
  add(balance: KeyBalance): void {
    const { key, value, held, limit } = balance;
    const left = BigInt(balance.left ?? 0);
    const bounded = balance.left === null ? 0 : 1;
    const at = this.#separator === "" ? -1 : key.indexOf(this.#separator, this.#total.prefix.length);
    const tally = {
      prefix: key.slice(0, at + this.#separator.length),
      count: 1,
      bounded,
      empty: left > 0n ? 0 : bounded,
      kind: kindOf(balance),
      sum: BigInt(value ?? 0),
      held: BigInt(held),
      left: left > 0n ? left : 0n,
    };
    addTo(this.#total, tally);
    if (at < 0) this.#list(this.#keys, balance, byKey);
    else if (this.#after === undefined || tally.prefix > this.#after.key) this.#addPrefix(tally);
    if (tally.empty > 0) this.#list(this.#usedUp, balance, byDebt);
    else if (limit !== null) this.#list(this.#nearLimit, balance, byShare);
    else if (left > 0n) this.#list(this.#leastLeft, balance, byLeft);
  }

  /** Adds the summary of other keys with the same prefix. */
  merge({ total, prefixes, keys, nearLimit, leastLeft, usedUp }: Summary): void {
    addTo(this.#total, tallyOf(total));
    for (const totals of prefixes) this.#addPrefix(tallyOf(totals));
    for (const row of keys) insert(this.#keys, row, byKey);
    for (const row of nearLimit) insert(this.#nearLimit, row, byShare);
    for (const row of leastLeft) insert(this.#leastLeft, row, byLeft);
    for (const row of usedUp) insert(this.#usedUp, row, byDebt);
  }

  get summary(): Summary {
    return {
      total: totalsOf(this.#total),
      prefixes: this.#prefixes.map(totalsOf),
      keys: [...this.#keys],
      nearLimit: [...this.#nearLimit],
      leastLeft: [...this.#leastLeft],
      usedUp: [...this.#usedUp],
    };
  }

  #list(rows: KeyBalance[], row: KeyBalance, order: Order<ListPlace>): void {
    if (this.#after === undefined || order(row, this.#after) > 0) insert(rows, row, order);
  }

  #addPrefix(tally: Tally): void {
    const known = insert(this.#prefixes, tally, byPrefix);
    if (known !== undefined) addTo(known, tally);
  }
}
