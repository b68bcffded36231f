/** The state of the model: plain maps, BigInt, copies. Written for the reader, not for speed. */
import type { WarningLevel } from "@quipu/tables/rules/warning-level";
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import { type ErrorCode, int64Max, int64Min } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { removalBucket } from "@quipu/tables/counters/removals";
import { type StoredPeriod, windowOfPeriod } from "@quipu/tables/rules/period";
import type { RuleList } from "@quipu/tables/rules/rule";
import { lengthMsOf, replaceWindow, type Window, WindowTimes } from "@quipu/tables/rules/window";
import type { Counter, ModelGrant } from "./model-counter.ts";
import { heldOf, isIn, type ModelHold, openHoldsOn, partsOf } from "./model-held.ts";
import type { ModelPass } from "./model-pass.ts";
import { plannedLimit, plannedRule } from "./model-plans.ts";
import { afterWrite, drainingRate, rateFor } from "./model-rates.ts";
import { type Bounds, boundsOf, isOutside, ruled } from "./model-rules.ts";
import { error, type Expected, type Value } from "./replies.ts";
import { bytesOf, hashOf, textOf } from "./text.ts";

/** Takes `amount` from the first grants. Each portion of a hold takes from those that ended after its serial number first. */
export function spent(
  grants: readonly ModelGrant[],
  amount: bigint,
  portions: readonly { readonly serial: number; readonly delta: bigint }[] = [],
): readonly ModelGrant[] {
  let [all, rest] = [grants, amount];
  const take = (most: bigint, mayTake: (grant: ModelGrant) => boolean): void => {
    const leaves = rest - most;
    all = all.map((grant) => {
      const taken = !mayTake(grant) ? 0n : rest - leaves < grant.left ? rest - leaves : grant.left;
      rest -= taken;
      return { ...grant, left: grant.left - taken, spent: grant.spent + taken };
    });
  };
  for (const { serial, delta } of portions) take(-delta, ({ endedAt = 0 }) => endedAt > serial);
  take(rest, ({ endedAt }) => endedAt === undefined);
  return all;
}

export const hasGrants = (counter: Counter | undefined): boolean =>
  counter?.grants?.some(({ left, pending }) => left + pending > 0n) === true;

export interface ModelWindow {
  readonly startMs: number;
  readonly endMs: number;
  readonly used: bigint;
  readonly limit: bigint | undefined;
  /** The `born` of its counter, until a check has found no hold in it. */
  readonly born: number | undefined;
  /** The time of the next check, or of its removal. */
  readonly untilMs: number;
}

/** The usage of a key under KEEP. What was `booked` is in its counter, in its windows, or in the other two sums. */
export interface ModelBooks {
  readonly windows: readonly ModelWindow[];
  readonly booked: bigint;
  readonly dropped: bigint;
  readonly erased: bigint;
}

/** The place of a client that holds a lock, has lost it, or waits for it. */
export interface Seat {
  readonly token: number;
  readonly state: "held" | "lost" | "waiting";
  readonly permits: number;
  readonly owner: string | null;
  readonly leaseMs: number;
  readonly delayMs: number;
  readonly sinceMs: number;
  /** The end of the seat's state by the clock, and (`fromMs`) the log time before which it does not end. */
  readonly expiresAtMs: number;
  readonly fromMs: number;
  readonly untilMs: number;
}

export const fits = (value: bigint): boolean => value >= int64Min && value <= int64Max;

/** Text in the form in which Redis writes a 64-bit integer is an integer, any other text a string. */
export function valueOf(written: string): Value {
  return /^(0|-?[1-9]\d{0,18})$/.test(written) && fits(BigInt(written)) ? BigInt(written) : written;
}

export const counterName = (database: number, key: Uint8Array): string => `${database}/${textOf(key)}`;

export const slotOf = (key: string): number => {
  const bytes = bytesOf(key);
  return keySlot(bytes, 0, bytes.length);
};

/** Returns the names of one database in a map by `database/name`. */
export function namesIn(map: ReadonlyMap<string, unknown>, database: number): string[] {
  const start = `${database}/`;
  return [...map.keys()].filter((name) => name.startsWith(start)).map((name) => name.slice(start.length));
}

