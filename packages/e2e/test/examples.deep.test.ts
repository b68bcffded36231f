/** The example programs, as real processes against a real server. */
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { type CliResult, runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { afterAll, beforeAll, expect, test } from "vitest";

const root = temporaryDirectory();
const token = "the-token-of-the-admin-of-this-test";
let server: ChildServer;

beforeAll(async () => {
  server = await ChildServer.start({
    dataDirectory: path.join(root, "data"),
    environment: { QUIPU_ADMIN_SECRET: token },
  });
});
afterAll(() => server.killNow());

function runExample(args: readonly string[], environment: Readonly<Record<string, string>> = {}): Promise<CliResult> {
  const options = { cwd: path.resolve(import.meta.dirname, "../../.."), env: { ...process.env, ...environment } };
  return new Promise((resolve) => {
    execFile("npm", ["run", "--silent", "example", "--", ...args], options, (error, stdout, stderr) => {
      resolve({ code: error === null ? 0 : Number(error.code), stdout, stderr });
    });
  });
}

const status = (): readonly string[] => ["status", "--output", "json", "--endpoint", server.httpUrl];
const withToken = (args: readonly string[]): Promise<CliResult> =>
  runExample([...args, "--endpoint", server.httpUrl], { QUIPU_TOKEN: token });

test.each([
  [["replay", "x", "--field", "agent"], /path, status, client/],
  [["bench", "--callers", "many"], /from 1 to 16384/],
  [["replay", "no-such-file"], /cannot read no-such-file/],
])("%j gives a hint and exit code 2", async (args, message) => {
  expect(await runExample(args)).toMatchObject({ code: 2, stdout: "", stderr: expect.stringMatching(message) });
});

test("replay counts a log, reports invalid lines, and prints no control characters", async () => {
  const hit = (target: string): string => `1.2.3.4 - - [17/May/2015:10:05:03 +0000] "GET ${target} HTTP/1.1" 200 5`;
  const lines = [hit("/a"), hit("/b"), "no access log", hit("/a"), "", hit("/\u001b[31mred"), hit("/a")];
  const file = path.join(root, "access.log");
  writeFileSync(file, `${lines.join("\n")}\n`);
  const table = await withToken(["replay", file, "--field", "path", "--prefix", "t:"]);
  expect(table.code).toBe(0);
  expect(table.stdout).toMatch(/^ +3 {2}\/a$/m);
  expect(table.stdout).toMatch(/5 hits of/);
  expect(table.stdout).toMatch(/2 lines were skipped.*line 3: no access log/);
  expect(table.stdout).not.toContain("\u001b");
  const again = await withToken(["replay", file, "--prefix", "t:", "--top", "1", "--output", "json"]);
  expect(JSON.parse(again.stdout)).toMatchObject({
    hits: 5,
    linesRefused: 2,
    firstRefused: { line: 3 },
    top: [{ value: "/a", key: "t:path:/a", count: "6" }],
  });
});

test("bench prints rate and latencies, and deletes its counters", async () => {
  const keysOf = async (): Promise<unknown> =>
    (JSON.parse((await runCli(status(), { QUIPU_TOKEN: token })).stdout) as { shards: { keys: number }[] }).shards[0]
      ?.keys;
  const before = await keysOf();
  const result = await withToken(["bench", "--callers", "8", "--keys", "5", "--seconds", "1", "--output", "json"]);
  expect(result.code).toBe(0);
  const figures = JSON.parse(result.stdout) as Record<string, number>;
  expect(figures["adds"]).toBeGreaterThan(100);
  expect(figures["p99Ms"]).toBeGreaterThanOrEqual(figures["p50Ms"] as number);
  expect(await keysOf()).toBe(before);
});

test("a quipu:// endpoint is used directly", async () => {
  const endpoint = `quipu://:${token}@127.0.0.1:${server.respPort}`;
  const result = await runExample(["bench", "--seconds", "1", "--callers", "2", "--endpoint", endpoint]);
  expect(result).toMatchObject({ code: 0, stdout: expect.stringMatching(/^p99/m) });
});
