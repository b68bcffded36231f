/**
 * Groups `large-state` and `many-retries`: one server with ten million counters beside a Redis that syncs every write,
 * and one with fifty million idempotency keys beside an empty one.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { createFirstNode } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts, TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { quipuCommand } from "quipudb/quipu-command";
import { runCommand } from "../command-run.ts";
import { fill } from "../fill.ts";
import { atFixedRate, type FixedRateRun } from "../fixed-rate.ts";
import { spread } from "../pairs.ts";
import { cpuSecondsOfOne, residentMegabytes } from "../process-usage.ts";
import { type BenchOptions, print, withRange } from "../report.ts";

const addsPerSecond = 10_000;
/** Long enough for two checkpoints. */
const steadyMs = 12_000;
/** A server is at rest when it has hardly worked for this long. */
const settleMs = 8_000;
const restingCpuShare = 0.1;

/** A key of 22 bytes. */
const keyOf = (index: number): string => `customer:${String(index).padStart(9, "0")}:api`;

/** A Quipu or Redis server that can be killed and started again. */
class Server {
  readonly ports: Readonly<Record<"resp" | "http" | "peer", number>>;
  readonly directory: string;
  readonly #command: readonly string[];
  #process: ChildProcess | undefined;

  constructor(ports: Server["ports"], directory: string, command: readonly (string | number)[]) {
    this.ports = ports;
    this.directory = directory;
    this.#command = command.map(String);
  }

