/** The invoice and the rankings of a book's customers (docs/reference/plans.md#invoices). They are read page by page. */
import { type Clock, QuipuError, sleep, type UsageRow } from "@quipu/core";
import { encodeUtf8, prefixPattern } from "@quipu/protocol";
import { keySlot, slotCount } from "@quipu/routing";
import { presentMsOf, readNow, type RulesPort } from "@quipu/shard";
import {
  allWindows,
  bookAt,
  bytesOf,
  limitSuffixes,
  type OutcomeValue,
  type PlanBook,
  planLimits,
  type ReadOperation,
  type Rule,
  RuleSet,
  slotOfCursor,
} from "@quipu/state";
import { rangeFrom, Refusal } from "@quipu/state/redis";
import { errorOf, fieldsOf, integerText, itemsOf, numberOf, unexpected } from "../common/outcome-values.ts";
import { rulesUnder } from "./apply-plans.ts";

export type { UsageRow } from "@quipu/core";

/** `replica` may be a user's handler, which then needs the right to read the prefix. */
export interface UsagePort extends RulesPort {
  /** Returns true if nobody waits for the answer any more. */
  readonly isAbandoned?: (() => boolean) | undefined;
}

export interface RefusedQuery {
  readonly database: number;
  readonly prefix: string;
  readonly limit?: string | undefined;
  /** The number of customers to list for each limit. */
  readonly top?: number | undefined;
}

export interface UsageQuery extends RefusedQuery {
  /** A month, such as 2027-01. Without it or a range, the periods that are running now. */
  readonly period?: string | undefined;
  /** As for Q.WINDOWS. */
  readonly after?: string | undefined;
  readonly until?: string | undefined;
  readonly customer?: string | undefined;
}

export interface UsagePage {
  readonly rows: UsageRow[];
  readonly cursor: string | null;
}

export interface RefusedRow {
  readonly customer: string;
  readonly limit: string;
  readonly count: bigint;
}

export const topMax = 1_000;
const topDefault = 10;
/** A page ends with the slot in which it reaches this many rows, or this many reads of a few milliseconds. */
const pageRows = 1_000;
const pageReads = 16;
/** A page has whole slots, so that it has whole customers. This is the most rows and counters that it may take for that. */
const pageEntriesMax = 200_000;
/** A read also ends after a few milliseconds. */
const readKeysMax = 1_000;
/** Each ranking reads every key, and other clients wait for one read of each in turn. */
const rankingsMax = 4;

const hourMs = 3_600_000;
/** Midnight comes this much later than in UTC in the last time zone. */
const lastZoneMs = 12 * hourMs;
/** The shortest day: one on which the clocks are set forward. */
const dayMsMin = 22 * hourMs;

type Scan = Extract<ReadOperation, { readonly type: "scan" }>;
type Range = typeof allWindows;

const refusal = (text: string): QuipuError => new QuipuError("INVALID_ARGUMENT", text);

/** Selects periods. `range` is what the shards read, and `has` may leave some of that out. */
interface Selection {
  readonly range: Range;
  readonly has: (startMs: number, endMs: number) => boolean;
}

/**
 * Each period belongs to exactly one month, which depends on nothing but its own times: the month in which it ends. A period
 * of a day or more that ends by noon UTC on the first ends at the midnight of some zone, and belongs to the month before.
 */
function monthOf(text: string): Selection {
  const [, year, month] = /^([2-9]\d{3})-(0[1-9]|1[0-2])$/.exec(text) ?? [];
  if (year === undefined) throw refusal(`the period must be a month such as 2027-01, not ${text.slice(0, 20)}`);
  const [firstMs, nextMs] = [Date.UTC(Number(year), Number(month) - 1), Date.UTC(Number(year), Number(month))];
  return {
    range: { afterMs: firstMs, untilMs: nextMs + lastZoneMs },
    has(startMs, endMs) {
      const timeMs = endMs - startMs >= dayMsMin ? endMs - lastZoneMs : endMs;
      return timeMs > firstMs && timeMs <= nextMs;
    },
  };
}

function selectionOf({ period, after, until }: UsageQuery, nowMs: number): Selection {
  const words = [...(after === undefined ? [] : ["AFTER", after]), ...(until === undefined ? [] : ["UNTIL", until])];
  if (period !== undefined && words.length > 0) throw refusal("give either a period, or after and until");
  if (period !== undefined) return monthOf(period);
  try {
    const range = words.length === 0 ? { ...allWindows, afterMs: nowMs } : rangeFrom(words.map(encodeUtf8), 0);
    return { range, has: () => true };
  } catch (error) {
    throw error instanceof Refusal ? refusal(error.text.replace(/^ERR /, "")) : error;
  }
}

