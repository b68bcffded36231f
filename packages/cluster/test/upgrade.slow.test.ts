/** Upgrades between two versions, which the tests imitate by the highest feature level of a node. */
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { featureLevelMax as newer } from "@quipu/state";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { IdentityRegister } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { memoryMetadataStore } from "@quipu/log";
import { rootRegister } from "../src/datastore/root.ts";

const older = newer - 1;
const [look, finish] = [{ type: "upgrade", isFinish: false } as const, { type: "upgrade", isFinish: true } as const];

async function startOlder<Cluster extends OperatedCluster>(cluster: Cluster): Promise<Cluster> {
  for (const { number } of cluster.hosts) cluster.featureLevelsByHost.set(number, older);
  if (cluster instanceof DatastoreCluster) await cluster.startEach(1, 2, 3);
  else await cluster.startAll();
  return cluster;
}

async function install(cluster: OperatedCluster, level: number, ...hosts: readonly number[]): Promise<void> {
  for (const host of hosts) {
    await cluster.stop(host);
    cluster.featureLevelsByHost.set(host, level);
    await cluster.result(cluster.start(host));
    await cluster.run(2_000);
  }
}

/** Returns the feature levels of all replicas on the running hosts. */
function levelsOf({ hosts }: OperatedCluster): readonly number[] {
  const shards = hosts.flatMap(({ node }) => node?.openShards?.all() ?? []);
  return [...new Set(shards.map(({ machine }) => machine.featureLevel))];
}

describe.each([
  ["with an own log", () => new OperatedCluster(4, {}, 3)],
  ["in a datastore", () => new DatastoreCluster(4, { shards: 2 })],
])("a cluster %s", (_, create) => {
  test("begins at the highest level, and has no upgrade to finish", async () => {
    const cluster = create();
    await (cluster instanceof DatastoreCluster ? cluster.startEach(1) : cluster.startAll());
    expect(levelsOf(cluster)).toEqual([newer]);
    expect(await cluster.operate(1, finish)).toContain("There is no upgrade to finish");
  });

  test("can be rolled back until the operator finishes the upgrade", async () => {
    const cluster = await startOlder(create());
    await install(cluster, newer, 1, 2, 3);
    expect(await cluster.operate(1, look)).toContain("All nodes are ready");
    await cluster.count(1, "k");
    await cluster.run(20_000);
    expect(levelsOf(cluster)).toEqual([older]);

    await install(cluster, older, 2);
    expect(await cluster.operate(1, finish)).toMatch(/^INVALID_ARGUMENT: .*Install the new version on n\d/);
    expect(await cluster.count(2, "k")).toMatch(/\b2$/);
    expect(levelsOf(cluster)).toEqual([older]);

    await install(cluster, newer, 2);
    expect(await cluster.operate(3, finish)).toContain("The upgrade is finished");
    // Idle shards have the level too, and no node has to be asked twice.
    expect(levelsOf(cluster)).toEqual([newer]);
    expect(await cluster.operate(1, finish)).toContain("There is no upgrade to finish");
    cluster.allFine();
  });

  test("is not finished while a node is exposed, and tells a starting node its level", async () => {
    const cluster = await startOlder(create());
    const someNodes = expect.arrayContaining([expect.objectContaining({ host: expect.any(String) })]);
    const admit = vi.fn((_level: number | undefined) => undefined);
    cluster.exposuresByHost.set(2, { risk: "it has no TLS", admit });
    await install(cluster, newer, 1, 2, 3);
    expect(admit.mock.calls).toEqual([[older, someNodes]]);
    expect(await cluster.operate(1, finish)).toMatch(/^INVALID_ARGUMENT: .*Restart n\d .*it has no TLS/);
    expect(levelsOf(cluster)).toEqual([older]);

    cluster.exposuresByHost.set(2, { risk: undefined, admit });
    await install(cluster, newer, 2);
    expect(await cluster.operate(1, finish)).toContain("The upgrade is finished");
    await install(cluster, newer, 2);
    expect(admit).toHaveBeenLastCalledWith(newer, someNodes);
  });

  test("refuses an older version afterwards, which changes nothing", async () => {
    const cluster = await startOlder(create());
    await install(cluster, newer, 1, 2, 3);
    await cluster.operate(1, finish);
    cluster.crash(2);
    await cluster.run(30_000);
    const { registry } = cluster.host(1).up.topology ?? {};
    cluster.featureLevelsByHost.set(2, older);
    const expectRefusal = (host: number): Promise<void> =>
      expect(cluster.result(cluster.start(host))).rejects.toMatchObject({ code: "VERSION_TOO_OLD" });
    await expectRefusal(2);
    await expectRefusal(4);
    cluster.crash(2);
    cluster.host(2).wipe();
    const { members } = cluster.host(1).up.topology ?? {};
    await expectRefusal(2);
    await cluster.run(5_000);
    expect(cluster.host(2).node).toBeUndefined();
    expect(cluster.host(1).up.topology).toMatchObject({ registry, members });
  });
});

