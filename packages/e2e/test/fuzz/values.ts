/**
 * Values for the arguments of commands, by the names that they have in the command table: mostly usual ones, sometimes
 * odd ones.
 */
import { int64Max, int64Min, type Random } from "@quipu/core";
import { defaultLimits, type MachineLimits } from "@quipu/state";
import type { CommandArgument } from "@quipu/state/redis";
import { planCustomers, planFile, planPrefix } from "./plan-file.ts";
import { sha1Of, tokenOf, type Words } from "./request.ts";

/** The clocks of the nodes begin here, unless Redis takes part: 2031-03-10, shortly before midnight. */
export const startMs = Date.UTC(2031, 2, 10, 23, 58);
/** The id of a session that ends six days later. */
export const session = `${(startMs + 6 * 86_400_000).toString(16).padStart(12, "0")}-${"0".repeat(32)}`;
export const adminSecret = "a-secret-of-the-admin";
/** The rights of the user `shop`. */
export const shopRights = { read: ["b", "g"], write: ["a", "h", "{t}", "job", "cart"], isAdmin: false };

/** Keys with the tag `{t}` share a slot. The others are spread over the slots. */
const counterKeys = ["a", "b", "c", "{t}a", "{t}b"];
const hashKeys = ["h", "g", "{t}h"];
const sortedSetKeys = ["z", "az", "{t}z"];
const setKeys = ["s", "as", "{t}s"];
/** A few of these fill a page, so that a set with all of them is a tree of three levels. */
export const longMembers: Words = Array.from({ length: 9 }, (_, at) => `${at}`.padEnd(1_100, "m"));
const lockNames = ["job", "{t}job", "a"];
/** The user `shop` may change all keys of the second one only. */
const customers = ["{t}", "a{t}"];
const holdIds = ["cart1", "cart2", "{t}cart", "a"];

const words = (text: string): Words => text.split(" ");

const oddNumbers = [
  ...words("0 -1 -0 +1 01 1.5 1e3 0x10 x inf nan 255 65536 2147483648 4294967296 9007199254740993 4503599627370497"),
  ...words("9223372036854775807 9223372036854775806 -9223372036854775808 9223372036854775808 -9223372036854775807"),
  ...["", " 1"],
];
const oddTexts = ["", " ", "x\r\ny", "\0", "\xff\xfe", "{}", "{t", "*", "NONE", "~"];
const amounts = words("1 1 2 3 5 10 -1 -1 -2 -5 0");
const values = [...amounts, ...words("7 100 x abc 1.5")];

/** `redis`: see `Scenario.isForRedis`. `tight`: tiny limits, numbers near the ends of 64 bits, and very few names. */
export type Mode = "usual" | "redis" | "large" | "tight";

/** The usual values, by the name of the argument. Arguments with other names get values by their type. */
const usual: Readonly<Record<string, Words>> = {
  value: values,
  expected: [...amounts, "~", "~"],
  increment: amounts,
  decrement: amounts,
  integer: amounts,
  id: words("p1 p2 p3"),
  amount: words("3 3 10"),
  time: [`${startMs + 3_000}`, "2031-03-11", "2031-03-11T02:00:00+01:00", "2031-04-01"],
  field: words("f f e x"),
  member: [...words("a a b b c 1 2 10 -3"), ...longMembers],
  score: words("0 1 1 2 2 3 -1 0.1 2.5 1e20 inf -inf 1767225600000123"),
  min: words("-inf -inf 0 1 (1 (0 2 2.5"),
  max: words("+inf (inf 1 2 (2 (3 0.1"),
  start: words("0 0 0 0 1 2 -2 -1 -100 (1 - [a"),
  stop: words("-1 -1 -1 0 1 2 -2 100 +inf + (c"),
  end: words("-1 0 1 5 -2 -100"),
  offset: words("0 0 1 2"),
  decimal: words("0.5 1 -1.25 2 10.5 0"),
  lowerbound: words("0 -5"),
  upperbound: words("3 100"),
  minimum: words("0 0 -5 1 NONE RULE"),
  maximum: words("3 10 100 NONE RULE"),
  day: words("2027-01-17 2027-01-31 RULE"),
  cursor: ["0"],
  index: words("0 0 0 1"),
  protover: words("2 3"),
  pattern: words("* * a* ? {t}* [a-c] *a*b \\a [^a]"),
  prefix: ["a", "h", "{t}", "b", ""],
  type: words("string hash set zset"),
  owner: words("ann bob"),
  window: words("minute day 10s NONE"),
  zone: words("UTC Europe/Berlin"),
  date: ["2031-01-17"],
  periods: words("1 2 12 NONE"),
  duration: words("10m 2h 7d"),
  limit: words("2 5 50% NONE"),
  username: words("admin default"),
  session: [session],
  password: [adminSecret],
  name: words("get q.once"),
  section: words("server keyspace everything"),
  channel: ["a", "a", "b", "b", "{t}a", "news", "news", "__keyspace@0__:a", "__keyevent@0__:expired"],
  position: ["0-0", "1-0"],
  address: ["127.0.0.1:1"],
  timeout: words("0 1"),
  "node-id": ["0".repeat(40)],
  json: [planFile(20, false), planFile(30, true)],
  plan: words("small large large"),
  meter: words("tokens tokens requests"),
  attribute: ["key"],
  month: ["2031-03"],
  "lowest-open": ["1"],
  seconds: words("1 2 10 100 100000"),
  milliseconds: words("1 500 3000 60000 60000 80000000"),
  "unix-time-seconds": [-10, 3, 100, 100_000].map((seconds) => `${startMs / 1_000 + seconds}`),
  "unix-time-milliseconds": [-10_000, 0, 3_000, 100_000, 10_000_000].map((ms) => `${startMs + ms}`),
};