interface ReadBook {
  readonly book: PlanBook;
  readonly rules: readonly Rule[];
}

async function readBook({ replica }: UsagePort, { database, prefix, limit, top }: RefusedQuery): Promise<ReadBook> {
  if (top !== undefined && !(Number.isInteger(top) && top >= 1 && top <= topMax))
    throw refusal(`top must be a whole number from 1 to ${topMax}`);
  const rules = await rulesUnder(replica, database, encodeUtf8(prefix));
  const book = bookAt(rules, encodeUtf8(prefix));
  if (book === undefined)
    throw new QuipuError("NOT_FOUND", `there are no plans under ${prefix.slice(0, 100)}; see quipu plans show`);
  if (limit !== undefined && !book.limits.some(({ name }) => name === limit))
    throw refusal(`the plans of ${prefix} have no limit ${limit.slice(0, 100)}`);
  return { book, rules };
}

/** Throws if periods of the range may be gone, because an invoice without them would look complete. */
async function requireKept(
  port: UsagePort,
  query: UsageQuery,
  { book, rules }: ReadBook,
  { afterMs }: Range,
): Promise<void> {
  const { database, prefix, limit } = query;
  const inUse = new Set(book.plans.flatMap(({ terms }) => terms.map((each) => each.limit)));
  const set = new RuleSet({ version: 0, rules });
  for (const { name, number, kind } of book.limits) {
    if (kind !== "allowance" || afterMs === 0 || (limit === undefined ? !inUse.has(number) : name !== limit)) continue;
    const key = encodeUtf8(`${prefix}${name}:`);
    const { times, keep } = set.ruleFor(database, key);
    const oldestMs = times?.before(presentMsOf(port.replica), keep ?? 0) ?? 0;
    if (oldestMs <= afterMs) continue;
    // An allowance that is younger than its KEEP has lost nothing yet.
    const { outcome } = await readNow(port.replica, { type: "windows", database, key, range: allWindows });
    if (outcome.type === "error") throw errorOf(outcome);
    if (Number(integerText(fieldsOf("keyWindows", outcome).sinceMs)) > oldestMs) continue;
    const time = new Date(oldestMs).toISOString();
    throw refusal(
      `${name} keeps only the periods that end after ${time}; ask for a later range or another limit, and raise its keep`,
    );
  }
}

/** Reads one page of a scan, and lets other clients go first. `cursor` is 0 at the end. */
async function scanPage(port: UsagePort, scan: Scan): Promise<{ cursor: number; items: readonly OutcomeValue[] }> {
  const { outcome } = await readNow(port.replica, scan);
  if (outcome.type === "error") throw errorOf(outcome);
  const { cursor, keys } = fieldsOf("scan", outcome);
  if (cursor === undefined || keys === undefined) throw unexpected(outcome);
  if (numberOf(cursor) !== 0) await sleep(port.clock, 0);
  if (port.isAbandoned?.() === true) throw new QuipuError("ABORTED", "the client has left");
  return { cursor: numberOf(cursor), items: itemsOf(keys) };
}

/** Returns the customer in a key, with one character for each byte. Undefined for shared limits and for foreign keys. */
function customerIn(key: Buffer, headLength: number): string | undefined {
  return /^\{([^{}:]+)\}(?::|$)/.exec(key.toString("latin1", headLength))?.[1];
}

/** A name that is not UTF-8 gets replacement characters, because an invoice must not lack it. */
const shownName = (customer: string): string => Buffer.from(customer, "latin1").toString();

const bufferOf = (outcome: OutcomeValue | undefined): Buffer => {
  const { buffer, byteOffset, length } = bytesOf(outcome);
  return Buffer.from(buffer, byteOffset, length);
};

const amountOf = (outcome: OutcomeValue | undefined): bigint =>
  outcome?.type === "integer" ? BigInt(outcome.value) : 0n;

function sumOf(
  left: UsageRow | undefined,
  right: UsageRow,
  startMs: (left: number, right: number) => number,
): UsageRow {
  if (left === undefined) return right;
  return {
    ...left,
    startMs: startMs(left.startMs, right.startMs),
    endMs: Math.max(left.endMs, right.endMs),
    included: left.included + right.included,
    paid: left.paid + right.paid,
    debt: left.debt + right.debt,
    unconfirmed: left.unconfirmed + right.unconfirmed,
    isFinal: left.isFinal && right.isFinal,
  };
}