export const prefixOf = (customer: string): string => customer.slice(0, customer.indexOf("{"));
export const tagOf = (key: string): string | undefined => /^[^{]*\{([^}]+)\}/.exec(key)?.[1];

export function belongsTo(customer: string, key: string): boolean {
  return key.startsWith(prefixOf(customer)) && tagOf(key) === tagOf(customer);
}

export class ModelState {
  readonly counters: Map<string, Counter> = new Map();
  /** The rules of single keys, by `database/key`. */
  readonly keyRules: Map<string, KeyRule> = new Map();
  /**
   * The versions of missing keys: the position at which a key with the same {@link removalBucket} was last removed. That
   * function is the one thing that the model takes from the state machine.
   */
  readonly removals: Map<number, string> = new Map();
  /** Counters changed since the set was last cleared, as `database/key`. */
  readonly changed: Set<string> = new Set();
  /** Open and ended holds, by `database/id`. */
  readonly holds: Map<string, ModelHold> = new Map();
  /** The ids of grants and of new periods. */
  readonly receipts: Map<
    string,
    { readonly key: string; readonly amount: bigint; readonly revocation: number; readonly untilMs: number }
  > = new Map();
  /** By `database/key`. */
  readonly books: Map<string, ModelBooks> = new Map();
  /** The periods of customers, by `database/name`. */
  readonly periods: Map<string, StoredPeriod> = new Map();
  /** The plans of customers, by `database/name`. */
  readonly plans: Map<string, string> = new Map();
  /** By the names of their holds, which only open and lapsed ones have. */
  readonly passes: Map<string, ModelPass> = new Map();
  /** True once a record has had the feature level of version 2.0. */
  isVersion2 = false;
  /** The seats of each lock in the order of their tokens, by `database/name`. */
  readonly locks: Map<string, readonly Seat[]> = new Map();
  /** The highest token of each slot. */
  readonly tokens: Map<number, number> = new Map();
  /** The scripts that EVALSHA can run: their texts by their hashes. */
  readonly scripts: Map<string, string> = new Map();
  #born = 0;
  rules: RuleList = { version: 0, rules: [] };
  /** The shortest retention of idempotency keys under earlier rules, which counts for keys with an earlier time. */
  earlierRetention: { readonly untilMs: number; readonly shortestMs: number } = { untilMs: 0, shortestMs: Infinity };
  /** False from a change of windows until a node reports that all counters have them. */
  areWindowsSettled = true;
  logTimeMs = 0;
  /** The time from which lifetimes count: log time, or the writer's clock if it was ahead. */
  clockMs = 0;
  /** The lag of the writer's clock behind log time, and the smallest lag of any idempotency key with a time. */
  clockLagMs = 0;
  /** The last reply of an INCREX whose result was out of its range. Adding 0 has a reply that looks the same. */
  outOfRange: object | undefined;
  /** All lists of rules so far. */
  adopted: readonly { readonly list: RuleList; readonly sinceMs: number }[] = [];
  /** The last jump of a restore, with the rules and periods of that time. */
  #lastJump: { readonly amountOf: (key: string) => bigint; readonly before: ModelState } | undefined;
  keyLagMs: number = Infinity;
  /** `lsn-index` of the operation being applied. */
  position = "0-0";

  /** Returns a copy for {@link ModelState.restore}. */
  save(): ModelState {
    const saved = new ModelState();
    saved.restore(this);
    return saved;
  }

  restore(saved: ModelState): void {
    this.counters.clear();
    for (const [id, counter] of saved.counters) this.counters.set(id, counter);
    this.keyRules.clear();
    for (const [name, rule] of saved.keyRules) this.keyRules.set(name, rule);
    this.removals.clear();
    for (const [bucket, position] of saved.removals) this.removals.set(bucket, position);
    this.holds.clear();
    for (const [name, hold] of saved.holds) this.holds.set(name, hold);
    this.receipts.clear();
    for (const [name, receipt] of saved.receipts) this.receipts.set(name, receipt);
    this.books.clear();
    for (const [name, books] of saved.books) this.books.set(name, books);
    this.scripts.clear();
    for (const [hash, source] of saved.scripts) this.scripts.set(hash, source);
  }

  get(database: number, key: string): Counter | undefined {
    return this.counters.get(`${database}/${key}`);
  }

