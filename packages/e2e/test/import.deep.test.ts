/**
 * `quipu import`, `export` as their users run them: the guide as it is written, Ctrl-C, kill -9 and a server that is
 * killed meanwhile.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { mkdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { freePorts, type LocalService, startRedis } from "@quipu/processes";
import { turnsIn } from "@quipu/testkit/fixtures/guide-page";
import { hasRedis } from "@quipu/testkit/fixtures/real-redis";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { Pipeline } from "quipudb-client/pipeline";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import type { Progress } from "@quipu/connectors/import-export/import-directory";
import { parseRedisAddress } from "@quipu/connectors/import-export/redis-source";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";

const root = temporaryDirectory();
const program = path.resolve(import.meta.dirname, "../../server/bin/quipu");
const run = promisify(execFile);

describe.skipIf(!hasRedis())("with a real Redis", () => {
  let redis: LocalService;
  let link: Pipeline;
  let server: ChildServer;

  beforeAll(async () => {
    redis = await startRedis();
    link = await Pipeline.open(parseRedisAddress(address()));
    const extraArguments = ["--log-level", "warn"];
    server = await ChildServer.start({ dataDirectory: path.join(root, "data"), extraArguments });
  });

  afterAll(async () => {
    link.close();
    server.killNow();
    await redis.stop();
  });

  const address = (): string => `redis://127.0.0.1:${redis.ports[0]}`;
  const environment = (): NodeJS.ProcessEnv => ({ ...process.env, QUIPU_ENDPOINT: server.url });

  /** In a shell with the functions that the guide defines. redis-cli replies as on a terminal. */
  async function inShell(command: string, directory: string): Promise<string> {
    const functions = [
      `old() { redis-cli --no-raw -p ${redis.ports[0]} "$@"; }`,
      `redis() { redis-cli --no-raw -p ${server.respPort} "$@"; }`,
      `quipu() { ${program} "$@"; }`,
    ];
    const script = [...functions, command.replaceAll("127.0.0.1:6379", `127.0.0.1:${redis.ports[0]}`)].join("\n");
    const { stdout } = await run("bash", ["-c", script], { cwd: directory, env: environment() });
    return stdout.trimEnd().replaceAll(`127.0.0.1:${redis.ports[0]}`, "127.0.0.1:6379");
  }

  test("the guide from Redis to Quipu happens as it is written", async () => {
    const page = readFileSync(path.resolve(import.meta.dirname, "../../../docs/guides/from-redis.md"), "utf8");
    const turns = turnsIn(page);
    const directory = path.join(root, "guide");
    mkdirSync(directory);
    expect(turns.length).toBeGreaterThan(9);
    const withoutTimes = (text: string): string => text.replaceAll(/in [\d.]+ s \([\d,]+\/s\)/g, "in TIME");
    for (const { command, reply } of turns) {
      expect(withoutTimes(await inShell(command, directory)), command).toBe(withoutTimes(reply));
    }
  });

  test("an RDB file is loaded by a Redis server, which the message names and which leaves the file as it is", async () => {
    await link.run("SET", "file:a", "41");
    await link.run("SET", "file:b", "42", "PX", "1");
    await link.run("SAVE");
    const [, directory] = (await link.run("CONFIG", "GET", "dir")) as readonly Uint8Array[];
    const file = path.join(Buffer.from(directory ?? []).toString(), "dump.rdb");
    const before = readFileSync(file);
    const { stderr } = await runCli(["import", file], { QUIPU_ENDPOINT: server.url });
    const command = /\((redis-server .*)\)/.exec(stderr)?.[1] ?? "";
    const [port = 0] = await freePorts(1);
    const loaded = spawn("bash", ["-c", `exec ${command.replace("6380", String(port))}`], { stdio: "ignore" });
    const ended = new Promise((resolve) => loaded.once("exit", resolve));
    try {
      const there = await vi.waitFor(() => Pipeline.open(parseRedisAddress(`redis://127.0.0.1:${port}`)), 20_000);
      there.close();
      const words = [
        "import",
        `redis://127.0.0.1:${port}`,
        "--match",
        "file:*",
        "--state",
        path.join(root, "from-file"),
      ];
      expect((await run(program, words, { env: environment() })).stdout).toContain("created: 1");
    } finally {
      loaded.kill("SIGTERM");
      await ended;
    }
    expect(readFileSync(file).equals(before)).toBe(true);
  });

  test("stopped by Ctrl-C, by kill -9, and by the death of the server, each count arrives once", async () => {
    const keys = 20_000;
    const fill = (command: string, amount: number): Promise<unknown> =>
      link.run("EVAL", `for i=1,${keys} do redis.call('${command}', 'n:'..i, ${amount}) end`, "0");
    await fill("SET", 7);
    let expected = 7;
    for (const interrupt of ["SIGINT", "SIGKILL", "server"] as const) {
      const first = startImport("n:*");
      await first.isWriting();
      if (interrupt === "server") {
        await server.stop("SIGKILL");
        await server.restart();
      } else first.process.kill(interrupt);
      // The SDK waits for the server. The others did end early.
      expect(await first.ended, interrupt).toBe({ SIGINT: 1, SIGKILL: null, server: 0 }[interrupt]);
      // Redis goes on meanwhile.
      await fill("INCRBY", 5);
      expected += 5;
      expect(await startImport("n:*").ended, interrupt).toBe(0);
      expect(await countOfOthers(keys, expected), `after ${interrupt}`).toBe(0);
      await fill("INCRBY", 3);
      expected += 3;
    }
  });

  test("no database is left out without a word, and each arrives in the database with its number", async () => {
    const quipu = (...words: readonly string[]): ReturnType<typeof runCli> =>
      runCli(words, { QUIPU_ENDPOINT: server.url });
    const directory = path.join(root, "databases");
    mkdirSync(directory);
    const shell = (command: string): Promise<string> => inShell(command, directory);
    await shell(
      "old -n 2 MSET credit 250 plan 1 invoice:1 9; old -n 2 HSET user logins 1; redis Q.RULE SET invoice: ONLYUP",
    );
    const refused = { code: 2, stderr: expect.stringMatching(/has keys in databases? (0, )?2, /) };
    expect(await quipu("import", address(), "--verify")).toMatchObject(refused);
    const words = ["import", `${address()}/2`, "--counters", "credit", "--state", path.join(directory, "state")];
    expect(await quipu(...words)).toMatchObject({ code: 0, stdout: expect.stringContaining("created: 4") });
    await shell("old -n 2 MSET credit 255 plan 2; redis -n 2 INCR credit");
    expect(await quipu(...words)).toMatchObject({ code: 0 });
    expect(await shell("redis --raw -n 2 MGET credit plan invoice:1; redis --raw EXISTS credit")).toBe("256\n2\n9\n0");
    expect(await quipu("export", "--format", "csv")).toMatchObject({ ...refused, stdout: "" });
    expect(await quipu("export", "--prefix", "other")).toMatchObject({ code: 0 });
    await shell("quipu export --database 2 two.jsonl && quipu import two.jsonl --database 3");
    await shell("quipu export --database 3 --format redis | old --pipe");
    expect(await shell("old --raw -n 3 GET credit")).toBe("256");
  });

  interface RunningImport {
    readonly process: ChildProcess;
    readonly ended: Promise<number | null>;
    /** Resolves when all of Redis is read, and the changes have begun. */
    isWriting(): Promise<void>;
  }

  function startImport(match: string): RunningImport {
    const process = spawn(program, ["import", address(), "--match", match, "--counters", match], {
      cwd: root,
      env: environment(),
      stdio: "ignore",
    });
    return {
      process,
      ended: new Promise((resolve) => process.once("exit", (code) => resolve(code))),
      isWriting: () =>
        vi.waitFor(
          () => {
            const progress = JSON.parse(
              readFileSync(path.join(root, "quipu-import", "import.json"), "utf8"),
            ) as Progress;
            expect(progress.readAtMs).not.toBeNull();
          },
          { timeout: 30_000, interval: 2 },
        ),
    };
  }

  /** Counts the counters `n:1`, `n:2` … whose value is not `expected`. */
  async function countOfOthers(keys: number, expected: number): Promise<number> {
    const client = await connect(server.url);
    const names = Array.from({ length: keys }, (_, index) => `n:${index + 1}`);
    // One command names at most 16,384 keys.
    const values = [
      ...(await client.getMany(names.slice(0, keys / 2))),
      ...(await client.getMany(names.slice(keys / 2))),
    ];
    await client.close();
    return values.filter((value) => value !== BigInt(expected)).length;
  }
});