/** The rows of some slots, summed over the values of attributes. */
class Rows {
  readonly #query: UsageQuery;
  readonly #prefixBytes: number;
  readonly #startedMs: number;
  /** A shard lists an allowance once for each of its parts that exists. */
  readonly #seen = new Set<string>();
  readonly #rows = new Map<string, { readonly slot: number; readonly owner: string; readonly row: UsageRow }>();

  constructor(query: UsageQuery, startedMs: number) {
    this.#query = query;
    this.#prefixBytes = Buffer.byteLength(query.prefix);
    this.#startedMs = startedMs;
  }

  get size(): number {
    return this.#rows.size;
  }

  add(item: OutcomeValue): void {
    const fields = fieldsOf("allowanceUsage", item);
    const [key, limit] = [bufferOf(fields.key), bufferOf(fields.limit).toString()];
    const name = customerIn(key, this.#prefixBytes + limit.length + 1);
    if (name === undefined || (this.#query.limit ?? limit) !== limit) return;
    if (this.#seen.size === this.#seen.add(key.toString("latin1")).size) return;
    const [slot, owner, customer] = [keySlot(key), `${name}\0${limit}`, shownName(name)];
    for (const period of itemsOf(fields.periods ?? item)) {
      const { startMs, endMs, included, paid, debt, unconfirmed, isFinal } = fieldsOf("periodUsage", period);
      const times = { startMs: Number(amountOf(startMs)), endMs: Number(amountOf(endMs)) };
      const amounts = {
        included: amountOf(included),
        paid: amountOf(paid),
        debt: amountOf(debt),
        unconfirmed: amountOf(unconfirmed),
      };
      // If the period ended during the reads, another value of an attribute may have got usage after its turn.
      const row = {
        customer,
        limit,
        ...times,
        ...amounts,
        isFinal: amountOf(isFinal) === 1n && times.endMs <= this.#startedMs,
      };
      const id = `${owner}\0${times.endMs}`;
      this.#rows.set(id, { slot, owner, row: sumOf(this.#rows.get(id)?.row, row, Math.max) });
    }
    if (this.#seen.size + this.#rows.size > pageEntriesMax)
      throw refusal(
        `one page would have more than ${pageEntriesMax} periods and counters; ask for a shorter range, or one limit`,
      );
  }

  /** Returns the rows of the slots before `endSlot`, with an array for each allowance of each customer. */
  before(endSlot: number, { has }: Selection): UsageRow[][] {
    const owners = new Map<string, UsageRow[]>();
    for (const { slot, owner, row } of this.#rows.values()) {
      if (slot >= endSlot || !has(row.startMs, row.endMs)) continue;
      if (!owners.has(owner)) owners.set(owner, []);
      owners.get(owner)?.push(row);
    }
    const inOrder = [...owners].sort(([left], [right]) => (left < right ? -1 : 1));
    return inOrder.map(([, rows]) => rows.sort((left, right) => left.endMs - right.endMs));
  }
}

/** Reads whole slots from `firstSlot` on. `endSlot` is the first one that is left for the next page. */
async function readSlots(
  port: UsagePort,
  query: UsageQuery,
  selection: Selection,
  firstSlot: number,
): Promise<{ readonly owners: UsageRow[][]; readonly endSlot: number }> {
  const { database, prefix, customer } = query;
  const rows = new Rows(query, presentMsOf(port.replica));
  const pattern = encodeUtf8(prefixPattern(prefix) + (customer === undefined ? "" : prefixPattern(`{${customer}}`)));
  const scan = { type: "scan", database, count: readKeysMax, pattern, range: selection.range, of: "usage" } as const;
  for (let [cursor, reads] = [firstSlot, 1]; ; reads++) {
    const page = await scanPage(port, { ...scan, cursor });
    for (const item of page.items) rows.add(item);
    ({ cursor } = page);
    const endSlot = cursor === 0 ? slotCount : slotOfCursor(cursor);
    if (endSlot <= firstSlot) continue;
    if (customer !== undefined) return { owners: rows.before(endSlot, selection), endSlot: slotCount };
    if (cursor === 0 || rows.size >= pageRows || reads >= pageReads)
      return { owners: rows.before(endSlot, selection), endSlot };
  }
}

function firstSlotOf({ customer, top }: UsageQuery, cursor: string): number {
  if (!/^\d{1,5}$/.test(cursor) || Number(cursor) >= slotCount || (cursor !== "0" && (top ?? customer) !== undefined))
    throw refusal("invalid cursor; start with 0, and then send the cursor of the last page");
  if (customer === undefined) return Number(cursor);
  if (/^[^{}:]+$/.test(customer) && Buffer.byteLength(customer) <= planLimits.valueBytesMax)
    return keySlot(encodeUtf8(`{${customer}}`));
  throw refusal(`a customer has 1 to ${planLimits.valueBytesMax} bytes, and no braces or colons`);
}

/**
 * Reads one page of an invoice: a row for each customer, allowance and period. The cursor is a slot, so it stays valid while
 * shards split and merge. With `top`, it reads all pages, and returns the largest customers of each allowance.
 */
export async function usagePage(port: UsagePort, query: UsageQuery, cursor: string = "0"): Promise<UsagePage> {
  const selection = selectionOf(query, presentMsOf(port.replica));
  const firstSlot = firstSlotOf(query, cursor);
  const read = await readBook(port, query);
  const kinds = read.book.limits.filter(({ name }) => name === query.limit).map(({ kind }) => kind);
  if (kinds.length > 0 && !kinds.includes("allowance"))
    throw refusal(`${query.limit} is not an allowance; only a limit with included has an invoice`);
  await requireKept(port, query, read, selection.range);
  const { top } = query;
  if (top === undefined) {
    const { owners, endSlot } = await readSlots(port, query, selection, firstSlot);
    return { rows: owners.flat(), cursor: endSlot >= slotCount ? null : String(endSlot) };
  }
  const rows = await rank<UsageRow>(
    port.clock,
    top,
    (row) => row.included + row.paid + row.debt,
    async (offer) => {
      for (let slot = firstSlot; slot < slotCount;) {
        const { owners, endSlot } = await readSlots(port, query, selection, slot);
        for (const periods of owners) offer(periods.reduce((sum, row) => sumOf(sum, row, Math.min)));
        slot = endSlot;
      }
    },
  );
  return { rows, cursor: null };
}

/** Returns, for each unenforced limit, the customers whom it would have refused most often. */
export async function topRefused(port: UsagePort, query: RefusedQuery): Promise<RefusedRow[]> {
  const names = new Set((await readBook(port, query)).book.limits.map(({ name }) => name));
  const { database, prefix, limit = "*", top = topDefault } = query;
  const start = Buffer.byteLength(prefix);
  const pattern = encodeUtf8(`${prefixPattern(prefix).slice(0, -1)}${limit}${limitSuffixes.refused}{*}`);
  return await rank<RefusedRow>(
    port.clock,
    top,
    ({ count }) => count,
    async (offer) => {
      let cursor = 0;
      do {
        const page = await scanPage(port, {
          type: "scan",
          database,
          cursor,
          count: 4 * readKeysMax,
          pattern,
          of: "balance",
        });
        for (const item of page.items) {
          const fields = fieldsOf("listedBalance", item);
          const key = bufferOf(fields.key);
          const end = key.indexOf(limitSuffixes.refused, start);
          const [name, count] = [customerIn(key, end + limitSuffixes.refused.length), amountOf(fields.value)];
          const limit = key.toString("latin1", start, end);
          if (name !== undefined && count > 0n && names.has(limit)) offer({ customer: shownName(name), limit, count });
        }
        ({ cursor } = page);
      } while (cursor !== 0);
    },
  );
}

/** The number of rankings in progress, by the clock of their node. */
const rankings = new WeakMap<object, number>();

/** Returns the `top` largest rows of each limit among those that `read` offers. */
async function rank<Row extends { readonly customer: string; readonly limit: string }>(
  node: Pick<Clock, "setTimer">,
  top: number,
  sizeOf: (row: Row) => bigint,
  read: (offer: (row: Row) => void) => Promise<void>,
): Promise<Row[]> {
  const running = rankings.get(node) ?? 0;
  if (running >= rankingsMax)
    throw new QuipuError("OVERLOADED", `this node is computing ${rankingsMax} rankings; retry`);
  const byLimit = new Map<string, Row[]>();
  const byName = (left: string, right: string): number => Number(left > right) - Number(left < right);
  const largest = (rows: Row[]): Row[] =>
    rows
      .sort((left, right) => Number(sizeOf(right) - sizeOf(left)) || byName(left.customer, right.customer))
      .slice(0, top);
  rankings.set(node, running + 1);
  try {
    await read((row) => {
      const rows = byLimit.get(row.limit) ?? [];
      rows.push(row);
      byLimit.set(row.limit, rows.length >= top + topMax ? largest(rows) : rows);
    });
  } finally {
    rankings.set(node, (rankings.get(node) ?? 1) - 1);
  }
  return [...byLimit].sort(([left], [right]) => byName(left, right)).flatMap(([, rows]) => largest(rows));
}
