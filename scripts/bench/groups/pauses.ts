/**
 * The second part of group `steps`: how long one client's large requests keep the INCR of another client waiting, on a
 * real server. Times are processor time of the server's main thread, so they include parsing and replies, but neither
 * the disk nor other processes.
 */
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { startCluster } from "../peers/quipu-cluster.ts";
import { print } from "../report.ts";

type Words = readonly (string | number)[];

interface Case {
  readonly name: string;
  /** The requests that prepare the case. They are not measured. */
  readonly before?: () => Iterable<readonly Words[]>;
  readonly requests: () => readonly Words[];
  /** The patterns to which another connection subscribes meanwhile. */
  readonly patterns?: Words;
  /** The number of connections that send the requests at the same time. Default: 1. */
  readonly clients?: number;
  /** The time for which the server may keep working on the requests after it has replied. */
  readonly afterMs?: number;
}

const many = <Item>(count: number, itemOf: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => itemOf(index));
const multi = (commands: readonly Words[]): Words[] => [["MULTI"], ...commands, ["EXEC"]];

/** Nearly the maximum number of keys in one request. */
const keyCount = 16_000;
const keys = (prefix: string): string[] => many(keyCount, (index) => `${prefix}${index}`);
const pairs = (prefix: string): Words => keys(prefix).flatMap((key) => [key, 1]);

/** Pipelines of a thousand commands. */
function* filling(count: number, commandOf: (index: number) => Words): Generator<readonly Words[]> {
  for (let first = 0; first < count; first += 1_000) yield many(1_000, (index) => commandOf(first + index));
}

const loop = "local t = {} for i = 1, tonumber(ARGV[1]) do t['k' .. i] = i end return 1";
const short: Words = ["EVAL", "return 1", 1, "{script}"];
const looping = (rounds: number): Words => ["EVAL", loop, 1, "{script}", rounds];
const loopingByKey: Words = ["EVAL", loop.replace("ARGV[1]", "redis.call('GET', KEYS[1])"), 1, "{script}rounds"];
const endless: Words = ["EVAL", "local t = {} for i = 1, 1e9 do t['k' .. i] = i end", 1, "{script}"];

const long = (end: number): string => `${"{script}".padEnd(60_000, "x")}${end}`;

const longKeyCases: readonly Case[] = [
  {
    name: "WATCH of 1,000 keys of 1 KB",
    requests: () => [["WATCH", ...many(1_000, (index) => long(index).slice(-1_000))]],
  },
  {
    name: "MULTI of 200 HSCAN of a hash with 480 fields of 60 KB",
    before: () => many(480, (index) => [["HSET", "long", long(index), 1]]),
    requests: () => multi(many(200, () => ["HSCAN", "long", 2 ** 32 - 1])),
  },
  {
    name: "MULTI of 16,000 Q.SETTLE of a hold with 120 KB of keys, after a DEL of a hash, without steps",
    before: () => [[holdOf("{script}hold", [long(1), long(2)]), ["HSET", "{script}hash", "field", 1]]],
    requests: () => multi([["DEL", "{script}hash"], endless, ...many(keyCount, () => ["Q.SETTLE", "{script}hold"])]),
  },
];

const scriptCases: readonly Case[] = [
  { name: "a script that takes all steps", requests: () => [endless] },
  { name: "64 such scripts in a pipeline", requests: () => many(64, () => endless) },
  { name: "the same after short scripts", requests: () => [...many(1_000, () => short), ...many(64, () => endless)] },
  {
    name: "one script, first with short loops, then 64 times with long ones",
    requests: () => [...many(1_000, () => looping(1)), ...many(64, () => looping(1e9))],
  },
  {
    name: "the same, but the length of the loop is in a key",
    requests: () =>
      [1, 1e9].flatMap((rounds) => [
        ["SET", "{script}rounds", rounds],
        ...many(rounds === 1 ? 1_000 : 64, () => loopingByKey),
      ]),
  },
  { name: "64 clients with a long script each", clients: 64, requests: () => [endless] },
];