  nextSerial(): number {
    return ++this.#born;
  }

  setGrants(database: number, key: string, grants: readonly ModelGrant[]): void {
    const counter = this.get(database, key) as Counter;
    this.counters.set(`${database}/${key}`, { ...counter, grants });
  }

  keyRule(database: number, key: string): KeyRule {
    return this.keyRules.get(`${database}/${key}`) ?? {};
  }

  /** Returns what the key's rule says, and otherwise its customer's plan. */
  ownRule(database: number, key: string): KeyRule {
    return { ...plannedRule(this, database, key), ...this.keyRule(database, key) };
  }

  /** Returns the keys of a database that have rules of their own. */
  namesWith(what: "rule" | "period", database: number): string[] {
    return what === "rule" ? this.keysWithRules(database) : namesIn(this.periods, database);
  }

  keysWithRules(database: number): string[] {
    return namesIn(this.keyRules, database);
  }

  warningLevel(database: number, key: string, property: "warnBelow" | "warnAbove"): WarningLevel | null {
    const own = this.keyRule(database, key)[property];
    return own === undefined ? (ruled(this.rules, database, key, property) ?? null) : own;
  }

  warns(database: number, key: string): boolean {
    return (this.warningLevel(database, key, "warnBelow") ?? this.warningLevel(database, key, "warnAbove")) !== null;
  }

  /** Returns the end of the key's current window, or undefined if its rule has no windows. */
  windowEndMs(database: number, key: string, atMs: number = this.logTimeMs): number | undefined {
    return this.timesOf(database, key)?.at(atMs).endMs;
  }

  /** Returns the windows of the key's customer, or else those of its rule. The arithmetic has tests of its own. */
  timesOf(database: number, key: string): WindowTimes | undefined {
    const ofRule = this.timesOfRule(database, key);
    const period = this.periods.get(`${database}/${this.followedBy(database, key)}`);
    return period === undefined ? ofRule : new WindowTimes(windowOfPeriod(period));
  }

  /** Returns the name of the customer whose period the key follows, or an empty text. */
  followedBy(database: number, key: string): string {
    const name = this.customerOf(database, key);
    const period = this.periods.get(`${database}/${name}`);
    return period !== undefined && this.isLongEnough(database, key, name, period.meantForMs) ? name : "";
  }

  /** True if the key has windows of more than half this length, or no shorter ones than the prefix of the customer. */
  isLongEnough(database: number, key: string, customer: string, meantForMs: number = 0): boolean {
    const [own, usual] = [key, prefixOf(customer)].map((each) => ruled(this.rules, database, each, "window"));
    if (!own || own.fromFirstUse === true) return false;
    const limit = plannedLimit(this, database, key);
    if (limit !== undefined) return limit.followsPeriod;
    return lengthMsOf(own) > meantForMs / 2 || lengthMsOf(own) >= (usual ? lengthMsOf(usual) : Infinity);
  }

  timesOfRule(database: number, key: string): WindowTimes | undefined {
    if ((ruled(this.rules, database, key, "window") ?? null) === null) return undefined;
    let window: Window | null = null;
    for (const { list, sinceMs } of this.adopted)
      window = replaceWindow(window, ruled(list, database, key, "window") ?? null, sinceMs);
    return new WindowTimes(window as Window);
  }

  /** Returns the longest name of a customer that has the key and a period, or an empty text. */
  customerOf(database: number, key: string): string {
    const names = namesIn(this.periods, database).filter((name) => belongsTo(name, key));
    return names.sort((left, right) => right.length - left.length)[0] ?? "";
  }

  /** Returns the key's number of periods under KEEP, or undefined. */
  keepOf(database: number, key: string): number | undefined {
    if ((ruled(this.rules, database, key, "window") ?? null) === null) return undefined;
    return ruled(this.rules, database, key, "keep") ?? undefined;
  }

  booksOf(database: number, key: string): ModelBooks {
    return this.books.get(`${database}/${key}`) ?? { windows: [], booked: 0n, dropped: 0n, erased: 0n };
  }

  /** Adds to one of the sums in the books of a key. */
  enter(database: number, key: string, sum: "booked" | "dropped" | "erased", amount: Value | undefined): void {
    const books = this.booksOf(database, key);
    if (typeof amount === "bigint") this.books.set(`${database}/${key}`, { ...books, [sum]: books[sum] + amount });
  }

