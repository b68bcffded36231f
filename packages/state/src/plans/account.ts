/** The counters of one customer, or the shared ones, while a decision reads and changes them. */
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import type { KeyName, Position } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import type { ClosedWindow } from "@quipu/tables/counters/closed-windows";
import type { Book, BookPlan } from "@quipu/tables/rules/book";
import { isSharedTag } from "@quipu/tables/rules/customer-plans";
import type { EffectiveRule } from "@quipu/tables/rules/rule-set";
import { expiresAt, hasEnded } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { valueForRead } from "../access/grant-ends.ts";
import { isOverdue, removeOverdueKey } from "../access/overdue.ts";
import { isKeyInDoubt, timeInDoubt } from "../access/time-in-doubt.ts";
import { ensureCounter } from "../access/windows.ts";
import { isValue, planFailure } from "./request.ts";

/** The most that a counter may have or hold, so that it stays a safe integer with the amounts of one decision. */
const usableMax = 4e15;

/** The bytes of keys, by their number in a decision and their length. A new array would cost more than its lookup. */
const views: (Uint8Array | undefined)[][] = [];

const viewOf = (number: number, length: number): Uint8Array =>
  ((views[number] ??= [])[length] ??= new Uint8Array(length));

/** One counter, in its present window or in a closed one. */
export class Reading {
  readonly key: Uint8Array;
  readonly rule: EffectiveRule;
  /** The live counter, or -1. */
  id = -1;
  value = 0;
  /** What holds and transactions will add to it. */
  held = 0;
  /** The end of its window, or 0 if it is missing or has none. */
  endMs = 0;
  /** For a period that has ended: the closed window of the allowance, and the mark of this counter's own. */
  period: ClosedWindow | undefined = undefined;
  mark: Position | null = null;

  constructor(key: Uint8Array, rule: EffectiveRule) {
    this.key = key;
    this.rule = rule;
  }
}

export interface AccountOptions {
  /** The time of a read. Without it, the account belongs to a write, which removes what is overdue. */
  readonly readAtMs?: number;
  readonly mayBeShared?: true;
}

export class Account {
  readonly state: State;
  readonly database: number;
  /** The name of the customer. */
  readonly key: Uint8Array;
  readonly book: Book;
  readonly plan: BookPlan | undefined;
  readonly nowMs: number;
  readonly isWrite: boolean;
  #keyCount = 0;
  /** True while a lease is judged or described. */
  isForLease = false;
  /** The first reason why a counter that was read cannot be used. Check it before the first change. */
  problem: OutcomeValue | undefined = undefined;

  constructor(state: State, { database, key }: KeyName, book: Book, readAtMs: number | undefined) {
    this.state = state;
    this.database = database;
    this.key = key;
    this.book = book;
    this.plan = state.counters.plans.planOf(database, book, key, book.prefix.length, key.length);
    this.nowMs = readAtMs ?? state.logTimeMs;
    this.isWrite = readAtMs === undefined;
  }

  /** Returns the key that begins with `head`, for one value of an attribute or for the customer. It lasts until the next account. */
  keyOf(head: Uint8Array, value?: Uint8Array): Uint8Array {
    const { key: name } = this;
    const tagStart = this.book.prefix.length;
    const key = viewOf(
      this.#keyCount++,
      head.length + name.length - tagStart + (value === undefined ? 0 : 1 + value.length),
    );
    let end = 0;
    for (; end < head.length; end++) key[end] = head[end] as number;
    for (let at = tagStart; at < name.length; at++) key[end++] = name[at] as number;
    if (value === undefined) return key;
    key[end++] = 0x3a; // :
    for (let at = 0; at < value.length; at++) key[end++] = value[at] as number;
    return key;
  }

