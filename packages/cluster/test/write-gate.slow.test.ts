/** After a standby has been promoted, clients cannot change the old cluster in any way. */
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { type HandlerRequest, WriteGate } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { type Command, type Operation, systemDatabase } from "@quipu/state";
import { expect, test } from "vitest";
import { ClusterHandler } from "../src/mod.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const add = (key: string, database = 0): Operation => ({ type: "add", database, key: bytes(key), delta: 1 });

test.each([1, 4])("a closed gate refuses changes and linearizable reads of counters (%i shards)", async (shards) => {
  const cluster = new TestCluster(1, {
    shards,
    settings: { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } },
  });
  const gate = new WriteGate();
  void cluster.start(1, false, { gate });
  await cluster.until(() => cluster.host(1).node?.isServing === true);
  const node = cluster.host(1).up;
  const { handler } = new ClusterHandler({
    node,
    clock: cluster.clock,
    random: new SeededRandom(1),
    protocol: "two",
    gate,
  });
  const ask = (command: Command): Promise<string> => send({ type: "write", command });
  const send = async (request: HandlerRequest): Promise<string> => {
    const caller = new RecordingCaller();
    handler.submit(caller, 1, request);
    await cluster.until(() => caller.replies.length > 0);
    return (caller.replies[0] as string).slice(2);
  };
  const all: Command = {
    ...({ type: "transaction", watches: [], conditions: [], atomicity: "all" } as const),
    operations: ["a", "b", "c", "d", "e"].map((key) => add(key)),
  };
  expect(await ask(add("a"))).toBe("1");
  expect(await ask(all)).toBe("[2 1 1 1 1]");
  gate.close("replaced", new QuipuError("READ_ONLY", "another cluster has taken over"));
  expect(await ask(add("a"))).toBe("!READ_ONLY/definite");
  expect(await ask(all)).toBe("!READ_ONLY/definite");
  const get = { type: "get", database: 0, key: bytes("a") } as const;
  const many = { type: "getMany", database: 0, keys: ["a", "b", "c", "d"].map(bytes) } as const;
  for (const operation of [get, many, { type: "databaseSize", database: 0 } as const]) {
    expect(await send({ type: "read", operation })).toBe("!READ_ONLY/definite");
    expect(await send({ type: "readInOrder", operation })).toBe("!READ_ONLY/definite");
    expect(await ask(operation)).toBe("!READ_ONLY/definite");
    expect(await send({ type: "readAfter", position: lsn(0), operation })).not.toContain("!");
  }
  expect(handler.readableNow()).toBeUndefined();
  expect(await ask(add("nodes", systemDatabase))).toBe("1");
  gate.open("replaced");
  expect(await ask(all)).toBe("[3 2 2 2 2]");
});

test.each([1, 4])("a closed gate knows when what has passed it is answered (%i shards)", async (shards) => {
  const cluster = new TestCluster(3, {
    shards,
    settings: { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } },
  });
  const gate = new WriteGate();
  for (const number of [1, 2, 3]) void cluster.start(number, false, number === 1 ? { gate } : {});
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
  const { clock } = cluster;
  const { handler } = new ClusterHandler({
    node: cluster.host(1).up,
    clock,
    random: new SeededRandom(1),
    protocol: "two",
    gate,
  });
  const all: Command = {
    ...({ type: "transaction", watches: [], conditions: [], atomicity: "all" } as const),
    operations: ["a", "b", "c", "d", "e"].map((key) => add(key)),
  };
  for (const command of [add("a"), all]) {
    gate.open("replaced");
    const caller = new RecordingCaller();
    handler.submit(caller, 1, { type: "write", command });
    gate.close("replaced", new QuipuError("READ_ONLY", "another cluster has taken over"));
    const closedMs = clock.monotonicMs();
    expect(gate.hasAnsweredUntil(closedMs)).toBe(false);
    await cluster.until(() => gate.hasAnsweredUntil(closedMs));
    expect(caller.replies).toEqual([expect.not.stringContaining("!")]);
  }
  await cluster.run(10_000);
  expect(gate.admitted.size).toBe(0);
});
