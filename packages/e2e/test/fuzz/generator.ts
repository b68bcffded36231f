/** Generates scenarios from the command table. A new row of the table is generated without a change here. */
import { type Random, SeededRandom } from "@quipu/core";
import { defaultLimits } from "@quipu/state";
import { type CommandArgument, readSyntax } from "@quipu/state/redis";
import type { CommandEntry } from "quipudb/resp/base/connection-interface";
import { commandTable } from "quipudb/resp/commands/command-table";
import { planCustomers, planFile, planPrefix } from "./plan-file.ts";
import {
  compile,
  entryOf,
  headOf,
  isFlagged,
  keyWordIndexes,
  keysOf,
  linesOf,
  plain,
  type PlainCommand,
  type Request,
  type Scenario,
  type Script,
  type SendStep,
  type Step,
  treeOf,
  type Words,
} from "./request.ts";
import { longMembers, type Mode, Values } from "./values.ts";

/** All commands and subcommands that can run. */
export const allCommands: readonly CommandEntry[] = [...commandTable.entries()].flatMap((entry) => {
  if (entry.action.type !== "container") return [entry];
  return entry.action.run === undefined ? entry.action.subcommands : [entry, ...entry.action.subcommands];
});

const syntaxes = new Map(allCommands.map((entry) => [entry, readSyntax(entry.syntax ?? "")]));

const takes = (entry: CommandEntry, name: string): boolean =>
  syntaxes.get(entry)?.some((argument) => argument.name === name) === true;

const isWrapper = (entry: CommandEntry): boolean => entry.flags.includes("write") && takes(entry, "command");
const isList = (entry: CommandEntry): boolean => takes(entry, "operation");
const isScript = (entry: CommandEntry): boolean => takes(entry, "numkeys");
const isNesting = (entry: CommandEntry): boolean => isWrapper(entry) || isList(entry) || isScript(entry);

/** After these commands, a connection does not give one reply for each command, or belongs to another user. */
function changesConnection({ name, group, flags }: CommandEntry): boolean {
  const isNamed = ["client|reply", "client|kill", "multi", "exec", "discard"].includes(name);
  return isNamed || group === "cluster" || name.endsWith("subscribe") || flags.includes("no_auth");
}

/** Redis has these too, and their replies are about the data, not about the server. */
function isComparable({ name, group, since }: CommandEntry): boolean {
  const isAboutData = [
    "string",
    "hash",
    "set",
    "sorted-set",
    "generic",
    "scripting",
    "transactions",
    "pubsub",
  ].includes(group);
  // In Redis, WAIT would wait for replicas.
  const isInRedis = group !== "quipu" && name !== "wait" && since <= "7.0.0" && !name.endsWith("|help");
  return isInRedis && (isAboutData || ["ping", "echo", "select", "dbsize", "flushdb", "flushall"].includes(name));
}

/** The commands whose replies are compared with those of Redis. */
export const comparedCommands: readonly CommandEntry[] = allCommands.filter(
  (entry) => isComparable(entry) && !changesConnection(entry),
);

const luaFunctions = [
  ..."assert error getmetatable ipairs next pairs pcall rawequal rawget rawset select setmetatable".split(" "),
  ..."tonumber tostring type unpack xpcall".split(" "),
  ..."byte char find format gmatch gsub len lower match rep reverse sub".split(" ").map((name) => `string.${name}`),
  ..."concat foreach getn insert maxn remove sort".split(" ").map((name) => `table.${name}`),
  ..."abs floor fmod frexp ldexp log max modf pow random randomseed".split(" ").map((name) => `math.${name}`),
  ..."call pcall error_reply status_reply sha1hex log setresp".split(" ").map((name) => `redis.${name}`),
];
const luaValues = "nil true 0 -1 2 0.5 2^31 2^53 -2^63 1/0 0/0 '' 'a' '%' '%s%d' '(' {} {1,'a',{}} r KEYS type".split(
  " ",
);

/** Lua that nests `depth` times: in the parser, in calls, in a pattern, in the reply. */
const luaNestings: readonly ((depth: number) => string)[] = [
  (depth) => `return ${"(".repeat(depth)}1${")".repeat(depth)}`,
  (depth) => `return ${"{".repeat(depth)}${"}".repeat(depth)}`,
  (depth) => `return 1${"+1".repeat(depth)}`,
  (depth) => `return r${".x".repeat(depth)}`,
  (depth) => `local function f(n) if n == 0 then return 0 end return 1 + f(n - 1) end return f(${depth})`,
  (depth) => `return string.find(string.rep('a', ${depth}), string.rep('a?', ${depth}))`,
  (depth) => `for i = 1, ${depth} do r = {r} end return r`,
];

/** The counter and the hold that a round of a tight scenario is about. */
interface Round {
  readonly key: string;
  readonly id: string;
}

/** A hold that grows and is settled in parts, and its counters. */
interface Stream {
  readonly id: string;
  readonly keys: Words;
}

/** The keys of the books. Those without the tag are in other slots. */
const usageKeys = ["a{t}", "a{t}x", "a"];
const creditKeys = ["h{t}", "hc"];