function casesOf(scale: number): readonly Case[] {
  const count = 1_000_000 * scale;
  const flush = (): Words[][] => [[["FLUSHALL"]]];
  return [
    { name: "MSET of 16,000 keys", requests: () => [["MSET", ...pairs("k")]] },
    { name: "MGET of 16,000 keys", requests: () => [["MGET", ...keys("k")]] },
    { name: "DEL of 16,000 keys", requests: () => [["DEL", ...keys("k")]] },
    { name: "MSETNX of 16,000 keys", requests: () => [["MSETNX", ...pairs("n")]] },
    { name: "HSET of 16,000 fields", requests: () => [["HSET", "h", ...pairs("f")]] },
    { name: "MULTI of 16,000 INCR", requests: () => multi(keys("i").map((key) => ["INCR", key])) },
    { name: "MULTI of 16,000 SET EX", requests: () => multi(keys("s").map((key) => ["SET", key, "text", "EX", 900])) },
    {
      name: "Q.TRANSACTION of 16,000 ADD",
      requests: () => [["Q.TRANSACTION", ...keys("t").flatMap((key) => ["ADD", key, 1])]],
    },
    {
      name: "MULTI of 8 Q.HOLD of 127 counters, the most over shards",
      requests: () => multi(many(8, (hold) => holdOf(`s${hold}`, keys("t").slice(127 * hold, 127 * hold + 127)))),
    },
    {
      name: "MULTI of 125 Q.HOLD of 127 counters",
      requests: () => multi(many(125, (hold) => holdOf(`m${hold}`, keys("t").slice(127 * hold, 127 * hold + 127)))),
    },
    { name: "a pipeline of 20 MSET of 16,000 keys", requests: () => many(20, () => ["MSET", ...pairs("k")]) },
    {
      name: "KEYS * of 100,000 keys",
      before: () => [...flush(), ...filling(100_000, (index) => ["INCR", `stock:${index}`])],
      requests: () => [["KEYS", "*"]],
    },
    {
      name: "HGETALL of 100,000 fields",
      before: () => filling(100_000, (index) => ["HINCRBY", "large", `field:${index}`, index]),
      requests: () => [["HGETALL", "large"]],
    },
    {
      name: "MULTI of 1,100 refused Q.CAS on a value of 1 MiB, under Q.ONCE",
      before: () => many(100, (index) => [["SET", `{script}${index}`, "x".repeat(2 ** 20)]]),
      requests: () => [["MULTI"], ...many(1_100, () => ["Q.CAS", "{script}0", 1, 2]), ["Q.ONCE", "id", "EXEC"]],
    },
    { name: "DEL of 100 values of 1 MiB", requests: () => [["DEL", ...many(100, (index) => `{script}${index}`)]] },
    {
      name: "MSET of 1,000 keys that 490 subscriptions watch",
      patterns: many(490, (index) => `__keyspace@0__:*z${index}`),
      requests: () => [["MSET", ...pairs("w").slice(0, 2_000)]],
    },
    ...longKeyCases,
    ...scriptCases,
    {
      name: `FLUSHALL of ${count} keys and as many holds, and the 10 s after it`,
      *before() {
        yield* filling(count, (index) => ["SET", `stock:{${index}}`, 5, "EX", 900]);
        yield* filling(count, (index) => holdOf(`{${index}}`, [`${index % 2 === 0 ? "stock" : "new"}:{${index}}`]));
      },
      requests: () => [["FLUSHALL"]],
      afterMs: 10_000,
    },
  ];
}

function holdOf(id: string, counters: readonly string[]): Words {
  return ["Q.HOLD", id, 900_000, ...counters.flatMap((key) => ["ADD", key, -1])];
}

function encode(requests: readonly Words[]): Buffer {
  const bulk = (word: string | number): string => `$${`${word}`.length}\r\n${word}\r\n`;
  return Buffer.from(requests.map((words) => `*${words.length}\r\n${words.map(bulk).join("")}`).join(""));
}

const pong = "+PONG\r\n";

class Connection {
  readonly socket: Socket;
  #tail = "";
  #answered: (tail: string) => void = () => undefined;

  constructor(port: number) {
    this.socket = connect(port, "127.0.0.1").setNoDelay().setEncoding("latin1");
    this.socket.on("data", (text: string) => {
      this.#tail = (this.#tail + text).slice(-60);
      if (this.#tail.endsWith(pong)) this.#answered(this.#tail.slice(0, -pong.length));
    });
  }

  /** Resolves with the end of the replies. */
  send(requests: Buffer): Promise<string> {
    this.#tail = "";
    this.socket.write(Buffer.concat([requests, encode([["PING"]])]));
    return new Promise((resolve) => (this.#answered = resolve));
  }
}

/** Returns the longest wait of an INCR, and the end of the replies to the requests. */
async function measure(port: number, pid: number, each: Case): Promise<readonly [ms: number, tail: string]> {
  const processorMs = (): number => parseInt(readFileSync(`/proc/${pid}/task/${pid}/schedstat`, "utf8"), 10) / 1e6;
  const other = new Connection(port);
  const clients = many(each.clients ?? 1, () => new Connection(port));
  for (const requests of each.before?.() ?? []) await other.send(encode(requests));
  const subscriber = new Connection(port);
  if (each.patterns !== undefined)
    await subscriber.send(
      encode([
        ["HELLO", 3],
        ["PSUBSCRIBE", ...each.patterns],
      ]),
    );
  await Promise.all(clients.map((client) => client.send(encode([]))));
  const [requests, increment] = [encode(each.requests()), encode([["INCR", "{script}other"]])];
  let [endMs, longestMs, tail] = [Infinity, 0, ""];
  void Promise.all(clients.map((client) => client.send(requests))).then(([last = ""]) => {
    [endMs, tail] = [performance.now() + (each.afterMs ?? 500), last];
  });
  while (performance.now() < endMs) {
    const beforeMs = processorMs();
    await other.send(increment);
    longestMs = Math.max(longestMs, processorMs() - beforeMs);
  }
  for (const { socket } of [other, subscriber, ...clients]) socket.destroy();
  return [longestMs, tail];
}

export async function benchmarkPauses(scale: number): Promise<void> {
  const rows = casesOf(scale).map((each) => ({ each, times: [] as string[], tail: "" }));
  for (const shards of [1, 2]) {
    const cluster = await startCluster(1, undefined, shards, ["--allow-flush"]);
    try {
      for (const row of rows) {
        const [ms, tail] = await measure(cluster.port("n1"), cluster.pid("n1"), row.each);
        row.times.push(ms.toFixed(0));
        row.tail = tail.trimEnd().split("\r\n").at(-1) ?? "";
      }
    } finally {
      await cluster.stop();
    }
  }
  print("\n### The longest wait of another client's INCR, ms (goal: 100)\n");
  print("| one shard | two | requests | end of the last reply |\n|--:|--:|---|---|");
  for (const { each, times, tail } of rows) print(`| ${times.join(" | ")} | ${each.name} | \`${tail}\` |`);
}
