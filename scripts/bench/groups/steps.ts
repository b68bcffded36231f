/**
 * Group `steps`: searches for the requests whose steps take longest. A request has a million steps, and should not keep
 * other clients waiting for more than about 100 ms. Times are processor time in the state machine.
 */
import { lsn } from "@quipu/core";
import { type Command, CounterMachine, type Operation, RecordBuilder } from "@quipu/state";
import { bytesOf, libraryFunctionNames, scriptOf } from "@quipu/state/testing";
import { type BenchOptions, print } from "../report.ts";
import { benchmarkPauses } from "./pauses.ts";

const shownMax = 25;

/** Arguments with which some function is slow. */
const values: readonly string[] = [
  ...["1", "-4000", "4000", "0.1", "1e300", "1.5e-300", "2^60", "'1e300'", "''", "'a'", "type", "function() end"],
  ...["('a'):rep(60)", "('a'):rep(2e4)", "('\\n'):rep(2e4) .. 'a'", "('1'):rep(9000)", "('%d'):rep(9)", "'%q'"],
  ...["'%.14g'", "'%.99f'", "'%5.20e'", "'%x'", "'(.)(.)'", "'.-b'", "'[%d%s%p]'", "'%f[%d]'", "'%b()'", "'%1%0'"],
  ...["'[' .. ('b'):rep(9000) .. ']'", "{('a'):rep(200):byte(1, -1)}", "{0.1, 1e300, k = 1}", "{}"],
  ...["'GET'", "'HSET'", "'HGETALL'", "'INCRBYFLOAT'", "KEYS[1]", "KEYS[1]"],
];

const many = "local function many() return ('x'):rep(7999):byte(1, -1) end";
const locals = Array.from({ length: 190 }, (_, index) => `v${index}`).join(",");

/** Features of the language, each as the code before a loop and the body of the loop. */
const loops: readonly (readonly [before: string, body: string])[] = [
  ...["x + y", "x ^ y", "x ^ 63", "x .. y", "x % y", "'1e300' + x", "{}", "{k = x}", "function() return x end"].map(
    (value) => ["local x, y = 1.1, 1e15", `local z = ${value}`] as const,
  ),
  ["local t, i = {}, 0.1", "i = i + 1 t[i] = i"],
  ["local t, i = {k = 1}, 0", "i = i + 1 t[i] = i"],
  ["local t, i = {}, 0", "i = i + 1 t['k' .. i] = i"],
  ["local t = {}", "t[{}] = 1"],
  ["local t = {k = 1}", "t[1] = 1 t[1] = nil"],
  ["local t, s, i = {}, ('a'):rep(17000), 0", "i = i + 1 t[s .. 1000 + i] = 1"],
  ["local t = {} for i = 1, 98 do t = setmetatable({k = 1}, {__index = t}) end", "local x = t[0.1]"],
  ["local t = {('a'):rep(999):byte(1, -1)}", "for k, v in ipairs(t) do end"],
  ["local t = {('a'):rep(999):byte(1, -1)}", "for k, v in pairs(t) do end"],
  ["local function f() end", "f()"],
  [`local function f() if f == 1 then ${`do local ${locals} end `.repeat(20)} end end`, "f()"],
  ["", `local ${locals}`],
  [`${many} local function f(...) while true do local a, b = 1, ... end end`, "f(many())"],
  [many, "select('#', many())"],
  ["local function f() return f() end", "f()"],
  ["local function f(...) end", "f()"],
  ...["1", "0.1", "null", "[]", '{"k":1}', '""', `"${"\\n".repeat(20)}"`, '"\\u20ac\\u20ac"'].flatMap((item) => {
    const before = `local s = '[' .. ([[${item},]]):rep(500) .. '1]' local t = cjson.decode(s)`;
    return [[before, "cjson.decode(s)"] as const, [before, "cjson.encode(t):byte()"] as const];
  }),
  ...["b", "i32", "d", "x", "!", "c"].flatMap((option) => {
    const before = `local f, s = ('${option}'):rep(200), ('x'):rep(6400)`;
    return [[before, "struct.pack(f, s:byte(1, 200))"] as const, [before, "struct.unpack(f, s)"] as const];
  }),
  ["", "pcall(error)"],
  ["", "redis.pcall('none')"],
  ["", "redis.call('INCR', KEYS[1])"],
  ["", "redis.call('SET', KEYS[1], 0.1, 'EX', 100)"],
  ["local i = 0", "i = i + 1 redis.call('HSET', KEYS[1], i, i, -i, i)"],
  ["", "redis.call('HGETALL', KEYS[2])"],
];

