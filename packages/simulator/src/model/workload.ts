/**
 * Generates the requests of the counter workload. Keys come in families, each with rules that make it checkable from
 * outside: `t` tallies (only ever incremented by one), `b` bounded (0..maximum, never deleted), and `m` and `c` for any
 * operation (hot and cold). Database 1 is sometimes flushed.
 */
import type { Random } from "@quipu/core";
import {
  type Command,
  type ExpiryChange,
  fieldName,
  type KeyName,
  type Operation,
  type Position,
  type ReadOperation,
  type Watch,
  version2Level,
  type WriteOperation,
} from "@quipu/state";
import { bytesOf, textOf } from "../text.ts";
import { RuleWorkload } from "./rule-workload.ts";

export const boundedMaximum = 20;
const boundedKeys = 2;
const tallyKeys = 3;
const hotKeys = 3;
const holdsRemembered = 4;
const hashKeys = 2;
const fieldsOfHash = 4;

const noConditions = { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false };

export interface WorkloadShape {
  readonly coldKeys: number;
  /** Share of hot keys in percent. */
  readonly hotPercent: number;
  /** Database 1 is flushed now and then; rare, because it touches every slot. */
  readonly flushes: boolean;
  /** Clients also change the rules, and write under quotas. */
  readonly changesRules: boolean;
  readonly upgrades: boolean;
  /** Clients also count in hashes. */
  readonly usesHashes: boolean;
}

/** What clients know of the committed records. */
interface KnownLog {
  readonly featureLevel: number;
  /** Returns the version of a key in database 0, as a client may have just read it. */
  versionOf(key: string): Position;
}

/** All keys that {@link Workload} mixes: hot and cold. */
function mixedKeys({ coldKeys }: WorkloadShape): readonly string[] {
  const named = (family: string, count: number): string[] => Array.from({ length: count }, (_, i) => `${family}${i}`);
  return [...named("m", hotKeys), ...named("c", coldKeys)];
}

export class Workload {
  readonly #random: Random;
  readonly #swarm: WorkloadShape;
  readonly #log: KnownLog;
  /** Undefined if the run has no rules. */
  readonly rules: RuleWorkload | undefined;
  /** Bounded keys whose bounds some client knows to be set. */
  readonly bounded: Set<string> = new Set();
  /** Ids of the last holds, some of them open. */
  readonly #holds: string[] = [];
  #holdCount = 0;

  constructor(random: Random, swarm: WorkloadShape, log: KnownLog) {
    this.#log = log;
    this.#random = random;
    this.#swarm = swarm;
    const hasRates = (): boolean => !swarm.upgrades || log.featureLevel >= version2Level;
    this.rules = swarm.changesRules ? new RuleWorkload(random, mixedKeys(swarm), hasRates) : undefined;
  }

  /** Returns the commands that set the bounds. Clients repeat them until they are acknowledged. */
  static boundCommands(): readonly { readonly key: string; readonly operation: WriteOperation }[] {
    return Array.from({ length: boundedKeys }, (_, i) => ({
      key: `b${i}`,
      operation: {
        type: "setKeyRule",
        database: 0,
        key: bytesOf(`b${i}`),
        change: { minimum: 0, maximum: boundedMaximum },
      },
    }));
  }

  /** True once all bounds are known to be set. */
  get isBounded(): boolean {
    return this.bounded.size === boundedKeys;
  }

  tallyKey(): string {
    return `t${this.#random.below(tallyKeys)}`;
  }