const amountsOf = (keys: Words, total: number): Words =>
  keys.flatMap((key) => ["ADD", key, `${creditKeys.includes(key) ? -total : total}`]);

class Generator {
  readonly #random: Random;
  readonly #values: Values;
  readonly #isForRedis: boolean;
  readonly #all: readonly CommandEntry[];
  /** Commands on named keys. Each scenario prefers some of them (swarm testing). */
  readonly #onKeys: readonly CommandEntry[];
  readonly #favourites: readonly CommandEntry[];
  /** The commands of the table take turns, so that a few consecutive seeds have them all. */
  #turn: number;
  readonly #scripts: Script[] = [];
  readonly #repeatable: SendStep[] = [];

  constructor(seed: number, mode: Mode) {
    const random = new SeededRandom(seed);
    const isForRedis = mode === "redis";
    // Every second seed is a usual one, and every fourth is for Redis.
    this.#turn = Math.floor(seed / (isForRedis ? 4 : 2)) * 23;
    this.#random = random;
    this.#isForRedis = isForRedis;
    this.#values = new Values(random, mode);
    this.#all = isForRedis ? comparedCommands : allCommands;
    this.#onKeys = this.#all.filter(
      (entry) => entry.action.type === "state" && (entry.keys !== undefined || entry.group === "pubsub"),
    );
    const holds = /^q\.(hold|settle|grow|release|extend|bound)$/;
    const writes = this.#onKeys.filter(({ flags }) => flags.includes("write"));
    const family = this.#pick([
      /^h|^del$/,
      /^(hset|hget|hdel|hincrby|del|expire)$/,
      /^z|^(sadd|srem|del|rename)$/,
      holds,
      holds,
      /^q\.(.*lock|renew)$/,
      /^(set|incr)/,
    ]);
    this.#favourites = [
      ...this.#several(6, () => this.#pick(writes)),
      ...this.#onKeys.filter(({ name }) => family.test(name)),
    ];
  }

  #pick<Item>(items: readonly Item[]): Item {
    return this.#values.pick(items);
  }

  #named(name: string): CommandEntry {
    return commandTable.findByName(name) as CommandEntry;
  }

  #several<Item>(countMax: number, make: () => Item): Item[] {
    return Array.from({ length: 1 + this.#random.below(countMax) }, make);
  }

  /** The words of a command, up to where another command or operations follow. */
  #words(entry: CommandEntry): Words {
    const words = entry.name.toUpperCase().split("|");
    const add = (argument: CommandArgument): void => {
      if (argument.isOptional && !this.#random.chance(1, 3)) return;
      do {
        if (argument.token !== undefined) words.push(argument.token);
        if (argument.type === "oneof") add(this.#pick(argument.parts));
        else if (argument.type === "block") argument.parts.forEach(add);
        else if (argument.type !== "pure-token") words.push(this.#values.draw(argument, entry, words));
      } while (argument.isMultiple && this.#random.chance(1, 2));
    };
    for (const argument of syntaxes.get(entry) ?? []) {
      if (isNesting(entry) && ["command", "operation"].includes(argument.name)) break;
      add(argument);
    }
    return words;
  }

  /** Sometimes a word is missing, or there is one too many. */
  #plain(entry: CommandEntry): PlainCommand {
    // COMMAND GETKEYS takes a command that it does not run.
    const all = takes(entry, "argument")
      ? [...this.#words(entry).slice(0, 2), ...this.#onKey().words]
      : this.#words(entry);
    // The usage of CLIENT KILL does not say that a filter has two words.
    const words = entry.name === "client|kill" ? all.slice(0, 4) : all;
    if (words.length < 2 || !this.#random.chance(1, 50)) return plain(...words);
    return plain(...(this.#random.chance(1, 2) ? words.slice(0, -1) : [...words, this.#pick(["x", "NX", ""])]));
  }

  #onKey(): PlainCommand {
    return this.#plain(this.#pick(this.#random.chance(1, 2) ? this.#favourites : this.#onKeys));
  }

  /** A command inside another one. */
  #part(): Request {
    const dice = this.#random.below(40);
    if (dice < 7) return this.#script(this.#pick(["EVAL", "EVAL", "EVAL", "EVALSHA", "EVAL_RO"]));
    const entry = this.#pick(this.#all);
    return dice === 7 && !changesConnection(entry) && !isNesting(entry) ? this.#plain(entry) : this.#onKey();
  }

  #script(name: string): Script {
    if (name.includes("SHA") && this.#scripts.length > 0) {
      const earlier = this.#pick(this.#scripts);
      if (this.#isForRedis && earlier.ending.includes("RETURNED")) return { ...earlier, name };
      return { ...earlier, name, parts: this.#inOneSlot(earlier.parts, this.#pick(this.#values.keys)) };
    }
    // Most scripts keep to one type of keys, and to what they may call. Otherwise few would get past their first calls.
    const groups = ["generic", this.#pick(["hash", "hash", "string", "string", "sorted-set", "set"])];
    const fits = (words: Words): boolean =>
      groups.includes(entryOf(words)?.group ?? "") && (!name.endsWith("_RO") || isFlagged(words, "readonly"));
    const callable = (): PlainCommand => {
      const command = this.#onKey();
      return fits(command.words) || this.#random.chance(1, 30) ? command : callable();
    };
    const parts = this.#random.chance(1, 10) ? [] : this.#several(5, callable);
    const first = this.#random.chance(1, 2) ? undefined : this.#pick(this.#values.keysOf(groups[1] ?? ""));
    const call = this.#random.chance(1, 3) ? "pcall" : "call";
    const ending = this.#ending();
    // Without the replies of its calls, we could not tell a known difference from Redis from a fault.
    const isPlain = ({ words }: PlainCommand): boolean =>
      /^(INCR|DECRBY|DEL|HDEL|HINCRBY|HSET)$/.test(words[0] ?? "") && words.join().length < 1_000;
    const placed = first === undefined && parts.length > 2 ? parts : this.#inOneSlot(parts, first);
    const kept = this.#isForRedis && ending.includes("RETURNED") ? placed.filter(isPlain) : placed;
    const script: Script = { type: "script", name, call, parts: kept, ending };
    this.#scripts.push(script);
    this.#values.scripts.push(compile(script).source);
    return script;
  }

  /** Nearly always moves the keys of the commands into one slot: to one key, or to keys with the same hash tag. */
  #inOneSlot(commands: readonly PlainCommand[], first?: string): readonly PlainCommand[] {
    if (this.#random.chance(1, 200)) return commands;
    const keys = [...new Set(commands.flatMap(({ words }) => keysOf(words)))];
    const tagged = this.#values.keys.filter((key) => key.startsWith("{t}"));
    const one = first ?? keys[0] ?? "";
    const others = one.startsWith("{t}") ? [one, ...tagged.filter((key) => key !== one)] : [one];
    return commands.map(({ words }) => {
      const indexes = keyWordIndexes(words);
      return plain(...words.map((word, at) => (indexes.includes(at) ? (others[keys.indexOf(word)] ?? one) : word)));
    });
  }

  #ending(): string {
    const dice = this.#random.below(100);
    if (dice < 20) return "error('half way')";
    if (dice < 25) return "return redis.error_reply('RETURNED by the script')";
    // redis-scripts.deep.test.ts compares the language with Redis.
    if (dice >= 45 || this.#isForRedis) return "return r";
    if (dice < 28) return this.#pick(luaNestings)(this.#pick([10, 150, 199, 1_000, 7_000, 20_000]));
    if (dice === 28 && this.#random.chance(1, 10)) return "while true do end";
    const values = (): Words => Array.from({ length: this.#random.below(4) }, () => this.#pick(luaValues));
    const caught = this.#several(12, () => `pcall(${[this.#pick(luaFunctions), ...values()].join(",")})`);
    return `${caught.join(" ")} ${dice < 35 ? `${this.#pick(luaFunctions)}(${values().join(",")}) ` : ""}return r`;
  }

  #multi(): Request {
    return { type: "multi", parts: this.#several(5, () => this.#part()) };
  }

  #request(entry: CommandEntry): Request {
    if (isScript(entry)) return this.#script(entry.name.toUpperCase());
    if (isList(entry)) {
      const operations = this.#several(4, () => this.#onKey());
      const parts = entry.name === "q.batch" ? operations.flatMap((each) => this.#inOneSlot([each])) : operations;
      return {
        type: "list",
        words: this.#words(entry),
        parts: this.#random.chance(1, 30) ? [...parts, this.#part()] : parts,
      };
    }
    if (!isWrapper(entry)) return this.#plain(entry);
    return {
      type: "wrapper",
      words: this.#words(entry),
      inner: this.#random.chance(1, 2) ? this.#part() : this.#nested(),
    };
  }

  #nested(): Request {
    if (this.#random.chance(1, 4)) return this.#multi();
    const nesting = this.#all.filter(isNesting);
    return this.#request(
      this.#pick([...nesting, ...nesting.filter((entry) => !isScript(entry) || entry.name === "eval")]),
    );
  }

  #any(): Request {
    return this.#random.chance(1, 2) ? this.#onKey() : this.#nested();
  }

  #nextOfTable(): Step {
    const entry = this.#all[this.#turn++ % this.#all.length] as CommandEntry;
    if (!changesConnection(entry)) return this.#send([this.#request(entry)]);
    const before = entry.group === "transactions" && this.#random.chance(2, 3) ? [plain("MULTI"), this.#onKey()] : [];
    const requests = [...before, this.#plain(entry), this.#onKey()];
    return { type: "send", client: entry.group === "cluster" ? "cluster-visitor" : "visitor", requests };
  }

  #send(requests: readonly Request[]): SendStep {
    const client =
      !this.#isForRedis && this.#random.chance(1, 4) ? this.#pick(["shop", "shop", "full-shop"] as const) : "admin";
    // A wrapper that is refused leaves its MULTI open.
    const closed = (request: Request): readonly Request[] =>
      request.type === "wrapper" && treeOf(request).some(({ type }) => type === "multi")
        ? [request, plain("DISCARD")]
        : [request];
    const step = { type: "send", client, requests: requests.flatMap(closed) } as const;
    for (const request of requests) {
      if (["q.once", "q.batch", "q.hold"].includes(headOf(request)))
        this.#repeatable.push({ ...step, requests: closed(request) });
    }
    return step;
  }

  /** By chance alone, few commands would meet an open hold, and fewer in a pipeline with commands on its counters. */
  #lifeOfHold(): readonly Step[] {
    const hold = this.#plain(this.#named("q.hold"));
    const [, id = ""] = hold.words;
    const requests = this.#several(2, (): readonly Request[] => {
      const { words } = this.#plain(this.#named(this.#pick(["q.extend", "q.settle", "q.grow", "q.release"])));
      const inner = plain(...words.toSpliced(1, 1, id));
      const once = { type: "wrapper", words: this.#words(this.#named("q.once")), inner } as const;
      return [this.#onKey(), this.#random.chance(1, 2) ? once : inner, this.#onKey()];
    }).flat();
    // A hold has another stored form if a transaction over shards opens it, so repeat it in both.
    const inMulti = (): Request => ({ type: "multi", parts: [hold, this.#onKey()] });
    const opening = this.#pick([[hold], [hold], [hold], [hold, inMulti()], [inMulti(), hold]]);
    if (this.#random.chance(1, 3)) return [this.#send([...opening, ...requests])];
    return [this.#send(opening), this.#send(requests)];
  }

  /**
   * Scripts over shards on a few keys, among holds, bounds and expiries of the same keys: in pipelines, in MULTI, in
   * wrappers, and under WATCH. By chance alone, these seldom meet.
   */
  #scriptsAmongOthers(keys: Words, id: string): readonly Step[] {
    const key = (): string => this.#pick(keys);
    const amount = (): string => String(this.#random.below(20) - 6);
    const call = (): PlainCommand =>
      this.#pick([
        plain(this.#pick(["INCRBY", "SET"]), key(), amount()),
        plain(this.#pick(["DEL", "DEL", "PERSIST"]), key()),
        plain(this.#pick(["HINCRBY", "HSET"]), key(), "f", amount()),
        plain("HDEL", key(), "f", "e"),
        plain("RENAME", key(), key()),
        plain("PEXPIREAT", key(), this.#pick(["1", "4000000000000"])),
        plain("MSET", key(), amount(), key(), amount()),
      ]);
    const script = (): Script => {
      const parts = [plain("EXISTS", ...keys), ...this.#several(4, call)];
      return {
        type: "script",
        name: "EVAL",
        call: this.#pick(["pcall", "pcall", "call"] as const),
        parts,
        ending: "return r",
      };
    };
    const other = (): Request =>
      this.#pick([
        call(),
        plain("Q.HOLD", id, "80000000", "ADD", key(), amount()),
        plain(this.#pick(["Q.SETTLE", "Q.RELEASE"]), id),
        plain("Q.BOUND", key(), "MIN", "0", "MAX", "12"),
      ]);
    const some = (): Request[] => this.#several(5, () => (this.#random.chance(3, 5) ? script() : other()));
    const words = this.#words(this.#pick(this.#all.filter(isWrapper)));
    const asAdmin = (request: Request): Step => ({ type: "send", client: "admin", requests: [request] });
    return [
      this.#send([{ type: "multi", parts: some() }]),
      this.#send([...some(), ...some()]),
      asAdmin(plain("WATCH", key())),
      this.#send([{ type: "wrapper", words, inner: script() }]),
      asAdmin({ type: "multi", parts: some() }),
    ];
  }

  /** A job that holds credit and a quota over midnight, when both end. It must come before any time has passed. */
  #budget(): readonly Step[] {
    const [credit = "a", quota = credit === "b" ? "c" : "b"] = new Set(this.#values.counters);
    const id = this.#pick(["cart1", "{t}cart"]);
    const amounts = (size: number): Words => ["ADD", credit, `${-size}`, "ADD", quota, `${size}`];
    const opening = [
      plain("Q.RULE", "SET", quota, "MAX", "12", "EVERY", "day"),
      plain("Q.GRANT", credit, "p1", "10", "EXPIRES", "2031-03-11"),
      plain("Q.HOLD", id, "80000000", ...amounts(4)),
    ];
    const settle = plain("Q.SETTLE", id, ...amounts(this.#random.below(7)));
    return [
      ...opening.map((request): Step => ({ type: "send", client: "admin", requests: [request] })),
      { type: "sleep", ms: 130_000 },
      ...(this.#random.chance(1, 2) ? this.#steps() : this.#scriptsAmongOthers([credit, quota], id)),
      this.#send([this.#pick<Request>([settle, { type: "multi", parts: [this.#onKey(), settle, this.#onKey()] }])]),
    ];
  }

  /** Returns a command on the books of the customers with the tag `{t}`, or on the hold of the round. */
  #bookCommand({ id, keys }: Stream): PlainCommand {
    const totals = (): Words => amountsOf(keys, 1 + this.#random.below(12));
    const [usage, credit, customer] = [usageKeys, creditKeys, ["{t}", "a{t}", "a{t}"]].map((all) => this.#pick(all));
    const [grant, other] = [this.#pick(["p1", "p2", "p3", "p4"]), this.#pick(usageKeys)];
    const [soon, listing] = [this.#values.soon(), this.#pick(["KEYS *", "DBSIZE"])];
    const line = this.#pick([
      ...[` PART ${totals().join(" ")}`, ` PART ${totals().join(" ")}`].map((rest) => `Q.SETTLE ${id}${rest}`),
      ...[totals(), totals()].map((each) => `Q.GROW ${id} ${each.join(" ")}`),
      this.#pick([`Q.SETTLE ${id} ${totals().join(" ")}`, `Q.SETTLE ${id}`, `Q.RELEASE ${id}`, `Q.HOLDINFO ${id}`]),
      ...[1, 2].map(() => `INCRBY ${usage} ${this.#random.below(6) - 1}`),
      `Q.GRANT ${credit} ${grant} 10${this.#pick(["", ` STARTS ${soon}`, ` EXPIRES ${soon}`])}`,
      `Q.REVOKE ${credit} ${grant}${this.#pick(["", "", " CHARGEBACK"])}`,
      this.#pick([`Q.PERIOD ${customer} EVERY ${this.#pick(["20s", "minute"])}`, `Q.NEWPERIOD ${customer} ${grant}`]),
      this.#pick([`Q.WINDOWS ${usage}`, `Q.CUSTOMER ${customer}`, "Q.WINDOWSCAN 0", `Q.INFO ${credit}`]),
      this.#pick([`Q.ERASE ${customer}`, `DEL ${usage} ${credit}`, `RENAME ${usage} ${other}`, `RENAME b ${usage}`]),
      this.#pick([`MSET b 1 ${usage} 1`, `HINCRBY ${usage} f 1`, `DECRBY ${credit} 3`, listing]),
    ]);
    return plain(...line.split(" "));
  }

  #bookRequest(stream: Stream): Request {
    const commands = (): PlainCommand[] =>
      this.#several(4, () => this.#bookCommand(stream)).filter(({ words }) => !isFlagged(words, "no_multi"));
    const dice = this.#random.below(12);
    if (dice < 5) return this.#bookCommand(stream);
    if (dice < 7) return { type: "multi", parts: [...commands(), plain("INCR", "f")] };
    if (dice === 7) {
      const parts = commands().filter(({ words }) => /^(INCRBY|DECRBY|DEL|MSET|RENAME|HINCRBY)$/.test(words[0] ?? ""));
      return { type: "script", name: "EVAL", call: "pcall", parts: [plain("INCR", "f"), ...parts], ending: "return r" };
    }
    if (dice === 8) return this.#any();
    const words = this.#words(this.#named(dice === 9 ? "q.transaction" : "q.once"));
    return dice === 9
      ? { type: "list", words, parts: commands() }
      : { type: "wrapper", words, inner: this.#bookCommand(stream) };
  }

  /** Rounds in which a job streams under KEEP, while windows close, and shards are split and merged. */
  #books(): readonly Step[] {
    const asAdmin = (...words: Words): Step => ({ type: "send", client: "admin", requests: [plain(...words)] });
    const keep = (): Step =>
      asAdmin(
        "Q.RULE",
        "SET",
        "a",
        "MAX",
        "30",
        "EVERY",
        this.#pick(["30s", "minute"]),
        "KEEP",
        this.#pick(["2", "20"]),
        "FORCE",
      );
    const steps = [keep(), asAdmin("Q.RULE", "SET", "h", "MIN", "0", "FORCE")];
    for (const key of creditKeys) steps.push(asAdmin("Q.GRANT", key, "p1", "10"), asAdmin("INCRBY", key, "20"));
    for (let round = 0; round < 4; round++) {
      const keys = [...new Set([this.#pick(creditKeys), this.#pick(usageKeys), this.#pick(usageKeys)])];
      const stream = { id: `cart${round}${this.#pick(["", "{t}"])}`, keys };
      const some = (): Step[] => this.#several(4, () => this.#send(this.#several(2, () => this.#bookRequest(stream))));
      const [key, ms] = [this.#pick(keys), this.#pick([20_000, 70_000])];
      steps.push(asAdmin("Q.HOLD", stream.id, this.#pick(["80000000", "80000000", "50000"]), ...amountsOf(keys, 4)));
      steps.push(...some());
      if (this.#values.isTight)
        steps.push(this.#backlog(), { ...this.#send([this.#bookRequest(stream)]), pauseMs: ms });
      else steps.push({ type: "sleep", ms });
      this.#values.nowMs += ms;
      const restart = { type: "restart", hasCheckpoint: round % 2 === 0 } as const;
      const rare = this.#pick([keep(), keep(), asAdmin("FLUSHDB"), asAdmin("Q.RULE", "SET", "a", "KEEP", "NONE")]);
      steps.push(
        this.#pick<Step>([{ type: "split", key }, { type: "split", key }, { type: "merge", key }, restart, rare]),
      );
      steps.push(...some(), ...this.#repeatable.slice(-1), asAdmin("Q.CUSTOMER", "{t}"));
      if (this.#random.chance(2, 3)) steps.push(asAdmin("Q.SETTLE", stream.id));
    }
    return steps;
  }

  /** Returns a command on a customer with a plan, and mostly on the pass `id`. */
  #planCommand(customer: string, id: string): PlainCommand {
    const tokens = (): string => `tokens ${1 + this.#random.below(14)}`;
    const [per, tag] = [`PER key ${this.#pick(["k", "l"])}`, customer.slice(planPrefix.length)];
    const usage = `Q.USAGE ${planPrefix} PERIOD 2031-03`;
    if (this.#random.chance(1, 5))
      return this.#plain(this.#pick(this.#all.filter(({ name }) => /^q\.(admit|report|plan|limits|usage)/.test(name))));
    const line = this.#pick([
      `Q.ADMIT ${customer} USE requests 1 ${tokens()} ${per}`,
      `Q.ADMIT ${customer} ID ${this.#pick([id, `${id}b`])} USE requests 1 ESTIMATE ${tokens()} ${per}`,
      `Q.REPORT ${customer} ${id} TOTAL ${tokens()} ESTIMATE ${tokens()} ${per}`,
      `Q.REPORT ${customer} ${id} ${this.#pick(["CANCEL", `FINISH TOTAL ${tokens()} ${per}`])}`,
      `Q.PLAN ${customer} ${this.#pick(["small", "large", "large", "DEFAULT"])}`,
      `Q.LIMITS ${this.#pick([customer, `${planPrefix}{:shared}`])} ${per}`,
      `Q.GRANT ${planPrefix}credit:${tag} ${id} 10`,
      this.#pick([usage, `${usage} TOP 2`, `Q.PLANS REFUSED ${planPrefix}`, `Q.CUSTOMER ${customer}`]),
      this.#pick([`Q.NEWPERIOD ${customer} ${id}`, `Q.ERASE ${customer}`, `INCRBY ${planPrefix}monthly:${tag} 3`]),
    ]);
    return plain(...line.split(" "));
  }

  /** Rounds in which a customer has a pass, while periods end, plans change, and shards are split and merged. */
  #plans(): readonly Step[] {
    const asAdmin = (line: string): Step => ({ type: "send", client: "admin", requests: [plain(...line.split(" "))] });
    const hasSharedLimits = this.#random.chance(1, 2);
    const apply = (): Step => asAdmin(`Q.PLANS APPLY ${planFile(this.#pick([12, 20, 30]), hasSharedLimits)}`);
    const steps = [apply()];
    for (let round = 0; round < 4; round++) {
      const [customer, id] = [this.#pick(planCustomers), `pass${round}`];
      const some = (): Step[] =>
        this.#several(4, () => this.#send(this.#several(2, () => this.#planCommand(customer, id))));
      const [forMs, ms] = [this.#pick([15_000, 600_000]), this.#pick([4_000, 20_000, 70_000])];
      const key = this.#pick([customer, `${planPrefix}{:shared}`]);
      const restart = { type: "restart", hasCheckpoint: round % 2 === 0 } as const;
      steps.push(asAdmin(`Q.ADMIT ${customer} ID ${id} FOR ${forMs} USE requests 1 ESTIMATE tokens 4 PER key k`));
      steps.push(...some(), { type: "sleep", ms });
      this.#values.nowMs += ms;
      steps.push(this.#pick<Step>([{ type: "split", key }, { type: "merge", key }, restart, apply()]), ...some());
      if (this.#random.chance(2, 3)) steps.push(asAdmin(`Q.REPORT ${customer} ${id} FINISH TOTAL tokens 15 PER key k`));
    }
    return steps;
  }

  #steps(): readonly Step[] {
    const dice = this.#random.below(100);
    if (dice < 2) return [{ type: "split", key: this.#pick(this.#values.keys) }];
    if (dice === 6) return [{ type: "merge", key: this.#pick(this.#values.keys) }, ...this.#repeatable.slice(-8)];
    if (dice < 3) return [{ type: "restart", hasCheckpoint: this.#random.chance(1, 2) }];
    if (dice < 6 && !this.#isForRedis) return [{ type: "sleep", ms: this.#pick([1, 600, 4_000, 70_000, 4_000_000]) }];
    if (dice < 14 && this.#repeatable.length > 0) return [this.#pick(this.#repeatable)];
    if (dice < 17) {
      const watch = plain("WATCH", ...this.#several(2, () => this.#pick(this.#values.keys)));
      return [watch, this.#onKey(), this.#multi()].map((request) => ({
        type: "send",
        client: "admin",
        requests: [request],
      }));
    }
    if (dice < 21 && !this.#isForRedis) {
      const command = this.#plain(this.#named(this.#pick(["q.lock", "q.hold", "q.hold", "q.rule|set"])));
      if (headOf(command) === "q.rule|set" || this.#random.chance(1, 3)) return [this.#send([command])];
      const outer = this.#pick(this.#all.filter((entry) => isWrapper(entry) || isList(entry)));
      const words = this.#words(outer);
      if (isWrapper(outer)) return [this.#send([{ type: "wrapper", words, inner: command }])];
      const parts = outer.name === "q.batch" ? this.#inOneSlot([command]) : [command];
      return [this.#send([{ type: "list", words, parts }])];
    }
    if (dice < 23 && !this.#isForRedis) return this.#lifeOfHold();
    if (dice >= 98 && !this.#isForRedis) {
      const keys = [...new Set([0, 1, 2].map(() => this.#pick(this.#values.keys)))];
      return this.#scriptsAmongOthers(keys, this.#words(this.#named("q.hold"))[1] ?? "");
    }
    if (dice === 97) return [this.#send([this.#plain(this.#named("rename"))])];
    if (dice < 42) return [this.#nextOfTable()];
    return [this.#send(dice < 52 ? this.#several(5, () => this.#any()) : [this.#any()])];
  }

  /** A small request with much work or a long reply: the same few commands many times, in some nesting. */
  #repetition(): Request {
    const isShort = (request: Request): boolean => linesOf(request).flat().join().length < 500;
    const short = (): Request => {
      const request = this.#part();
      return isShort(request) ? request : short();
    };
    const few = this.#several(3, short);
    const parts = Array.from({ length: this.#pick([2, 5, 20, 400]) }, () => few).flat();
    const list = this.#pick(this.#all.filter(isList));
    const inner: Request = this.#random.chance(2, 3)
      ? { type: "multi", parts }
      : { type: "list", words: this.#words(list), parts };
    if (this.#random.chance(1, 2)) return inner;
    return { type: "wrapper", words: this.#words(this.#pick(this.#all.filter(isWrapper))), inner };
  }

  /** A short scenario in which keys have the longest values, and requests repeat their commands. */
  largeScenario(): Scenario {
    const { counters, hashes, locks } = this.#values;
    const value = "v".repeat(defaultLimits.valueBytesMax);
    const filling = [
      ...counters.map((key) => plain("SET", key, value)),
      ...hashes.map((key) => plain("HSET", key, "f", value)),
    ];
    const first = [...locks.map((lock) => plain("Q.LOCK", lock, "80000000")), ...filling];
    const steps: Step[] = first.map((command) => this.#send([command]));
    for (let round = 0; round < 10; round++) {
      const step = this.#send([this.#repetition()]);
      steps.push(step);
      if (this.#random.chance(1, 10))
        steps.push({ type: round % 2 === 0 ? "split" : "merge", key: this.#pick(this.#values.keys) });
      if (this.#random.chance(1, 4)) steps.push(step);
      if (this.#random.chance(1, 3)) steps.push(this.#send([this.#pick(filling)]));
    }
    return { shards: this.#pick([2, 4]), isForRedis: false, isLarge: true, steps };
  }

  /** Mostly a command on the counter or the hold of the present round, or on something else with such a name. */
  #tightCommand({ key, id }: Round): PlainCommand {
    if (this.#random.chance(1, 4)) return this.#onKey();
    const values = this.#values;
    const mostly = (name: string): string => (this.#random.chance(3, 4) ? name : this.#pick(values.counters));
    const held = (): Words => ["ADD", mostly(key), this.#random.chance(1, 2) ? "-4" : values.amount()];
    const lifetime = this.#pick(["15000", "80000000", "80000000", "80000000"]);
    const ofCounter = [
      plain("Q.GRANT", mostly(key), `p${this.#random.below(100)}`, "10", "EXPIRES", values.soon()),
      plain("Q.RULE", "SET", mostly(key), "EVERY", "10s"),
      plain("PEXPIREAT", mostly(key), values.soon()),
      plain("SET", mostly(key), values.amount()),
      plain(this.#pick(["DEL", "GET", "Q.AVAILABLE"]), mostly(key)),
    ];
    const ofHold = [
      plain("Q.HOLD", mostly(id), lifetime, ...this.#several(2, held).flat()),
      plain("Q.SETTLE", mostly(id), ...(this.#random.chance(1, 2) ? held() : [])),
      plain("Q.EXTEND", mostly(id), lifetime),
      plain("Q.RELEASE", mostly(id)),
      plain("Q.RELEASE", mostly(id)),
    ];
    const addition = plain("INCRBY", mostly(key), values.amount());
    const message = plain("PUBLISH", mostly(key), "1");
    return this.#pick([addition, addition, message, this.#pick(ofCounter), this.#pick(ofHold), this.#pick(ofHold)]);
  }

  #tightRequest(round: Round): Request {
    const commands = (): PlainCommand[] => this.#several(5, () => this.#tightCommand(round));
    const script = (): Script => {
      const parts = commands().filter(({ words }) => words[0]?.startsWith("Q.") === false);
      const ending = this.#pick(["return r", "return r", "error('half way')"]);
      return { type: "script", name: "EVAL", call: "pcall", parts, ending };
    };
    const dice = this.#random.below(10);
    if (dice < 2) return this.#tightCommand(round);
    if (dice < 4) return script();
    if (dice === 4) return this.#nested();
    // With a key of the first shard, the others have to prepare their work.
    const parts: Request[] = [...commands(), ...(this.#random.chance(2, 3) ? [plain("INCR", "f")] : [])];
    if (dice === 5) return { type: "list", words: this.#words(this.#named("q.transaction")), parts };
    return { type: "multi", parts: dice === 6 ? parts.toSpliced(this.#random.below(3), 0, script()) : parts };
  }

  /** Keys that expire before all others. A record ends only one, so after a pause the others wait behind them. */
  #backlog(): Step {
    const keys = ["b", "c", "d", "a"].flatMap((tag) => [0, 1, 2, 3, 4, 5, 6].map((at) => `{${tag}}backlog${at}`));
    return { type: "send", client: "admin", requests: keys.map((key) => plain("SET", key, "1", "PX", "400")) };
  }

  /** Rounds in which credit and quotas are held, time passes, and requests meet what has ended meanwhile. */
  tightScenario(): Scenario {
    const values = this.#values;
    const name = (): string => this.#pick(values.counters);
    const steps: Step[] = this.#random.chance(1, 4) ? [...this.#books()] : [];
    while (steps.length < 60) {
      const [key, id, pauseMs] = [name(), name(), this.#pick([60_000, 60_000, 4_000_000])];
      const request = (): SendStep => this.#send(this.#several(2, () => this.#tightRequest({ key, id })));
      const ending = this.#pick([
        plain("Q.GRANT", key, `r${steps.length}`, "10", "EXPIRES", values.soon()),
        plain("Q.GRANT", key, `r${steps.length}`, "10", "EXPIRES", values.soon()),
        plain("SET", key, values.amount(), "PXAT", values.soon()),
        plain(
          "Q.RULE",
          "SET",
          key,
          ...this.#pick(["EVERY 10s", "EVERY 10s FROM first-use", "RATE 7/100s MAX NONE"]).split(" "),
        ),
      ]);
      const opening = [
        // Under a rule with windows there are no grants.
        ...(this.#random.chance(5, 6) ? [plain("Q.RULE", "DEL", key), plain("DEL", key)] : []),
        ending,
        plain("Q.HOLD", id, "80000000", "ADD", key, "-4"),
      ];
      steps.push({ type: "send", client: "admin", requests: opening });
      if (this.#random.chance(1, 4)) steps.push(request());
      if (this.#random.chance(1, 2)) steps.push(this.#backlog(), { ...request(), pauseMs });
      else steps.push({ type: "sleep", ms: pauseMs });
      values.nowMs += pauseMs;
      steps.push(...this.#several(3, request));
      if (this.#random.chance(2, 3)) {
        // After an hour, the ids of the holds can be used again.
        const requests = values.counters.map((each) => plain("Q.RELEASE", each));
        steps.push({ type: "send", client: "admin", requests }, { type: "sleep", ms: 4_000_000 });
        values.nowMs += 4_000_000;
      }
      if (this.#random.chance(1, 2)) steps.push(...this.#steps().filter(({ type }) => type !== "sleep"));
    }
    return { shards: this.#pick([2, 4, 4]), isForRedis: false, limits: values.tinyLimits(), steps };
  }

  scenario(length: number): Scenario {
    const steps: Step[] = this.#random.chance(1, 5)
      ? [{ type: "send", client: "admin", requests: [plain("HELLO", "3")] }]
      : [];
    // Otherwise nearly every fence would refuse its command.
    const locks = this.#isForRedis ? [] : this.#values.locks.filter(() => this.#random.chance(2, 3));
    for (const lock of locks) steps.push(this.#send([plain("Q.LOCK", lock, "80000000")]));
    const { counters, hashes, sortedSets, sets } = this.#values;
    const members = this.#pick([["a", "b", "1"], longMembers]);
    const filling = [
      ...counters.map((key) => plain("SET", key, "5")),
      ...hashes.map((key) => plain("HSET", key, "f", "1", "e", "2")),
      ...sortedSets.map((key) => plain("ZADD", key, ...members.flatMap((member, at) => [`${at % 3}`, member]))),
      ...sets.map((key) => plain("SADD", key, ...members)),
    ];
    if (this.#random.chance(2, 3)) steps.push(...filling.map((command) => this.#send([command])));
    if (!this.#isForRedis && this.#random.chance(1, 4)) steps.push(...this.#budget());
    else if (!this.#isForRedis && this.#random.chance(1, 2)) steps.push(...this.#books());
    else if (!this.#isForRedis) steps.push(...this.#plans());
    while (steps.length < length) steps.push(...this.#steps());
    // Keys and fields are compared after each step. Holds, locks and rules have other entries on several shards.
    const last = [["Q.HOLDS"], ["Q.LOCKS"], ["Q.RULE", "LIST"], ...this.#values.keys.map((key) => ["Q.INFO", key])];
    if (!this.#isForRedis)
      steps.push({ type: "send", client: "admin", requests: last.map((words) => plain(...words)) });
    return { shards: this.#pick([1, 2, 4, 4]), isForRedis: this.#isForRedis, steps };
  }
}

/** Every fourth seed gives a scenario for Redis, every fourth a tight one, and one in 32 a large one. */
export function modeOf(seed: number): Mode {
  if (seed % 2 === 0) return seed % 4 === 0 ? "redis" : "tight";
  return seed % 32 === 31 ? "large" : "usual";
}

export function generate(seed: number): Scenario {
  const mode = modeOf(seed);
  const generator = new Generator(seed, mode);
  if (mode === "tight") return generator.tightScenario();
  return mode === "large" ? generator.largeScenario() : generator.scenario(120);
}
