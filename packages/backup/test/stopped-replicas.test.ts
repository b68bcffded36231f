/**
 * An exception in apply stops one replica. It copies the state of another replica, or continues when the command is
 * voided.
 */
import { ClusterHandler, type ClusterNodeOptions } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { type RequestHandler, storeVoided } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { type ApplyFailure, type Command, CounterMachine, operationsOf } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { recordsOf } from "../src/format/backup.ts";
import { during, sourceOf } from "./memory-backup.ts";

/** An addition of this amount throws, after it has changed its counter. */
const poison = 13;

function beforeApply(command: Command): void {
  if (operationsOf(command).some((each) => each.type === "add" && each.delta === poison)) throw new Error("a bug");
}

const withBug: Partial<ClusterNodeOptions> = {
  settings: { machine: { beforeApply } },
  onApplyFailure: () => undefined,
};

const failureOf = (cluster: TestCluster, number: number): ApplyFailure | undefined =>
  cluster.host(number).node?.openShard?.failure;
const areServing = (cluster: TestCluster): boolean =>
  cluster.hosts.every(({ node }) => node?.openShard?.isServing === true);

/** Submits all in one turn, so that those of one shard are in one record. */
async function addAll(
  cluster: TestCluster,
  handler: RequestHandler,
  ...additions: [string, number][]
): Promise<string[]> {
  const caller = new RecordingCaller();
  for (const [tag, [key, delta]] of additions.entries()) {
    const bytes = new TextEncoder().encode(key);
    handler.submit(caller, tag, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta });
  }
  await cluster.until(() => caller.replies.length === additions.length);
  return caller.replies;
}

async function voidFailed(cluster: TestCluster): Promise<void> {
  const { position, commandId } = failureOf(cluster, 1) as ApplyFailure;
  const metadata = cluster.host(1).up.metadata as MetadataStore;
  await during(
    cluster,
    storeVoided(metadata, { shard: 0, position, commandId: commandId as NonNullable<typeof commandId> }),
  );
}

async function crashAndStart(cluster: TestCluster, options: Partial<ClusterNodeOptions> = {}): Promise<void> {
  for (const { number } of cluster.hosts) cluster.crash(number);
  await during(cluster, Promise.all(cluster.hosts.map(({ number }) => cluster.start(number, false, options))));
}

test("a replica that alone has the bug copies the state of the others", async () => {
  const cluster = new TestCluster(3);
  await during(cluster, Promise.all([cluster.start(1, false, withBug), cluster.start(2), cluster.start(3)]));
  expect(await cluster.add(1, "a", poison)).toBe("1:!INDOUBT/unknown");
  expect(await cluster.read(1, "a")).toBe("1:!REPLICA_STOPPED/definite");
  await cluster.until(() => areServing(cluster));
  expect(await cluster.add(1, "a")).toBe("1:14");
  expect(cluster.host(1).up.shard.status).toMatchObject({ applyFailures: 1, snapshotsInstalled: 1 });
  expect(new Set(await cluster.hashes()).size).toBe(1);
  expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
});

describe.each([
  ["a single server", 1, "local"],
  ["a cluster", 3, "raft"],
])("%s in which no replica can apply a command", (_, nodes, initialEngine) => {
  async function stopped(shards = 1): Promise<TestCluster> {
    const cluster = new TestCluster(nodes, { ...withBug, shards, initialEngine });
    cluster.isAlone = nodes === 1;
    await cluster.startAll();
    const { handler } = cluster.host(1).up;
    // With two shards, "b" and "c" are on the first one.
    expect(await addAll(cluster, handler, ["b", 1], ["b", poison], ["c", 2])).toEqual([
      "0:1",
      "1:!INDOUBT/unknown",
      "2:!INDOUBT/unknown",
    ]);
    await cluster.until(() => cluster.hosts.every(({ number }) => failureOf(cluster, number) !== undefined));
    return cluster;
  }

  test("stores nothing, starts again, serves its other shard, and goes on when the command is voided", async () => {
    const cluster = await stopped(2);
    const { position } = failureOf(cluster, 1) as ApplyFailure;
    await during(cluster, cluster.host(1).up.checkpoint());
    await cluster.stop(1);
    await during(cluster, cluster.start(1));
    expect(failureOf(cluster, 1)).toMatchObject({ position, commandId: { lsn: position, command: 1 } });
    const node = cluster.host(1).up;
    expect(node.isServing).toBe(true);
    const { handler } = new ClusterHandler({
      node,
      clock: cluster.clock,
      random: new SeededRandom(1),
      protocol: "two",
    });
    expect(await addAll(cluster, handler, ["a", 1], ["b", 1])).toEqual(["0:1", "1:!REPLICA_STOPPED/definite"]);
    await voidFailed(cluster);
    await cluster.until(() => areServing(cluster));
    expect(await addAll(cluster, handler, ["b", 1], ["c", 1])).toEqual(["0:2", "1:3"]);
    expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
  });

  test("goes on, and loses no command, when a version without the bug is installed", async () => {
    const cluster = await stopped();
    await crashAndStart(cluster, { settings: { machine: {} } });
    await cluster.until(() => areServing(cluster));
    expect([await cluster.add(nodes, "b"), await cluster.add(nodes, "c")]).toEqual(["1:15", "1:3"]);
    expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
  });

  test("keeps the decision in a replay by a version without the bug, and for readers of its log", async () => {
    const cluster = await stopped();
    expect(cluster.host(1).up.isServing).toBe(false);
    await voidFailed(cluster);
    await cluster.until(() => areServing(cluster));
    await crashAndStart(cluster, { settings: { machine: {} } });
    expect(await cluster.read(nodes, "b")).toBe("1:1");
    const source = sourceOf(cluster, 1);
    const collect = async (): Promise<Uint8Array[]> => {
      const chunks: Uint8Array[] = [];
      for await (const chunk of source.readApplied(0, 0)) chunks.push(chunk);
      return chunks;
    };
    const archived: Uint8Array[] = [];
    const write = (_shard: number, _piece: unknown, chunks: readonly Uint8Array[]): Promise<void> =>
      Promise.resolve(void archived.push(...chunks));
    const sink = { write, reaches: () => Promise.resolve(), readReaches: () => Promise.resolve([]) };
    await during(cluster, source.archive({ sink, onFailure: () => undefined, onGap: () => undefined }).close());
    // Check both the log that backups and standbys read, and the archive that restores and histories read.
    for (const chunks of [await during(cluster, collect()), archived]) {
      const machine = new CounterMachine();
      for (const chunk of chunks) for (const [position, record] of recordsOf(chunk)) machine.apply(position, record);
      expect(machine.read({ type: "get", database: 0, key: Uint8Array.of(0x62) })).toMatchObject({ value: 1 });
    }
  });
});