  read(key: Uint8Array): Reading {
    const { state, database } = this;
    const { counters } = state;
    if (this.isWrite) this.#bringUpToDate(key);
    const id = counters.lookup(database, key, 0, key.length);
    const reading = new Reading(key, id < 0 ? counters.rules.find(database, key) : counters.ruleOf(id));
    const isPresent = id >= 0 && counters.isPresent(id);
    if (id < 0 || (isPresent && state.hasOverdue && isOverdue(state, id))) return reading;
    reading.held = this.usable(key, counters.reservedSum(id, maximumEnd));
    if (!isPresent) return reading;
    reading.id = id;
    reading.value = this.usable(key, valueForRead(state, id));
    if (reading.rule.times !== null) reading.endMs = Math.max(0, expiresAt(state, id));
    return reading;
  }

  /** Returns a value that decisions can compute with, or notes the problem. */
  usable(key: Uint8Array, value: number | bigint | Uint8Array): number {
    if (typeof value === "number" && Math.abs(value) <= usableMax) return value;
    this.problem ??=
      typeof value === "object"
        ? planFailure("NOT_AN_INTEGER", "noCounter", key)
        : planFailure("OVERFLOW", "tooLarge", key);
    return 0;
  }

  #bringUpToDate(key: Uint8Array): void {
    const { state, database } = this;
    if (state.hasOverdue) removeOverdueKey(state, database, key);
    if (state.context.doubtedMs !== 0 && isKeyInDoubt(state, { database, key })) this.problem ??= timeInDoubt;
    const intent = state.intents.size === 0 ? undefined : state.intents.find(database, key);
    if (intent?.isOwned !== true) return;
    // The command has waited for the transactions that were there when it came.
    const id = state.counters.find(database, key);
    const isDue = id >= 0 && (hasEnded(state, id) || state.counters.grants.isDue(id, state.logTimeMs));
    if (isDue || !intent.admits("add"))
      this.problem ??= failure("ABORTED", { type: "customer", key: refusedName(this.key), problem: "busy" });
  }

  /** Returns the live counter of a reading in the present window, which is created if it is missing. */
  ensure(reading: Reading): number {
    if (reading.id >= 0) return reading.id;
    const { counters, lsn, index } = this.state;
    const id = (reading.id = ensureCounter(this.state, this.database, reading.key));
    counters.setVersion(id, lsn, index);
    if (reading.rule.times !== null) reading.endMs = Math.max(0, counters.expiresAt(id));
    return id;
  }

  /** Adds to a counter, whatever its bounds. */
  add(reading: Reading, delta: number): void {
    if (delta === 0) return;
    const { counters, lsn, index } = this.state;
    const { key, period, rule } = reading;
    reading.value += delta;
    if (period === undefined) return counters.write(this.ensure(reading), reading.value, lsn, index);
    const window = { ...period, used: delta, limit: rule.maximum, mark: reading.mark ?? { lsn, index } };
    counters.windows.addTo({ database: this.database, key }, window);
    reading.mark = window.mark;
  }
}

/** Runs `work` on the account of the customer with this name, or returns the error if there is none. */
export function withAccount(
  state: State,
  name: KeyName,
  { readAtMs, mayBeShared }: AccountOptions,
  work: (account: Account) => OutcomeValue,
): OutcomeValue {
  const { database, key } = name;
  const prefixBytes = key.indexOf(0x7b); // {
  const hasTag = prefixBytes >= 0 && key[key.length - 1] === 0x7d && database < systemDatabase; // }
  const isShared = mayBeShared === true && isSharedTag(key, prefixBytes, key.length);
  if (!hasTag || !(isShared || isValue(key, prefixBytes + 1, key.length - 1)))
    return planFailure("INVALID_ARGUMENT", "badCustomer", key);
  const { book } = state.counters.rules.inherited(database, key);
  if (book?.prefix.length !== prefixBytes) return planFailure("NOT_FOUND", "noPlans", key.subarray(0, prefixBytes));
  // The id of a pass goes straight to the retained entries, which no journal can take back.
  if (state.journal.isOpen && readAtMs === undefined) return failure("INVALID_ARGUMENT");
  const account = new Account(state, name, book, readAtMs);
  return state.counters.plans.during(account.plan, () => work(account));
}

export const lacksPlan = ({ key }: Account): OutcomeValue => planFailure("NOT_FOUND", "noPlan", key);
