/** The two shards of a merge have the same rules when one takes over. Otherwise ended windows would close under the wrong ones. */
import { ClusterHandler } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import { changeRules, readNow, type RequestHandler, submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { PlacedCluster } from "@quipu/simulator/testing";
import type { Command } from "@quipu/state";
import { expect, test } from "vitest";
import { requestMerge } from "../src/admin/merge-shards.ts";

const windowMs = 10_000;
const offsets = [{ fromMs: 0, offsetMs: 0 }];
const window = { unit: "ms", count: windowMs, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 2 ** 48 } as const;
const rule = { database: 0, prefix: text("key"), window };
const keep: Command = { type: "adoptRules", database: null, list: { version: 1, rules: [{ ...rule, keep: 9 }] } };
const keepNone: Command = { type: "adoptRules", database: null, list: { version: 2, rules: [rule] } };

/** Starts a node with two shards that keep their windows. Shard 1 has a counter. */
async function started() {
  const cluster = new PlacedCluster(1, { shards: 2, initialEngine: "local" });
  cluster.isAlone = true;
  await cluster.startAll();
  const shards = cluster.host(1).up.openShards;
  if (shards === undefined) throw new Error("no shards");
  const send = async (handler: RequestHandler, command: Command): Promise<string | undefined> => {
    const outcome = (await cluster.result(submit(handler, command)))?.outcome;
    return outcome?.type === "error" ? outcome.code : outcome?.type;
  };
  const [target, source] = [shards.of(0), shards.of(1)];
  for (const { handler } of [target, source]) {
    await send(handler, keep);
    await send(handler, { type: "settleWindows", database: null, version: 1 });
  }
  await cluster.count(1, cluster.keyOf(1));
  return { cluster, shards, target, source, send };
}

test("a window that ends on a frozen source is kept, even if KEEP is removed before the takeover", async () => {
  const { cluster, shards, target, source, send } = await started();
  const key = text(cluster.keyOf(1));
  const { handler } = target;
  const pass = handler.submit.bind(handler);
  const held: Parameters<typeof pass>[] = [];
  handler.submit = (...request): void => {
    const isStep = request[2].type === "write" && request[2].command.type === "merge";
    if (isStep && source.machine.isFrozen) held.push(request);
    else pass(...request);
  };
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.until(() => held.length > 0);
  await cluster.run(windowMs);
  const answer = await send(handler, keepNone);
  handler.submit = pass;
  for (const request of held) pass(...request);
  await cluster.until(() => shards.map.shards.length === 1);

  await send(handler, keepNone);
  expect(target.machine.rules.list.version).toBe(2);
  const range = { afterMs: 0, untilMs: Number.MAX_SAFE_INTEGER };
  const read = await cluster.result(readNow(handler, { type: "windows", database: 0, key, range }));
  expect(read?.outcome).toMatchObject({ items: [{}, {}, { items: [{ items: [{}, {}, { value: 1 }, {}, {}, {}] }] }] });
  expect(answer).toBe("OVERLOADED");
  cluster.allFine();
});

test.each(["source", "target"])("if only the %s has new rules, the source serves on until both do", async (first) => {
  const { cluster, shards, target, source, send } = await started();
  const [ahead, behind] = first === "source" ? [source, target] : [target, source];
  await send(ahead.handler, keepNone);
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.run(3_000);
  expect([shards.map.mergeOf(1)?.phase, source.machine.isFrozen]).toEqual(["certain", false]);
  await send(behind.handler, keepNone);
  await cluster.until(() => shards.map.shards.length === 1);
  cluster.allFine();
});

test("a change that reaches the source just before the freeze reaches the target too", async () => {
  const { cluster, shards, target, source, send } = await started();
  const { handler } = source;
  const pass = handler.submit.bind(handler);
  handler.submit = (...request): void => {
    if (request[2].type === "write" && request[2].command.type === "merge") {
      handler.submit = pass;
      void submit(handler, keepNone);
    }
    pass(...request);
  };
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.run(3_000);
  expect([source.machine.rules.list.version, source.machine.isFrozen]).toEqual([2, false]);
  await send(target.handler, keepNone);
  await cluster.until(() => shards.map.shards.length === 1);
  cluster.allFine();
});

test("after a failed attempt, the target takes the new rules of the source while the copy begins again", async () => {
  const { cluster, shards, target, source, send } = await started();
  const [toSource, toTarget] = [source.handler.submit.bind(source.handler), target.handler.submit.bind(target.handler)];
  const stepOf = (request: Parameters<typeof toSource>[2]): string | undefined =>
    request.type === "write" && request.command.type === "merge" ? request.command.step.type : undefined;
  const held: Parameters<typeof toTarget>[] = [];
  let hasFailed = false;
  source.handler.submit = (...request): void => {
    if (stepOf(request[2]) === "freeze" && !hasFailed) {
      hasFailed = true;
      // A flush ends the attempt.
      void submit(source.handler, { type: "flush", database: 5 });
      void submit(source.handler, keepNone);
    }
    toSource(...request);
  };
  target.handler.submit = (...request): void =>
    hasFailed && stepOf(request[2]) === "import" ? void held.push(request) : toTarget(...request);
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.until(() => held.length > 0);
  expect(await send(target.handler, keepNone)).toBe("integer");
  target.handler.submit = toTarget;
  for (const request of held) toTarget(...request);
  await cluster.until(() => shards.map.shards.length === 1);
  cluster.allFine();
});

test("a change of rules that meets the end of a merge is told to retry, and that helps", async () => {
  const { cluster, shards, source } = await started();
  const { clock } = cluster;
  const options = { node: cluster.host(1).up, clock, random: new SeededRandom(1), onHandler: () => undefined };
  const port = { replica: new ClusterHandler({ ...options, protocol: "two" }).handler, clock };
  const removeKeep = () => cluster.result(changeRules(port, { database: 0, change: () => [rule], force: true }));
  const pass = source.handler.submit.bind(source.handler);
  const held: Parameters<typeof pass>[] = [];
  source.handler.submit = (...request): void =>
    request[2].type === "write" && request[2].command.type === "merge" ? void held.push(request) : pass(...request);
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.until(() => held.length > 0);
  await expect(removeKeep()).rejects.toThrow("two shards are merging; retry");
  source.handler.submit = pass;
  for (const request of held) pass(...request);
  await cluster.until(() => shards.map.shards.length === 1);
  expect(await removeKeep()).toBe(true);
});
