/** Recoveries from data directories whose logs replay to other numbers (docs/design/replays.md). */
import type { SimulatedDisk } from "@quipu/simulator";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { planRecovery } from "../src/mod.ts";
import { during, startRestored } from "./memory-backup.ts";
import { emptyDisk, planOf, writeTo } from "./recovering.ts";

/** A build that refuses a second key. */
const differing = { machine: { keysMax: 1 }, checkpoints: { intervalMs: 2 ** 40 } };

test("a source whose state differs from its log is left out, if another one has as much", async () => {
  let wrong: SimulatedDisk | undefined;
  const cluster: TestCluster = new TestCluster(3, {
    onApplyFailure: () => void (wrong ??= cluster.host(3).disk.clone()),
  });
  // Type 41 has state hashes, so node 3 learns of its difference only from the log.
  cluster.passes = (_, to, frame) => to !== 3 || frame[26] !== 41;
  for (const number of [1, 2, 3]) void cluster.start(number, false, number === 3 ? { settings: differing } : {});
  await cluster.until(() => cluster.hosts.every(({ up }) => up.isServing));
  for (const key of ["first", "second"]) await cluster.add(1, key);
  await cluster.run(100);
  await cluster.result(cluster.host(3).up.checkpoint());
  await cluster.run(3_000);
  await cluster.add(1, "first");
  await cluster.until(() => wrong !== undefined);
  const [bad, good] = [
    { name: "n3", disk: wrong as SimulatedDisk },
    { name: "n1", disk: cluster.host(1).disk.clone() },
  ];
  await expect(planOf(cluster, bad)).rejects.toMatchObject({ code: "STATE_DIVERGED" });
  const warnings: string[] = [];
  const plan = await during(cluster, planRecovery([bad, good], { warn: (text) => warnings.push(text) }));
  expect(plan.shards.map(({ node, machine }) => [node, machine.databases[0]?.keys])).toEqual([[1, 2]]);
  expect(warnings).toEqual([expect.stringMatching(/^n3: .* shard 0 does not match/)]);
  expect([plan.isMajority, (await planOf(cluster, good)).isMajority]).toEqual([true, false]);
});

test("sources whose stored states differ are decided by a majority, whatever their order", async () => {
  const cluster: TestCluster = new TestCluster(3, {});
  for (const number of [1, 2, 3]) void cluster.start(number, false, number === 3 ? { settings: differing } : {});
  await cluster.until(() => cluster.hosts.every(({ up }) => up.isServing));
  for (const key of ["first", "second"]) await cluster.add(1, key);
  await cluster.run(100);
  for (const { up } of cluster.hosts) await cluster.result(up.checkpoint());
  const disks = cluster.hosts.map(({ disk }) => disk.clone());
  const keysFrom = async (nodes: readonly number[], acceptsDivergence = false): Promise<unknown> => {
    const sources = nodes.map((node) => ({ name: `n${node}`, disk: (disks[node - 1] as SimulatedDisk).clone() }));
    const plan = await during(cluster, planRecovery(sources, { acceptsDivergence }));
    return plan.shards[0]?.machine.databases[0]?.keys;
  };
  expect([await keysFrom([3, 1, 2]), await keysFrom([1, 2, 3])]).toEqual([2, 2]);
  await expect(keysFrom([3, 1])).rejects.toThrow(/nodes 3 and 1 have different states .* --accept-divergence/);
  expect([await keysFrom([1, 3], true), await keysFrom([3, 1], true)]).toEqual([2, 1]);
});

test("a single server whose build is lost starts again after a recovery that accepts the difference", async () => {
  const cluster = new TestCluster(1, { initialEngine: "local", settings: differing });
  cluster.isAlone = true;
  await cluster.startAll();
  for (const key of ["first", "second", "first", "first"]) {
    await cluster.add(1, key);
    await cluster.run(2_500);
  }
  cluster.crash(1);
  const old = { name: "old", disk: cluster.host(1).disk.clone() };
  await expect(cluster.result(cluster.start(1, false, { settings: { machine: {} } }))).rejects.toThrow(
    "recover with --accept-divergence",
  );
  const warnings: string[] = [];
  const options = { acceptsDivergence: true, warn: (text: string) => warnings.push(text) };
  const [disk, next] = [emptyDisk(), new TestCluster(1)];
  await during(cluster, writeTo(disk, await during(cluster, planRecovery([old], options))));
  expect(warnings).toEqual([expect.stringMatching(/^old: Shard 0 replays to different results/)]);
  next.host(1).disk = disk;
  await startRestored(next);
  expect([await next.read(1, "first"), await next.read(1, "second")]).toEqual(["1:3", "1:1"]);
});