const wholeScripts: readonly string[] = [
  "local t = {} for i = 1, 40 do t = {t, t} end return t",
  "local t = {double = 0.1} for i = 1, 40 do t = {t, t} end return t",
  "local t = 2^62 for i = 1, 40 do t = {t, t} end return t",
  "local t = ('x'):rep(1e6) return {t, t, t, t, t, t, t}",
  "return {err = ('\\n'):rep(9e5)}",
  "error(('\\n'):rep(9e5))",
];

class Bench {
  readonly #machine: CounterMachine;
  #number = 0;

  constructor(requestStepsMax: number = 1_000_000) {
    this.#machine = new CounterMachine({ requestStepsMax });
  }

  /** Applies the commands as one record. Returns milliseconds. */
  apply(commands: readonly Command[]): number {
    const builder = new RecordBuilder();
    for (const command of commands) builder.command(command);
    const record = builder.finish({ node: 1, incarnation: 1, number: ++this.#number }, 1_000 + this.#number);
    const before = process.cpuUsage();
    this.#machine.apply(lsn(this.#number), record);
    const { user, system } = process.cpuUsage(before);
    return (user + system) / 1000;
  }

  fill(count: number, operationOf: (index: number) => Operation): this {
    for (let first = 0; first < count; first += 1_000) {
      this.apply(Array.from({ length: 1_000 }, (_, index) => operationOf(first + index)));
    }
    return this;
  }

  /** Returns the shorter time of two runs, because processor time includes the compiler and the garbage collector. */
  time(commandOf: (run: number) => Command): number {
    return Math.min(this.apply([commandOf(0)]), this.apply([commandOf(1)]));
  }
}

const script = (text: string, ...args: string[]): Operation => ({
  type: "runScript",
  ...scriptOf(text, ["key", "hash"], args),
});

/** A MULTI with as many commands as it may have. */
function multi(operation: Operation): Command {
  const operations = Array.from({ length: 16_384 }, () => operation);
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
}

/** Calls each library function with random arguments. Returns the slowest call of each. */
function searchCalls(tries: number): readonly string[] {
  const bench = new Bench(30_000);
  const draw = (): string => values[Math.floor(Math.random() * values.length)] as string;
  return libraryFunctionNames().map((name) => {
    let slowest = { source: "", ms: -1 };
    for (let count = 0; count < tries; count++) {
      const names = ["a", "b", "c"].slice(0, 1 + (count % 3)).join(", ");
      const drawn = names.replace(/\w/g, draw);
      const source = `local f = ${name} local ${names} = ${drawn} while true do f(${names}) end`;
      const ms = bench.time(() => script(source));
      if (ms > slowest.ms) slowest = { source, ms };
    }
    return slowest.source;
  });
}

type Times = Map<string, number>;

function timeScripts(times: Times, tries: number): void {
  const bench = new Bench().fill(10_000, (index) => script("redis.call('HSET', KEYS[2], ARGV[1], 1)", `${index}`));
  const sources = [...searchCalls(tries), ...loops.map(([before, body]) => `${before} while true do ${body} end`)];
  for (const source of [...sources, ...wholeScripts])
    times.set(
      source,
      bench.time(() => script(source)),
    );
  for (const part of ["a=1 ", "f()", "f{}", "a=a+a*a ", "a=function()end ", `a="${"\\1".repeat(99)}"`]) {
    const text = (run: number): string => `do return ${run} end ${part.repeat(260_000 / part.length)}`;
    const operations = (run: number): Operation[] => [script(text(run)), script(text(run + 2))];
    times.set(
      `compiling ${part}`,
      bench.time((run) => ({ ...multi(script("")), operations: operations(run) })),
    );
  }
  for (const source of ["", "error()", "(", "while true do end"]) {
    times.set(
      `MULTI of scripts: ${source}`,
      bench.time(() => multi(script(source))),
    );
  }
}

const on = (name: string): { readonly database: 0; readonly key: Uint8Array } => ({
  database: 0,
  key: bytesOf(name),
});

function timeCommands(times: Times, scale: number): void {
  const measure = (name: string, bench: Bench, operation: Operation): void => {
    times.set(
      name,
      bench.time(() => operation),
    );
    times.set(
      `MULTI of ${name}`,
      bench.time(() => multi(operation)),
    );
  };
  const keys = (pattern: string): Operation => ({ type: "keys", database: 0, pattern: bytesOf(pattern) });
  const few = new Bench();
  few.apply([
    { type: "add", ...on("a".repeat(60_000)), delta: 1 },
    script("redis.call('SET', KEYS[1], ('x'):rep(1e6))"),
  ]);
  measure("KEYS *aaa…b, one long key", few, keys(`*${"a".repeat(100)}b`));
  measure("KEYS *[bbb…], one long key", few, keys(`*[${"b".repeat(100)}]`));
  measure("SCAN, one key", few, { type: "scan", database: 0, cursor: 0, count: 10, pattern: null });
  measure("RANDOMKEY, one key", few, { type: "randomKey", database: 0, choice: 0 });
  measure("APPEND to a megabyte", few, { type: "append", ...on("key"), value: bytesOf("") });
  measure("INCRBYFLOAT 1e4900", few, { type: "addDecimal", ...on("large"), increment: bytesOf("1e4900") });
  measure("INCRBYFLOAT 0.1", few, { type: "addDecimal", ...on("small"), increment: bytesOf("0.1") });
  const count = 1_000_000 * scale;
  const counters = new Bench().fill(count, (index) => ({ type: "add", ...on(`stock:${index}`), delta: 1 }));
  measure("KEYS *, many keys", counters, keys("*"));
  measure("KEYS x, many keys", counters, keys("x"));
  measure("SCAN, many keys", counters, { type: "scan", database: 0, cursor: 0, count: 10_000, pattern: null });
  const fields = "for i = 1, 100 do redis.call('HSET', KEYS[2], ARGV[1] .. i, i) end";
  const hash = new Bench().fill(1_000, (index) => script(fields, `${index}:`));
  measure("HGETALL of 100,000 fields", hash, { type: "fields", ...on("hash"), what: "all" });
  measure("MEMORY USAGE of 100,000 fields", hash, { type: "measure", ...on("hash") });
  const members = "for i = 1, 100 do redis.call('ZADD', KEYS[1], math.random(1e6), ARGV[1] .. i) end";
  const sorted = new Bench().fill(1_000, (index) => script(members, `${index}:`));
  const conditions = { ifAbsent: false, ifPresent: false, ifGreater: false, ifLess: false };
  measure("ZINCRBY among 100,000 members", sorted, {
    type: "addToScore",
    ...on("key"),
    member: bytesOf("m"),
    increment: 99,
    conditions,
  });
  measure("ZRANK among 100,000 members", sorted, {
    type: "findMember",
    ...on("key"),
    of: "zset",
    member: bytesOf("m"),
    what: "rank",
  });
  const holds = counters.fill(count, (index) => {
    const amounts = [{ key: bytesOf(`stock:${index % 1_000}`), delta: -1 }];
    return { type: "hold", ...on(`${index}`), lifetimeMs: 1e9, owner: null, upTo: false, amounts, spread: null };
  });
  const list = { type: "holdsList", database: 0, counter: null, owner: null, olderThanMs: 0, count: 100 } as const;
  measure("Q.HOLDS, many holds", holds, list);
  measure("Q.HOLDS COUNT 10000", holds, { ...list, count: 10_000 });
  measure("Q.HOLDS of a counter", holds, { ...list, counter: bytesOf("stock:1") });
  const lock = { type: "lock", leaseMs: 1e7, waitMs: 0, permits: 0, delayMs: 0, owner: null } as const;
  const locks = new Bench().fill(count / 5, (index) => ({ ...lock, ...on(`${index}`) }));
  measure("Q.LOCKS, many locks", locks, { type: "locksList", database: 0, pattern: null, owner: null, count: 10_000 });
  measure(
    "Q.LOCK with 5,000 holders",
    locks.fill(5_000, () => ({ ...lock, ...on("l") })),
    { ...lock, ...on("l") },
  );
  times.set("FLUSHALL, many keys and holds", holds.apply([{ type: "flush", database: null }]));
}

export async function benchmarkSteps({ scale }: BenchOptions): Promise<void> {
  for (const [title, time] of [
    ["scripts", (times: Times) => timeScripts(times, Math.ceil(300 * scale))],
    ["other commands", (times: Times) => timeCommands(times, scale)],
  ] as const) {
    const times: Times = new Map();
    time(times);
    print(`\n### The slowest of ${times.size} requests: ${title}\n\n| ms (goal: 100) | request |\n|--:|---|`);
    for (const [name, ms] of [...times].sort((left, right) => right[1] - left[1]).slice(0, shownMax)) {
      print(`| ${ms.toFixed(0)} | \`${name.slice(0, 140)}\` |`);
    }
  }
  await benchmarkPauses(scale);
}
