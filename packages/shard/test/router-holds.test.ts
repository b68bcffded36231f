/**
 * Checks which commands of a caller wait for its Q.RELEASE. The test plays the coordinator, and decides when a release
 * is done.
 */
import { keySlot } from "@quipu/routing";
import { type Command, type Operation } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { Router } from "../src/mod.ts";
import type { ShardHandler } from "../src/requests/caller.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { shareHold } from "../src/transactions/hold-shares.ts";
import { memoryShards } from "./memory-shards.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);
const add = (key: string): Command => ({ type: "add", database: 0, key: text(key), delta: 1 });
const release = (id: string): Operation => ({ type: "release", database: 0, key: text(id), parts: 0 });

/**
 * Makes holds, each on one counter. If `hasReplicas` is false, the router cannot read the shards' state, as on a
 * forwarding node.
 */
async function world(hasReplicas: boolean, holds: Readonly<Record<string, string>>) {
  const shards = await memoryShards(4);
  const logged = (slot: number): ShardHandler => shards.handler(shards.map.shardOf(slot));
  for (const [id, counter] of Object.entries(holds)) {
    const amounts = [{ key: text(counter), delta: 1 }];
    const terms = { lifetimeMs: 60_000, owner: null, upTo: false, spread: null };
    for (const command of shareHold({ type: "hold", database: 0, key: text(id), amounts, ...terms }).operations) {
      if (command.type === "hold")
        logged(keySlot(command.key)).submit(new RecordingCaller(), 0, { type: "write", command });
    }
  }
  await shards.clock.settle();
  const handler = (shard: number): ShardHandler => {
    const replica = shards.handler(shard);
    const remoteShard = { submit: replica.submit.bind(replica), stampNowMs: () => replica.stampNowMs() };
    return hasReplicas ? replica : (remoteShard as ShardHandler);
  };
  const running: (() => void)[] = [];
  const router = new Router({
    shards: { map: shards.map, handler },
    transactions: { run: (_, answer) => void running.push(() => answer({ type: "integer", value: 1 })) },
    clock: shards.clock,
  });
  const caller = new RecordingCaller();
  return {
    caller,
    running,
    async send(...commands: readonly Command[]): Promise<void> {
      commands.forEach((command, tag) => router.submit(caller, tag, { type: "write", command }));
      await shards.clock.settle();
    },
    async finish(): Promise<void> {
      for (const end of running.splice(0)) end();
      await shards.clock.settle();
    },
    exists: (key: string): boolean =>
      shards.machines.some((machine) => machine.read({ type: "get", database: 0, key: text(key) }).type !== "nil"),
  };
}

describe.each([
  { node: "a node with replicas", hasReplicas: true },
  { node: "a guest", hasReplicas: false },
])("on $node", ({ hasReplicas }) => {
  test("only commands on the counters of a hold wait for its release", async () => {
    const { caller, running, send, finish, exists } = await world(hasReplicas, { one: "a", two: "b", three: "a" });
    const once = { type: "once", id: text("x"), retentionMs: 1_000, bornAtMs: null } as const;
    await send(release("one"), { ...once, command: release("two") }, release("three"), add("a"), add("b"), add("c"));
    expect([running.length, ...["a", "b", "c"].map(exists)]).toEqual([2, false, false, true]);
    await finish();
    expect([running.length, ...["a", "b"].map(exists)]).toEqual([1, false, true]);
    await finish();
    expect(caller.replies).toEqual(["0:1", "1:1", "2:1", "3:1", "4:1", "5:1"]);
  });

  test.each([
    ["in a session, only those of the same hold", undefined, [2, 1]],
    ["under Q.ONCE, all", true, [1, 1]],
  ] as const)("releases on one counter wait for each other: %s", async (_, forgetsRefusals, counts) => {
    const { running, send, finish } = await world(hasReplicas, { one: "a", two: "a" });
    const alone = (id: string, at: number): Command => ({
      ...{
        type: "once",
        id: text(`${at}`),
        retentionMs: 1_000,
        bornAtMs: null,
        ...(forgetsRefusals && { forgetsRefusals }),
      },
      command: { type: "transaction", watches: [], conditions: [], atomicity: "all", operations: [release(id)] },
    });
    await send(...["one", "two", "one"].map(alone));
    const first = running.length;
    await finish();
    expect([first, running.length]).toEqual(counts);
  });

  test("all commands wait for the release of a hold that does not exist yet", async () => {
    const { caller, running, send, finish, exists } = await world(hasReplicas, { two: "b" });
    await send(add("a"), release("one"), release("two"), add("c"));
    expect([running.length, ...["a", "c"].map(exists)]).toEqual([1, true, false]);
    await finish();
    await finish();
    expect(caller.replies).toEqual(["0:1", "1:1", "2:1", "3:1"]);
  });
});