  /** Resolves to the seconds until the server answers with at least `keys` keys. */
  async start(keys: number = 0): Promise<number> {
    const startMs = performance.now();
    const started = spawn(this.#command[0] as string, this.#command.slice(1), { stdio: "ignore" });
    this.#process = started;
    while (!(Number(await this.ask("DBSIZE").catch(() => NaN)) >= keys)) {
      if (started.exitCode !== null) throw new Error(`${this.#command.join(" ")} has ended with ${started.exitCode}`);
      await pause(50);
    }
    return (performance.now() - startMs) / 1000;
  }

  async kill(): Promise<void> {
    if (this.#process?.kill("SIGKILL") === true) await once(this.#process, "exit");
  }

  ask(...words: readonly string[]): Promise<unknown> {
    return RawConnection.askOnce(this.ports.resp, ...words);
  }

  /** Resolves when the merges and rewrites after a load have ended. */
  async untilAtRest(): Promise<void> {
    const cpuSeconds = (): Promise<number> => cpuSecondsOfOne(this.#process?.pid ?? 0);
    for (
      let before = -Infinity;
      (await cpuSeconds()) - before > (restingCpuShare * settleMs) / 1000;
      await pause(settleMs)
    )
      before = await cpuSeconds();
  }

  async residentBytes(): Promise<number> {
    return 1e6 * (await residentMegabytes(this.#process?.pid ?? 0));
  }
}

/** The servers of one run, in one temporary directory. */
class Servers {
  readonly #directory = new TemporaryDirectory("bench");
  readonly #all: Server[] = [];

  constructor() {
    writeFileSync(this.at("secret"), randomBytes(32).toString("hex"), { mode: 0o600 });
  }

  at(name: string): string {
    return path.join(this.#directory.path, name);
  }

  async add(kind: "quipu" | "redis", ...more: readonly (string | number)[]): Promise<Server> {
    const [resp = 0, http = 0, cluster = 0, peer = 0] = await freePorts(4);
    const directory = this.at(`${kind}-${this.#all.length}`);
    mkdirSync(directory);
    const ports = ["--resp-port", resp, "--http-port", http, "--cluster-port", cluster, "--peer-port", peer];
    const durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--repl-diskless-sync-delay", 0];
    const command =
      kind === "quipu"
        ? [quipuCommand, "start", "--data", directory, "--cluster-secret-file", this.at("secret"), ...ports]
        : ["redis-server", "--port", resp, "--bind", "127.0.0.1", "--dir", directory, ...durable];
    const server = new Server({ resp, http, peer }, directory, [...command, ...more]);
    this.#all.push(server);
    return server;
  }

  /** Adds the first node of a new cluster. */
  async addFirst(): Promise<Server> {
    const server = await this.add("quipu");
    await createFirstNode(server.directory);
    return server;
  }

  async close(): Promise<void> {
    for (const server of this.#all) await server.kill();
    this.#directory.remove();
  }
}

type Pair = readonly [ours: number, theirs: number];

function compare(what: string, pairs: readonly Pair[], target: string): void {
  const ratio = spread(pairs.map(([ours, theirs]) => ours / theirs));
  const goal = Number(target.slice(1));
  const isMissed = target.startsWith("≤") ? ratio.median > goal : ratio.median < goal;
  const [ours, theirs] = [0, 1].map((side) => withRange(spread(pairs.map((pair) => pair[side] as number)), 1));
  print(`| ${what} | ${ours} | ${theirs} | ${withRange(ratio, 2)} | ${target}${isMissed ? ": **missed**" : ""} |`);
}

async function times<Result>(count: number, run: () => Promise<Result>): Promise<readonly Result[]> {
  const results: Result[] = [];
  while (results.length < count) results.push(await run());
  return results;
}

function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: "utf8" });
  return names.reduce(
    (sum, name) => sum + (statSync(path.join(directory, name), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
}

/** Starts an empty server, sends it `count` commands, and resolves to the memory for each: at the end, and at rest. */
async function bytesForEach(
  server: Server,
  count: number,
  command: (index: number) => string,
): Promise<Readonly<Record<"busy" | "resting", number>>> {
  await server.start();
  const emptyBytes = await server.residentBytes();
  await fill(server.ports.resp, count, command);
  const busy = ((await server.residentBytes()) - emptyBytes) / count;
  await server.untilAtRest();
  return { busy, resting: ((await server.residentBytes()) - emptyBytes) / count };
}

async function untilSaved(redis: Server): Promise<void> {
  while (/(rdb_bgsave|aof_rewrite)_in_progress:1/.test(String(await redis.ask("INFO", "persistence"))))
    await pause(100);
}

function backUp(quipu: Server, location: string): ReturnType<typeof runCommand> {
  return runCommand(["backup", "create", "--to", location, "--endpoint", `http://127.0.0.1:${quipu.ports.http}`]);
}

export async function benchmarkLargeState({ pairs, scale }: BenchOptions): Promise<void> {
  const [count, servers] = [Math.round(10_000_000 * scale), new Servers()];
  try {
    const [quipu, redis] = [await servers.addFirst(), await servers.add("redis")];
    print(
      `\n### ${count.toLocaleString("en")} counters\n\n| measurement | Quipu | Redis | ratio | target |\n|---|--:|--:|--:|--:|`,
    );
    const create = (index: number): string => `INCRBY ${keyOf(index)} ${1 + (index % 1000)}\r\n`;
    const memory = [await bytesForEach(quipu, count, create), await bytesForEach(redis, count, create)] as const;
    compare("memory per key, bytes", [[memory[0].resting, memory[1].resting]], "≤ 1");
    compare("including buffers at full load", [[memory[0].busy, memory[1].busy]], "–");
    await underLoad(quipu, redis, { count, pairs, location: servers.at("backup") });
    const restart = (server: Server): Promise<number> => server.kill().then(() => server.start(count));
    const starts = await times(pairs, async (): Promise<Pair> => [await restart(quipu), await restart(redis)]);
    compare("restart after kill -9, s", starts, "≤ 0.7");
    const copy = async (server: Server): Promise<number> => {
      const seconds = await server.start(count);
      await server.kill();
      return seconds;
    };
    const restored = await servers.add("quipu");
    const { seconds } = await runCommand(["restore", "--from", servers.at("backup"), "--data", restored.directory]);
    const redisStart = spread(starts.map(([, theirs]) => theirs)).median;
    compare("restore and start vs. a Redis restart, s", [[seconds + (await copy(restored)), redisStart]], "≤ 2");
    const joined = await copy(await servers.add("quipu", "--join", `127.0.0.1:${quipu.ports.peer}`));
    await quipu.kill();
    const replica = await servers.add("redis", "--replicaof", "127.0.0.1", redis.ports.resp, "--appendonly", "no");
    compare("adding a replica, s", [[joined, await copy(replica)]], "≤ 2");
  } finally {
    await servers.close();
  }
}

async function underLoad(
  quipu: Server,
  redis: Server,
  { count, pairs, location }: { count: number; pairs: number; location: string },
): Promise<void> {
  const add = (): string => `INCR ${keyOf(Math.floor(Math.random() * count))}\r\n`;
  const both = async (
    ours: () => Promise<unknown>,
    theirs: () => Promise<unknown>,
  ): Promise<readonly [FixedRateRun, FixedRateRun]> => {
    await untilSaved(redis);
    return [
      await atFixedRate(quipu.ports.resp, addsPerSecond, add, ours),
      await atFixedRate(redis.ports.resp, addsPerSecond, add, theirs),
    ];
  };
  const row = (
    what: string,
    runs: readonly (readonly [FixedRateRun, FixedRateRun])[],
    field: keyof FixedRateRun,
    target: string,
  ): void =>
    compare(
      what,
      runs.map(([ours, theirs]) => [ours[field], theirs[field]]),
      target,
    );
  const wait = (): Promise<void> => pause(steadyMs);
  const steady = await times(pairs, () => both(wait, wait));
  row("p99 at 10,000 increments per second, ms", steady, "p99Ms", "≤ 2");
  row("maximum latency at that rate, ms", steady, "maxMs", "–");
  const saves = await times(pairs, () => {
    rmSync(location, { recursive: true, force: true });
    return both(
      () => backUp(quipu, location),
      () => redis.ask("BGSAVE").then(() => untilSaved(redis)),
    );
  });
  row("backup at that rate vs. BGSAVE, s", saves, "seconds", "≤ 2");
  row("p99 during the backup, ms", saves, "p99Ms", "≤ 2");
  const wholeBytes = bytesIn(location);
  await backUp(quipu, location);
  const beforeBytes = bytesIn(location);
  await fill(quipu.ports.resp, Math.round(count / 100), add);
  await backUp(quipu, location);
  compare(
    "backup after 1% changed vs. Quipu's full backup, MB",
    [[(bytesIn(location) - beforeBytes) / 1e6, wholeBytes / 1e6]],
    "≤ 0.1",
  );
}

const hexPairs = Array.from({ length: 0x1_0000 }, (_, value) => value.toString(16).padStart(4, "0"));

/** Returns a text like a random UUID, which is different for each index. */
function uuidOf(index: number): string {
  const [high, low] = [Math.imul(index, 0x9e3779b1), Math.imul(index ^ (index >>> 13), 0x85ebca6b)];
  const [a, b, c, d] = [hexPairs[high >>> 16], hexPairs[high & 0xffff], hexPairs[low >>> 16], hexPairs[low & 0xffff]];
  return `${a}${b}-${c}-4000-a000-${d}${a}${c}`;
}

const countersOfRetries = 1_000;
const requestOf = (index: number): readonly string[] => [
  "Q.ONCE",
  uuidOf(index),
  "INCR",
  `usage:${index % countersOfRetries}`,
];

export async function benchmarkManyRetries({ pairs, scale }: BenchOptions): Promise<void> {
  const [count, timed, servers] = [Math.round(50_000_000 * scale), 1_000_000, new Servers()];
  const send = (index: number): string => `${requestOf(index).join(" ")}\r\n`;
  let sent = count;
  /** Resolves to thousands of requests a second. */
  const rate = async (server: Server, requests: number): Promise<number> => {
    const [startMs, from] = [performance.now(), sent];
    sent += requests;
    await fill(server.ports.resp, requests, (index) => send(from + index));
    return requests / (performance.now() - startMs);
  };
  try {
    const full = await servers.addFirst();
    const { busy, resting: bytes } = await bytesForEach(full, count, send);
    print(
      `\n### ${count.toLocaleString("en")} idempotency keys\n\n| measurement | Quipu | baseline | ratio | target |\n|---|--:|--:|--:|--:|`,
    );
    print(`| memory per key, bytes | ${bytes.toFixed(1)} | | | ≤ 8${bytes > 8 ? ": **missed**" : ""} |`);
    print(`| including buffers at full load | ${busy.toFixed(1)} | | | – |`);
    print(`| disk per key, bytes | ${(bytesIn(full.directory) / count).toFixed(0)} | | | – |`);
    const rates = await times(pairs, async (): Promise<Pair> => {
      const empty = await servers.addFirst();
      await empty.start();
      await rate(empty, timed / 5);
      const theirs = await rate(empty, timed);
      await empty.kill();
      return [await rate(full, timed), theirs];
    });
    compare("Q.ONCE vs. an empty server, thousands per second", rates, "≥ 0.7");
    await full.kill();
    print(`| restart after kill -9, s | ${(await full.start(countersOfRetries)).toFixed(1)} | | | – |`);
    for (let trial = 0; trial < 1_000; trial++) {
      const index = Math.floor(Math.random() * count);
      const reply = await full.ask(...requestOf(index));
      if (reply !== Math.floor(index / countersOfRetries) + 1)
        throw new Error(`a retry of request ${index} got ${String(reply)}`);
    }
  } finally {
    await servers.close();
  }
}