/** The names of a tight scenario. Each may be a key, a channel, a hold and a lock. Of four shards, they are on three. */
const pooledNames = ["a", "b", "c", "{t}a", "{t}b"];
const amountNames = words("value expected increment decrement integer lowerbound upperbound minimum maximum");
const roomLimits = {
  keysMax: [2, 4, 8],
  storedBytesMax: [8, 60, 200],
  holdsMax: [1, 3],
  lockContendersMax: [1, 2],
  sessionRepliesMax: [2],
  waitingCommandsMax: [1],
} as const;

/** True if a limit is set that each shard has for itself, so that several shards take more than one. */
export const hasLittleRoom = (limits: Partial<MachineLimits> = {}): boolean =>
  Object.keys(roomLimits).some((name) => name in limits);

/** The values of one scenario. It uses few of the keys, so that its commands meet. */
export class Values {
  /** Sources of the scripts so far. */
  readonly scripts: string[] = ["return 1"];
  readonly #random: Random;
  readonly #isForRedis: boolean;
  readonly isTight: boolean;
  readonly #holds: Words;
  /** About the time that the clocks of the nodes show at the present step. */
  nowMs: number = startMs;
  readonly counters: string[];
  readonly hashes: string[];
  readonly sortedSets: Words;
  readonly sets: Words;
  readonly locks: Words;
  /** One in this many values is odd. */
  readonly #oddEvery: number;
  readonly #hasLongWords: boolean;
  #lastNumber = 1;

