/** The steps of a request are a setting, and a replay gives each request the budget that it first had. */
import path from "node:path";
import { silentLog } from "@quipu/platform/process/log";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, onTestFinished, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { open } from "../src/embedded/open.ts";
import { openNode } from "../src/node/node.ts";

const root = temporaryDirectory();

async function start(name: string, flags: object): Promise<(...words: readonly string[]) => Promise<string>> {
  const all = { data: path.join(root, name), "resp-port": 0, "checkpoint-seconds": 3_600, ...flags };
  const configuration = loadConfiguration({ flags: all, environment: {} });
  const node = await openNode({ configuration, log: silentLog, onFatal: (error) => expect.unreachable(String(error)) });
  const connection = await RawConnection.open(node.endpoints.resp.port);
  onTestFinished(async () => {
    connection.close();
    await node.close();
  });
  return async (...words) => JSON.stringify(await connection.ask(...words).catch(String));
}

/** Takes about three million steps, and little time. */
const burn = "local s = ('x'):rep(1e6) for i = 1, 95 do s:len() end";
const adding = `${burn} return redis.call('INCR', KEYS[1])`;
const raised = { "request-steps": 4_000_000 };

test.each([1, 4])("with %i shards, a replay after a crash keeps the budget of each request", async (shards) => {
  const [low, high, again] = ["low", "high", "again"].map((name) => `${name}-${shards}`) as [string, string, string];
  const crash = (from: string, to: string): void => copyWithoutLock(path.join(root, from), path.join(root, to));
  const runAll = async (ask: Awaited<ReturnType<typeof start>>): Promise<readonly string[]> => [
    await ask("EVAL", adding, "1", "a"),
    await ask("EVAL", adding, "2", "a", "b"),
    await ask("EVAL_RO", `${burn} return 7`, "1", "a"),
  ];
  const refused = Array<unknown>(3).fill(expect.stringContaining("raise request-steps"));
  expect(await runAll(await start(low, { shards }))).toEqual(refused);

  crash(low, high);
  expect(await runAll(await start(high, { ...raised, "change-settings": "request-steps" }))).toEqual(["1", "2", "7"]);

  crash(high, again);
  const ask = await start(again, { "request-steps": 100_000, "change-settings": "request-steps" });
  expect(await ask("INCR", "a")).toBe("3");
  expect(await runAll(ask)).toEqual(refused);
});

test("by default, a limiter can sum up and remove 20,000 permits that have ended together", async () => {
  const ask = await start("limiter", {});
  const member = (at: number): readonly string[] => [`${at}`, `\x10${`${at}`.padStart(16, "x")}\x01\0\0\0`];
  for (let from = 0; from < 20_000; from += 1_000)
    await ask("ZADD", "taken", ...Array.from({ length: 1_000 }, (_, at) => member(from + at)).flat());
  const script = `local back = 0
    for _, m in ipairs(redis.call('ZRANGEBYSCORE', KEYS[1], 0, 1e9)) do local _, n = struct.unpack('Bc0I', m) back = back + n end
    redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, 1e9)
    return back`;
  expect(await ask("EVAL", script, "1", "taken")).toBe("20000");
});

test("the setting has a ceiling, also for an embedded node", async () => {
  await expect(start("above", { "request-steps": 4_000_001 })).rejects.toThrow("request-steps");
  await expect(open({ memory: true, requestSteps: 4_000_001 })).rejects.toThrow("requestSteps must be an integer from");
});