test("a node that does not answer may be old, so the upgrade waits for it", async () => {
  const cluster = await startOlder(new OperatedCluster(3));
  await install(cluster, newer, 1, 2);
  await cluster.stop(3);
  await cluster.run(3_000);
  expect(await cluster.operate(1, finish)).toMatch(/^INVALID_ARGUMENT: .*No response from n3/);
  expect(levelsOf(cluster)).toEqual([older]);
});

test("the operator learns if a full disk keeps a node from recording the level", async () => {
  const cluster = await startOlder(new OperatedCluster(3));
  await install(cluster, newer, 1, 2, 3);
  const raise = vi.spyOn(IdentityRegister.prototype, "raiseFeatureLevel");
  raise.mockRejectedValue(new QuipuError("DISK_FULL", "no room"));
  onTestFinished(() => raise.mockRestore());
  expect(await cluster.operate(1, finish)).toMatch(
    /^INDOUBT: the cluster is at feature level \d+, but that level is not in effect/,
  );
  raise.mockRestore();
  expect(await cluster.operate(1, finish)).toContain("There is no upgrade to finish");
  expect(cluster.host(3).up.status.identity.featureLevel).toBe(newer);
});

test("a quiet shard publishes a checkpoint of the new level, from which later versions can start", async () => {
  const cluster = await startOlder(new DatastoreCluster(3));
  await install(cluster, newer, 1, 2, 3);
  const newest = () => cluster.host(1).up.topology?.state.datastore?.publishedOf(0).checkpoints.at(-1);
  // Right after a checkpoint, one more record is no reason for the next.
  for (const before = newest()?.upload; newest()?.upload === before; await cluster.run(500))
    await cluster.count(1, "k");
  await cluster.operate(1, finish);
  await cluster.run(2_000);
  expect(newest()?.featureLevel).toBe(newer);
});

test("nodes without links between them finish an upgrade through their datastore", async () => {
  const cluster = new DatastoreCluster(3);
  for (const host of cluster.hosts) host.isCut = true;
  await startOlder(cluster);
  await install(cluster, newer, 1, 2);
  expect(await cluster.operate(3, finish)).toMatch(/^INVALID_ARGUMENT: .*Install the new version/);
  await install(cluster, newer, 3);
  expect(await cluster.operate(1, finish)).toContain("The upgrade is finished");
  await cluster.until(() => levelsOf(cluster).join() === `${newer}`);
  cluster.allFine();
});

test("a node that was rolled back just before the finish ends, and says why", async () => {
  const cluster = await startOlder(new OperatedCluster(3));
  await install(cluster, newer, 1, 2);
  await cluster.result(cluster.host(1).up.topology?.change({ type: "raiseFeatureLevel", level: newer }));
  await cluster.until(() => cluster.host(3).fatal.length > 0);
  expect(cluster.host(3).fatal[0]).toMatchObject({ code: "VERSION_TOO_OLD" });
  expect(await cluster.count(1, "k")).toMatch(/\b1$/);
});

test("a node refuses a directory whose level is below its lowest", async () => {
  const numbers = { cluster: 7, node: 1, generation: 0, incarnation: 1, startsAfter: 0 };
  const register = new IdentityRegister(memoryMetadataStore());
  await register.store({ ...numbers, state: "member", initialMembers: [1], featureLevel: 1 });
  await expect(register.load()).rejects.toMatchObject({ code: "VERSION_TOO_NEW" });
});

test("a node that a new cluster would refuse leaves the datastore empty", async () => {
  const cluster = new DatastoreCluster(1);
  const admit = (): never => {
    throw new QuipuError("PUBLIC_BIND_REFUSED", "it has no TLS");
  };
  cluster.exposuresByHost.set(1, { risk: "it has no TLS", admit });
  await expect(cluster.startEach(1)).rejects.toThrow("it has no TLS");
  expect(await cluster.result(rootRegister(cluster.datastore.connect()).get())).toBeUndefined();
});