  constructor(random: Random, mode: Mode) {
    this.#random = random;
    this.#isForRedis = mode === "redis";
    this.isTight = mode === "tight";
    if (this.isTight) {
      const names = [...new Set([0, 1, 2].map(() => this.pick(pooledNames)))];
      this.counters = this.hashes = this.sortedSets = this.sets = this.locks = this.#holds = names;
      this.#oddEvery = 100;
      this.#hasLongWords = false;
      return;
    }
    this.#holds = holdIds;
    this.counters = [this.pick(counterKeys), ...counterKeys.filter(() => random.chance(1, 2))];
    this.hashes = [this.pick(hashKeys), ...hashKeys.filter(() => random.chance(1, 3))];
    this.sortedSets = [this.pick(sortedSetKeys), this.pick(sortedSetKeys)];
    this.sets = [this.pick(setKeys)];
    this.locks = [this.pick(lockNames), this.pick(lockNames)];
    this.#oddEvery = this.pick([6, 20, 100]);
    this.#hasLongWords = random.chance(1, 8);
    if (this.#hasLongWords) this.pick([this.counters, this.hashes]).push(this.#long(defaultLimits.keyBytesMax));
    if (random.chance(1, 6)) this.pick([this.counters, this.hashes]).push(this.pick(oddTexts));
  }

  get keys(): Words {
    return [...new Set([...this.counters, ...this.hashes, ...this.sortedSets, ...this.sets])];
  }

  /** The keys that usually have the type for this group of commands. */
  keysOf(group: string): Words {
    return { hash: this.hashes, "sorted-set": this.sortedSets, set: this.sets }[group] ?? this.counters;
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item;
  }

  /** A small amount, or one that is a few short of an end of the 64 bits. */
  amount(): string {
    if (this.#random.chance(1, 2)) return this.pick(amounts);
    const short = BigInt(this.pick([0, 0, 1, 2, 5, 10]));
    return `${this.pick([int64Max - short, int64Max - short, int64Min + short])}`;
  }

  /** A Unix time in ms that the next pauses reach. */
  soon(): string {
    return `${this.nowMs + this.pick([15_000, 50_000])}`;
  }

  /** Limits with which backlogs and refusals are common. */
  tinyLimits(): Partial<MachineLimits> {
    const some = (limits: Readonly<Record<string, readonly number[]>>): Partial<MachineLimits> =>
      Object.fromEntries(
        Object.entries(limits).flatMap(([name, all]) => (this.#random.chance(1, 3) ? [[name, this.pick(all)]] : [])),
      );
    return {
      expiriesPerRecordMax: 1,
      ...some({ flushedAtOnceMax: [0], membersMax: [2], hashFieldsReadMax: [1], lockWaitersMax: [1] }),
      ...(this.#random.chance(1, 3) ? some(roomLimits) : {}),
    };
  }

  /** A word whose length is near a limit, on either side. */
  #long(bytesMax: number): string {
    return "a".repeat(bytesMax + 1 - this.pick([0, 1, 1, 2, this.#random.below(12)]));
  }

  /** `command`: the name of its row. `before`: the words of the command so far. */
  draw(argument: CommandArgument, command: { name: string; group: string }, before: Words): string {
    const { name, type } = argument;
    const isOdd = this.#random.chance(1, this.#oddEvery);
    if (type === "key" || name === "counter") return this.#key(command, before, isOdd);
    if (name === "token") return isOdd ? this.pick(words("0 -1 x 1 888888")) : tokenOf(this.#lockBefore(before));
    if (this.#isForRedis && name.endsWith("seconds")) return this.#timeForRedis(name, isOdd);
    // Redis would write a reply of any length.
    if (this.#isForRedis && command.name === "hrandfield") return this.pick(words("0 1 2 10 -1 -5 x"));
    if (isOdd) return this.#odd(argument);
    if (name === "prefix" && /^q\.(plans|usage)/.test(command.name)) return planPrefix;
    if (name === "name" && /^q\.(plans|usage)/.test(command.name))
      return this.pick(before.at(-1) === "LIMIT" ? words("monthly trial") : words("t b"));
    if (this.isTight && ["channel", "prefix"].includes(name)) return this.pick(this.counters);
    if (this.isTight && name === "time") return this.soon();
    if (this.isTight && amountNames.includes(name) && this.#random.chance(2, 3)) return this.amount();
    if (command.name === "config|set") return name === "name" ? "slowlog-max-len" : "10";
    if (name === "script") return this.pick(this.scripts);
    if (name === "sha1") return sha1Of(this.pick(this.scripts));
    // With the same number for another batch, one shard and several go separate ways.
    if (name === "number" && !this.#random.chance(1, 8)) return `${(this.#lastNumber += 1)}`;
    if (name === "number" || name === "idempotency-key") {
      // Now and then an earlier one, for another request.
      return `${this.#random.chance(1, 8) ? this.#lastNumber : (this.#lastNumber += 1)}`;
    }
    return this.pick(usual[name] ?? (type === "integer" ? words("1 2 3 10") : values));
  }

  #key({ name, group }: { name: string; group: string }, before: Words, isOdd: boolean): string {
    const isFirst = before.length === 1;
    if (isOdd && this.#hasLongWords && this.#random.chance(1, 3)) return this.#long(this.pick([255, 65_535]));
    if (isFirst && /^q\.(lock|renew|unlock|fence|await)$/.test(name)) return this.pick(this.locks);
    if (isFirst && /^q\.(hold|settle|grow|release|extend)$/.test(name)) return this.pick(this.#holds);
    if (isFirst && /^q\.(period|newperiod|customer|erase)$/.test(name) && !isOdd) return this.pick(customers);
    if (isFirst && /^q\.(admit|report|plan|limits)$/.test(name) && !isOdd) return this.pick(planCustomers);
    if (group === "generic" || this.#random.chance(1, 10)) return this.pick(this.keys);
    return this.pick(this.keysOf(group));
  }

  #lockBefore(before: Words): string {
    return before.findLast((word) => this.locks.includes(word)) ?? "";
  }

  #odd({ name, type }: CommandArgument): string {
    if (this.#hasLongWords && type !== "integer" && this.#random.chance(1, 3)) {
      const isValue = name === "value" && this.#random.chance(1, 4);
      return this.#long(isValue ? defaultLimits.valueBytesMax : this.pick([255, 1_024, 65_535]));
    }
    return this.pick(this.pick([oddTexts, ["0", "-1"], oddNumbers, oddNumbers, oddNumbers]));
  }

  /** Redis has a real clock. So a key ends at once or not during the test, and no two lifetimes are nearly equal. */
  #timeForRedis(name: string, isOdd: boolean): string {
    if (isOdd) return this.pick(["0", "-1", "x", "", "1.5", "9223372036854775807", "-9223372036854775808"]);
    const seconds = 1_000 * (100 + this.#random.below(1_000_000)) + (name.startsWith("unix") ? 5_000_000_000 : 0);
    return `${name.endsWith("milliseconds") ? seconds * 1_000 : seconds}`;
  }
}
