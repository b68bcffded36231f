/** Recoveries from the disks of a test cluster. */
import { SeededRandom } from "@quipu/core";
import { type SimulatedDisk, storeOn } from "@quipu/simulator";
import { type TestCluster, TestHost } from "@quipu/simulator/testing";
import { expect } from "vitest";
import { planRecovery, recoverInto, type RecoveryPlan } from "../src/mod.ts";
import { during } from "./memory-backup.ts";

export interface Left {
  readonly disk: SimulatedDisk;
}

export const emptyDisk = (): SimulatedDisk => new TestHost(9).disk;

/** Returns a function that checks that the disks still have the same files, with the same bytes. */
export function watchBytes(...sources: readonly Left[]): () => void {
  const files = ({ disk }: Left): readonly (readonly [string, string])[] =>
    disk.paths().map((path) => [path, Buffer.from(disk.bytes(path)).toString("latin1")]);
  const before = sources.map(files);
  return () =>
    expect(JSON.stringify(sources.map(files)) === JSON.stringify(before), "the sources are unchanged").toBe(true);
}

export function planOf(cluster: TestCluster, ...sources: readonly Left[]): Promise<RecoveryPlan> {
  return during(cluster, planRecovery(sources.map(({ disk }, index) => ({ name: `source ${index}`, disk }))));
}

export function writeTo(disk: SimulatedDisk, plan: RecoveryPlan): Promise<number> {
  return recoverInto(
    plan,
    { disk, store: storeOn(disk), random: new SeededRandom(77) },
    { skip: 1_000, nowMs: 1_700_000_000_000 },
  );
}

export interface Recovered extends Left {
  readonly plan: RecoveryPlan;
  readonly node: number;
  /** The id of the new cluster. */
  readonly id: number;
}

/** Recovers into a new disk, and cuts its power. */
export async function recover(cluster: TestCluster, ...sources: readonly Left[]): Promise<Recovered> {
  const [disk, plan] = [emptyDisk(), await planOf(cluster, ...sources)];
  const id = await during(cluster, writeTo(disk, plan));
  return { disk: disk.crash("none"), plan, node: plan.first.identity.node, id };
}

/** Runs a recovery that fails as soon as it has stored one shard. */
export async function failRecovery(cluster: TestCluster, ...sources: readonly Left[]): Promise<void> {
  const [disk, expectUnchanged] = [emptyDisk(), watchBytes(...sources)];
  const store = storeOn(disk);
  const update = store.update.bind(store);
  store.update = async (...change) => {
    await update(...change);
    throw new Error("the power fails");
  };
  await expect(during(cluster, writeTo(disk, await planOf(cluster, ...sources)))).rejects.toThrow("the power fails");
  expectUnchanged();
}

/** Starts the recovered node in a cluster whose nodes are all down. */
export async function startRecovered(cluster: TestCluster, { disk, node, id }: Recovered): Promise<void> {
  cluster.host(node).disk = disk;
  void cluster.start(node, false, { cluster: id });
  await cluster.until(() => cluster.host(node).node?.isServing === true);
}