  /** One write on one key or several, never a tally. */
  write(): WriteOperation {
    const random = this.#random;
    if (this.#swarm.usesHashes && random.chance(1, 2)) return this.#onHash();
    if (this.isBounded && random.chance(25, 100)) return this.#onBounded();
    const database = random.chance(10, 100) ? 1 : 0;
    const key = bytesOf(this.#mixedKey());
    switch (random.below(16)) {
      case 0:
      case 1:
      case 2:
      case 3:
      case 4:
      case 5:
        return { type: "add", database, key, delta: this.#delta() };
      case 6:
      case 7:
        return this.#set(database, key);
      case 8:
        return { type: "delete", database, keys: [key, bytesOf(this.#mixedKey())] };
      case 9:
        return random.chance(1, 2)
          ? { type: "getAndDelete", database, key }
          : { type: "getAndExpire", database, key, expiry: this.#expiry() };
      case 10:
        return { type: "expire", database, key, expiry: { type: "in", ms: this.#ttlMs() }, conditions: noConditions };
      case 11:
        return { type: "persist", database, key };
      case 12:
        return random.chance(1, 2)
          ? { type: "deleteKeyRule", database, key }
          : { type: "setKeyRule", database, key, change: { minimum: -50, maximum: 50 } };
      case 13:
        return this.#compareAndSet(database, key);
      case 14:
        return this.#setMany(database);
      default:
        return database === 1 && this.#swarm.flushes ? { type: "flush", database: 1 } : this.#onHold();
    }
  }

  /** Returns a new hold, or the end or extension of an earlier one, which may have expired or ended already. */
  #onHold(): WriteOperation {
    const random = this.#random;
    const database = 0;
    const known = this.#holds[random.below(2 * holdsRemembered)];
    if (known === undefined) {
      const id = `h${this.#holdCount++}`;
      this.#holds.push(id);
      if (this.#holds.length > holdsRemembered) this.#holds.shift();
      const counters = new Set([this.#heldKey(), this.#heldKey()]);
      const amounts = [...counters].map((name) => ({ key: bytesOf(name), delta: random.chance(1, 5) ? 2 : -3 }));
      // The properties are in the order in which a record is decoded, because commands are compared as text.
      const how = { lifetimeMs: this.#ttlMs(), owner: null, upTo: random.chance(1, 4) };
      return { type: "hold", database, key: bytesOf(id), ...how, amounts, spread: null };
    }
    const key = bytesOf(known);
    const alone = { counters: [], indexes: [], parts: 0 };
    switch (random.below(5)) {
      case 0:
        return { type: "release", database, key, parts: 0 };
      case 1:
        return { type: "extend", database, key, lifetimeMs: this.#ttlMs() };
      case 2:
        return { type: "settle", database, key, amounts: [{ key: bytesOf(this.#heldKey()), delta: -2 }], ...alone };
      default:
        return { type: "settle", database, key, amounts: null, ...alone };
    }
  }

  #heldKey(): string {
    const isBounded = this.isBounded && this.#random.chance(1, 2);
    return isBounded ? `b${this.#random.below(boundedKeys)}` : this.#mixedKey();
  }

  #hashKey(): Uint8Array {
    return bytesOf(`x${this.#random.below(hashKeys)}`);
  }

  #field(key: Uint8Array): KeyName {
    return fieldName(0, key, bytesOf(`f${this.#random.below(fieldsOfHash)}`));
  }

  /**
   * Returns a write to a hash, mostly an addition. Sometimes the hash is deleted, as a whole or with its last field.
   */
  #onHash(): WriteOperation {
    const random = this.#random;
    const key = this.#hashKey();
    const field = this.#field(key);
    switch (random.below(10)) {
      case 0:
        return { type: "delete", database: 0, keys: [key] };
      case 1:
        return {
          ...{ type: "expire", database: 0, key, expiry: { type: "in", ms: this.#ttlMs() } },
          conditions: noConditions,
        };
      case 2:
        return { type: "delete", database: field.database, keys: [field.key, this.#field(key).key] };
      case 3: {
        const pairs = [field, this.#field(key)].map((name) => ({
          key: name.key,
          value: bytesOf(`${random.below(40)}`),
        }));
        return { type: "setFields", database: field.database, pairs };
      }
      default:
        return { type: "add", ...field, delta: this.#delta() };
    }
  }

  /** An add that is sent many times in a row, mostly against bounds. */
  burst(): WriteOperation {
    const random = this.#random;
    const onBounded = this.isBounded && random.chance(70, 100);
    const key = onBounded ? `b${random.below(boundedKeys)}` : this.#mixedKey();
    const delta = ([1, 2, 7, -1, -3, 4_000_000_000_000_000_000n] as const)[random.below(onBounded ? 5 : 6)] ?? 1;
    return { type: "add", database: 0, key: bytesOf(key), delta };
  }

  /** Several operations in one command: all or nothing. */
  transaction(): Command {
    const operations: Operation[] = Array.from({ length: 1 + this.#random.below(4) }, () =>
      this.#random.chance(30, 100) ? this.readInside() : this.write(),
    );
    const watches = this.#random.chance(1, 3) ? [this.#watch()] : [];
    return { type: "transaction", watches, conditions: [], atomicity: "each", operations };
  }

  read(): ReadOperation {
    const random = this.#random;
    if (this.#swarm.usesHashes && random.chance(1, 3)) return { type: "get", ...this.#field(this.#hashKey()) };
    const key = random.chance(1, 3)
      ? this.tallyKey()
      : random.chance(1, 3)
        ? `b${random.below(boundedKeys)}`
        : this.#mixedKey();
    return { type: "get", database: 0, key: bytesOf(key) };
  }

  /** A read that is logged with the command around it. */
  readInside(): ReadOperation {
    const read = this.read();
    if (read.type !== "get") return read;
    const { database, key } = read;
    switch (this.#random.below(6)) {
      case 0:
        return { type: "versionOf", database, key };
      case 1:
        return { type: "getMany", database, keys: [key, bytesOf(this.#mixedKey())] };
      case 2:
        return { type: "exists", database, keys: [key, key, bytesOf(this.#mixedKey())] };
      case 3:
        return this.#random.chance(1, 2) ? { type: "typeOf", database, key } : { type: "info", database, key };
      default:
        return read;
    }
  }

  /** Returns a watch on a key, which may change before the transaction is applied. */
  #watch(): Watch {
    const key = this.#mixedKey();
    return { database: 0, key: bytesOf(key), version: this.#log.versionOf(key) };
  }

  #mixedKey(): string {
    const random = this.#random;
    return random.chance(this.#swarm.hotPercent, 100)
      ? `m${random.below(hotKeys)}`
      : `c${random.below(this.#swarm.coldKeys)}`;
  }

  #delta(): number | bigint {
    const random = this.#random;
    switch (random.below(8)) {
      case 0:
        return -1;
      case 1:
        return 1 + random.below(1000);
      case 2:
        return random.chance(1, 4) ? 9_223_372_036_854_775_000n : -7;
      default:
        return 1;
    }
  }

  #ttlMs(): number {
    return [1, 5, 50, 500, 5_000][this.#random.below(5)] as number;
  }

  #set(database: number, key: Uint8Array): WriteOperation {
    const random = this.#random;
    const value = random.chance(1, 5) ? `text ${random.below(10)}` : `${random.below(200) - 100}`;
    return {
      type: "set",
      database,
      key,
      value: bytesOf(value),
      condition: (["always", "always", "ifAbsent", "ifPresent"] as const)[random.below(4)] ?? "always",
      returnPrevious: random.chance(1, 4),
      expiry: this.#expiry(),
    };
  }

  #expiry(): ExpiryChange {
    switch (this.#random.below(3)) {
      case 0:
        return { type: "clear" };
      case 1:
        return { type: "keep" };
      default:
        return { type: "in", ms: this.#ttlMs() };
    }
  }

  #setMany(database: number): WriteOperation {
    const random = this.#random;
    const keys = [...new Set([this.#mixedKey(), this.#mixedKey(), this.#mixedKey()])];
    const pairs = keys.map((key) => ({ key: bytesOf(key), value: bytesOf(`${random.below(40)}`) }));
    return { type: "setMany", database, pairs, ifNoneExists: random.chance(1, 3) };
  }

  #compareAndSet(database: number, key: Uint8Array): WriteOperation {
    const random = this.#random;
    return {
      type: "compareAndSet",
      database,
      key,
      expected: random.chance(1, 3)
        ? { type: "absent" }
        : random.chance(1, 2)
          ? { type: "value", value: random.below(4) }
          : { type: "version", version: this.#log.versionOf(textOf(key)) },
      value: random.below(4),
    };
  }

  #onBounded(): WriteOperation {
    const random = this.#random;
    const key = bytesOf(`b${random.below(boundedKeys)}`);
    switch (random.below(6)) {
      case 0:
        return {
          type: "set",
          database: 0,
          key,
          value: bytesOf(`${random.below(30) - 5}`),
          condition: "always",
          returnPrevious: false,
          expiry: { type: "clear" },
        };
      case 1:
        return { type: "add", database: 0, key, delta: -1 - random.below(3) };
      default:
        return { type: "add", database: 0, key, delta: random.chance(1, 4) ? 3 : 1 };
    }
  }
}