  setWindows(database: number, key: string, windows: readonly ModelWindow[]): void {
    this.books.set(`${database}/${key}`, { ...this.booksOf(database, key), windows });
  }

  /** Notes the jump of a restore, after which missing counters under ONLYUP prefixes start higher. */
  jump(amountOf: (key: string) => bigint): void {
    const before = new ModelState();
    before.take(this, () => false);
    for (const [name, period] of this.periods) before.periods.set(name, period);
    this.#lastJump = { amountOf, before };
  }

  /** Returns the value from which the key counts if it is missing: its floor, up to its maximum. */
  firstValue(database: number, key: string): bigint {
    if (ruled(this.rules, database, key, "onlyUp") !== true) return 0n;
    const name = database < 32 ? { database, key } : hashOf(database, key);
    const floor = this.#floorNow(name.database, name.key);
    const { maximum = floor } = this.boundsOf(database, key);
    return floor <= maximum ? floor : maximum > 0n ? maximum : 0n;
  }

  /** A floor doesn't count in a window that has begun after its jump. */
  #floorNow(database: number, key: string): bigint {
    const { value, atMs } = this.#floor(database, key);
    return value > 0n && (this.timesOf(database, key)?.at(this.logTimeMs).startMs ?? 0) <= atMs ? value : 0n;
  }

  #floor(database: number, key: string): { readonly value: bigint; readonly atMs: number } {
    if (this.#lastJump === undefined) return { value: 0n, atMs: 0 };
    const { amountOf, before } = this.#lastJump;
    const lists = [before.rules, ...this.adopted.slice(before.adopted.length).map(({ list }) => list)];
    const onlyUp = lists.map((list) => ruled(list, database, key, "onlyUp") === true);
    if (onlyUp.some((isOn, at) => !isOn && onlyUp[at - 1] === true)) return { value: 0n, atMs: 0 };
    const isUnderRule = before.rules.rules.some(
      (rule) => rule.onlyUp === true && rule.database === database && key.startsWith(textOf(rule.prefix)),
    );
    if (!isUnderRule || amountOf(key) === 0n) return before.#floor(database, key);
    return { value: before.#floorNow(database, key) + amountOf(key), atMs: before.logTimeMs };
  }

  /** Returns the value to which an addition adds. */
  valueOrFirst(database: number, key: string): Value {
    return this.get(database, key)?.value ?? this.firstValue(database, key);
  }

  /** Returns the bounds in force for a key, whether it exists or not. */
  boundsOf(database: number, key: string): Bounds {
    return boundsOf(this.rules, database, key, this.ownRule(database, key));
  }

  in(database: number): Counter[] {
    return [...this.counters.values()].filter((counter) => counter.database === database);
  }

  /**
   * Returns the error for a write of `next`, if any. No change may move a value outside its bounds, or further outside;
   * a value that is already outside may move towards them. A new counter is never outside. Held amounts count as if
   * they were already booked.
   */
  refusal(database: number, key: string, next: Value): ErrorCode | undefined {
    const counter = this.get(database, key);
    const bounds = this.boundsOf(database, key);
    const { minimum, maximum } = bounds;
    const { down, up } = heldOf(this, counter ?? { database, key });
    if (typeof next === "string" && (hasGrants(counter) || rateFor(this, database, key))) return "NOT_AN_INTEGER";
    if (ruled(this.rules, database, key, "onlyUp") === true) {
      if (typeof next === "string") return "NOT_AN_INTEGER";
      if (typeof counter?.value !== "string" && next < (counter?.value ?? this.firstValue(database, key)))
        return "ONLY_UP";
    }
    if (minimum === undefined && maximum === undefined && down === 0n && up === 0n) return undefined;
    if (typeof next === "string") return "NOT_AN_INTEGER";
    const before = counter?.value;
    if (before === undefined)
      return next + up > (maximum ?? int64Max) || next + down < (minimum ?? int64Min) ? "OUT_OF_BOUNDS" : undefined;
    if (typeof before === "string") return isOutside(next, bounds) ? "OUT_OF_BOUNDS" : undefined;
    if (next + up > (maximum ?? int64Max) && next > before) return "OUT_OF_BOUNDS";
    if (next + down < (minimum ?? int64Min) && next < before) return "OUT_OF_BOUNDS";
    return undefined;
  }

  /** Like `refusal`, for an addition. Without a bound in its direction, only the range of int64 limits it. */
  refusalOfAdd(database: number, key: string, next: bigint): ErrorCode | undefined {
    const counter = this.get(database, key);
    const { minimum, maximum } = this.boundsOf(database, key);
    const refused = this.refusal(database, key, next) ?? (fits(next) ? undefined : "OVERFLOW");
    if (refused !== "OUT_OF_BOUNDS") return refused;
    if (counter === undefined) return minimum === undefined && maximum === undefined ? "OVERFLOW" : refused;
    return (next > (counter.value as bigint) ? maximum : minimum) === undefined ? "OVERFLOW" : refused;
  }

  /** Returns the error for deleting or replacing the counter, if any. */
  refusalOfRemoval(counter: Counter | undefined): Expected | undefined {
    return counter === undefined ? undefined : this.refusalOfReplacement(counter.database, counter.key);
  }

  /** Returns the error for moving an entry of another key here, if any. */
  refusalOfReplacement(database: number, key: string): Expected | undefined {
    const count = openHoldsOn(this, this.get(database, key) ?? { database, key }).length;
    return count > 0 ? error("HELD", { type: "openHolds", key: bytesOf(key), count }) : undefined;
  }

  /** Makes the key a new counter, without a removal that clients could see. */
  replace(database: number, key: string): void {
    const old = this.get(database, key);
    if (old !== undefined) this.counters.set(`${database}/${key}`, { ...old, born: ++this.#born, grants: [] });
  }

  /**
   * Writes a value with the given expiry (undefined for none) and the current position as its version.
   */
  put(database: number, key: string, value: Value, expiresAtMs: number | undefined): void {
    const old = this.get(database, key);
    // A collection is removed, but its window stays.
    if (old?.type !== undefined && this.remove(database, key)) this.counters.set(`${database}/${key}`, old);
    this.change(database, key, { value, expiresAtMs });
  }

  change(database: number, key: string, given: Omit<Counter, "database" | "key" | "version" | "born">): void {
    // The expiry belongs to the rule: the end of the window in which the counter was created.
    const windowEndMs = this.windowEndMs(database, key);
    const present = this.get(database, key);
    // A change of the expiry alone passes the rest of the counter on.
    const isWrite = !("version" in given);
    const content =
      windowEndMs === undefined && (present === undefined || drainingRate(this, present) === undefined)
        ? given
        : { ...given, expiresAtMs: present === undefined ? windowEndMs : present.expiresAtMs };
    this.changed.add(`${database}/${key}`);
    const born = present?.born ?? ++this.#born;
    const warned = present?.warned ?? [];
    const [before, { value }] = [present?.value, content];
    const areIntegers = typeof before === "bigint" && typeof value === "bigint";
    const grants = spent(present?.grants ?? [], areIntegers && value < before ? before - value : 0n);
    const amountOf = (each: Value | undefined): bigint => (typeof each === "bigint" ? each : 0n);
    if (this.keepOf(database, key) !== undefined)
      this.enter(database, key, "booked", amountOf(value) - amountOf(before));
    const written = { database, key, ...content, version: this.position, born, warned, grants };
    const counter = isWrite ? afterWrite(this, present, written) : written;
    this.counters.set(`${database}/${key}`, counter);
    if (database >= 32) this.#changeHash(hashOf(database, key));
    // A counter whose expiry has passed already is removed at once.
    if (counter.expiresAtMs !== undefined && counter.expiresAtMs <= this.logTimeMs) this.remove(database, key);
  }

  /** The fields of a hash. */
  fieldsOf(database: number, key: string): Counter[] {
    return this.in(32 + database).filter((field) => hashOf(field.database, field.key).key === key);
  }

  /** Updates a hash after one of its fields was changed, created or removed. */
  #changeHash({ database, key }: { readonly database: number; readonly key: string }): void {
    const present = this.get(database, key);
    if (this.fieldsOf(database, key).length === 0) return void this.remove(database, key);
    const expiresAtMs = present === undefined ? this.windowEndMs(database, key) : present.expiresAtMs;
    const own = { type: "hash" } as const;
    const born = present?.born ?? ++this.#born;
    const hash = { database, key, value: "", expiresAtMs, version: this.position, born, ...own };
    this.counters.set(`${database}/${key}`, hash);
    this.changed.add(`${database}/${key}`);
  }

  remove(database: number, key: string): boolean {
    for (const field of this.get(database, key)?.type === "hash" ? this.fieldsOf(database, key) : []) {
      this.counters.delete(`${field.database}/${field.key}`);
      this.changed.add(`${field.database}/${field.key}`);
    }
    const existed = this.counters.delete(`${database}/${key}`);
    if (database >= 32) {
      if (existed) this.#changeHash(hashOf(database, key));
    } else if (existed) this.removals.set(removalBucket({ database, key: bytesOf(key) }), this.position);
    if (existed) this.changed.add(`${database}/${key}`);
    return existed;
  }

  removeAll(database: number | null): void {
    for (const name of this.keyRules.keys())
      if (database === null || name.startsWith(`${database}/`)) this.keyRules.delete(name);
    for (const map of [this.books, this.periods, this.plans])
      for (const name of map.keys()) if (database === null || name.startsWith(`${database}/`)) map.delete(name);
    for (const counter of [...this.counters.values()]) {
      if (database === null || counter.database === database) this.remove(counter.database, counter.key);
    }
    // A pass without a hold is a receipt, unless it has expired.
    for (const [name, pass] of this.passes)
      if ((database ?? pass.database) === pass.database && !this.holds.has(name) && pass.state !== "expired")
        this.passes.delete(name);
    for (const name of this.receipts.keys())
      if (database === null || name.startsWith(`[${database},`)) this.receipts.delete(name);
    for (const [name, hold] of this.holds) {
      if (database !== null && hold.database !== database) continue;
      this.holds.set(name, {
        ...hold,
        amounts: hold.amounts.map((amount) => ({
          ...amount,
          portions: amount.portions.map((each) => ({ ...each, born: each.born ?? -1 })),
        })),
      });
    }
  }

  version(database: number, key: string): string {
    return (
      this.get(database, key)?.version ?? this.removals.get(removalBucket({ database, key: bytesOf(key) })) ?? "0-0"
    );
  }

  /** Moves the slots that `leaves` accepts from another shard to this one. State that belongs to no slot is copied. */
  take(from: ModelState, leaves: (slot: number) => boolean): void {
    for (const [hash, source] of from.scripts) this.scripts.set(hash, source);
    const { rules, adopted, earlierRetention, areWindowsSettled, logTimeMs, clockMs, keyLagMs, position } = from;
    Object.assign(this, {
      rules,
      adopted,
      earlierRetention,
      areWindowsSettled,
      logTimeMs,
      clockMs,
      keyLagMs,
      position,
    });
    this.#born = from.#born;
    this.#lastJump = from.#lastJump;
    for (const [bucket, version] of from.removals) this.removals.set(bucket, version);
    for (const [name, hold] of [...from.holds]) {
      const entries = isIn(hold, leaves) || isIn(hold, (slot) => !leaves(slot)) ? [hold] : partsOf(hold);
      from.holds.delete(name);
      for (const entry of entries)
        (leaves(slotOf(entry.id)) ? this : from).holds.set(`${hold.database}/${entry.id}`, entry);
    }
    for (const [name, receipt] of from.receipts) {
      if (!leaves(slotOf(receipt.key))) continue;
      this.receipts.set(name, receipt);
      from.receipts.delete(name);
    }
    for (const [slot, token] of from.tokens) this.tokens.set(slot, token);
    const move = <Item>(source: Map<string, Item>, target: Map<string, Item>): void => {
      for (const [name, item] of source) {
        if (!leaves(slotOf(name.slice(name.indexOf("/") + 1)))) continue;
        target.set(name, item);
        source.delete(name);
      }
    };
    move(from.locks, this.locks);
    move(from.keyRules, this.keyRules);
    move(from.books, this.books);
    move(from.periods, this.periods);
    for (const [name, counter] of from.counters) {
      if (!leaves(slotOf(counter.key))) continue;
      this.counters.set(name, counter);
      from.counters.delete(name);
    }
  }
}
