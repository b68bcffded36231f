/** The state of the model: plain maps, BigInt, copies. Written for the reader, not for speed. */
import type { WarningLevel } from "@quipu/tables/rules/warning-level";
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import { type ErrorCode, int64Max, int64Min } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { removalBucket } from "@quipu/tables/counters/removals";
import type { RuleList } from "@quipu/tables/rules/rule";
import { replaceWindow, type Window, WindowTimes } from "@quipu/tables/rules/window";
import { heldOf, isIn, type ModelHold, openHoldsOn, partsOf } from "./model-held.ts";
import { type Bounds, boundsOf, isOutside, ruled } from "./model-rules.ts";
import { error, type Expected, type Value } from "./replies.ts";
import { bytesOf, hashOf, textOf } from "./text.ts";

export interface Counter {
  readonly database: number;
  readonly key: string;
  readonly value: Value;
  readonly expiresAtMs: number | undefined;
  /** `lsn-index` of the last change. */
  readonly version: string;
  /** A number that is unique to each counter ever created, even under the same key. */
  readonly born: number;
  /** Set for a collection. The fields of a hash are counters in database 32 and above. */
  readonly type?: "hash" | "set" | "zset" | undefined;
  /** The scores of a sorted set. Those of a set are 0. */
  readonly members?: ReadonlyMap<string, number> | undefined;
  /** True if its key has got another FROM since it got this expiry. */
  readonly keepsWindow?: boolean;
  /** The properties of its rule that have warned, and will not do so again yet. */
  readonly warned?: readonly string[];
  readonly grants?: readonly ModelGrant[];
}

export interface ModelGrant {
  readonly id: string;
  readonly amount: bigint;
  readonly left: bigint;
  readonly endsAtMs: number;
  /** The serial number of its end, once that has come. */
  readonly endedAt: number | undefined;
}

/** Takes `amount` from the first grants. A hold with this serial number takes up to `held` of those that ended after it. */
export function spent(
  grants: readonly ModelGrant[],
  amount: bigint,
  hold: { readonly serial: number; readonly held: bigint } = { serial: Infinity, held: 0n },
): readonly ModelGrant[] {
  let [rest, held] = [amount, hold.held];
  return grants.flatMap((grant) => {
    const most = grant.endedAt === undefined ? rest : grant.endedAt > hold.serial ? held : 0n;
    const taken = [most, rest, grant.left].reduce((least, each) => (each < least ? each : least));
    [rest, held] = [rest - taken, held - taken];
    return taken === grant.left ? [] : [{ ...grant, left: grant.left - taken }];
  });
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
  readonly endsAtMs: number;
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
  /** The ids of grants. */
  readonly receipts: Map<string, { readonly key: string; readonly amount: bigint; readonly untilMs: number }> =
    new Map();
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
    this.counters.set(`${database}/${key}`, { ...counter, grants: grants.filter(({ left }) => left > 0n) });
  }

  keyRule(database: number, key: string): KeyRule {
    return this.keyRules.get(`${database}/${key}`) ?? {};
  }

  /** Returns the keys of a database that have rules of their own. */
  keysWithRules(database: number): string[] {
    const start = `${database}/`;
    return [...this.keyRules.keys()].filter((name) => name.startsWith(start)).map((name) => name.slice(start.length));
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
    const { fromDay } = this.keyRule(database, key);
    const dayMs = 86_400_000;
    const moved = (window: Window): Window => {
      const { previous } = window;
      const offsetMs = window.unit === "ms" ? (window.offsets[0]?.offsetMs ?? 0) : 0;
      const timeOfDayMs = (((window.anchorMs + offsetMs) % dayMs) + dayMs) % dayMs;
      const anchorMs = fromDay === undefined ? window.anchorMs : fromDay * dayMs + timeOfDayMs - offsetMs;
      return { ...window, anchorMs, ...(previous && { previous: { ...previous, window: moved(previous.window) } }) };
    };
    if ((ruled(this.rules, database, key, "window") ?? null) === null) return undefined;
    let window: Window | null = null;
    for (const { list, sinceMs } of this.adopted)
      window = replaceWindow(window, ruled(list, database, key, "window") ?? null, sinceMs);
    return new WindowTimes(moved(window as Window)).at(atMs).endMs;
  }

  /** Returns the bounds in force for a key, whether it exists or not. */
  boundsOf(database: number, key: string): Bounds {
    return boundsOf(this.rules, database, key, this.keyRule(database, key));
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
    if (typeof next === "string" && (counter?.grants ?? []).length > 0) return "NOT_AN_INTEGER";
    if (ruled(this.rules, database, key, "onlyUp") === true) {
      if (typeof next === "string") return "NOT_AN_INTEGER";
      if (typeof counter?.value !== "string" && next < (counter?.value ?? 0n)) return "ONLY_UP";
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
    if (old !== undefined) this.counters.set(`${database}/${key}`, { ...old, born: ++this.#born });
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
    const content =
      windowEndMs === undefined
        ? given
        : { ...given, expiresAtMs: present === undefined ? windowEndMs : present.expiresAtMs };
    this.changed.add(`${database}/${key}`);
    const born = present?.born ?? ++this.#born;
    const warned = present?.warned ?? [];
    const [before, { value }] = [present?.value, content];
    const areIntegers = typeof before === "bigint" && typeof value === "bigint";
    const grants = areIntegers ? spent(present?.grants ?? [], value < before ? before - value : 0n) : [];
    const keepsWindow = present?.keepsWindow === true && present.expiresAtMs === content.expiresAtMs;
    this.counters.set(`${database}/${key}`, {
      database,
      key,
      ...content,
      version: this.position,
      born,
      warned,
      grants,
      keepsWindow,
    });
    if (database >= 32) this.#changeHash(hashOf(database, key));
    // A counter whose expiry has passed already is removed at once.
    if (content.expiresAtMs !== undefined && content.expiresAtMs <= this.logTimeMs) this.remove(database, key);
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
    const own = { keepsWindow: present?.keepsWindow === true, type: "hash" } as const;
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
    for (const counter of [...this.counters.values()]) {
      if (database === null || counter.database === database) this.remove(counter.database, counter.key);
    }
    for (const name of this.receipts.keys())
      if (database === null || name.startsWith(`[${database},`)) this.receipts.delete(name);
    for (const [name, hold] of this.holds) {
      if (database !== null && hold.database !== database) continue;
      this.holds.set(name, {
        ...hold,
        amounts: hold.amounts.map((amount) => ({ ...amount, born: amount.born ?? -1 })),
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
    for (const [name, seats] of from.locks) {
      if (!leaves(slotOf(name.slice(name.indexOf("/") + 1)))) continue;
      this.locks.set(name, seats);
      from.locks.delete(name);
    }
    for (const [name, rule] of from.keyRules) {
      if (!leaves(slotOf(name.slice(name.indexOf("/") + 1)))) continue;
      this.keyRules.set(name, rule);
      from.keyRules.delete(name);
    }
    for (const [name, counter] of from.counters) {
      if (!leaves(slotOf(counter.key))) continue;
      this.counters.set(name, counter);
      from.counters.delete(name);
    }
  }
}
