/** The planner in a cluster of real nodes. Every node has a driver, but only the cluster's leader executes steps. */
import { SeededRandom } from "@quipu/core";
import { PlacedCluster } from "@quipu/simulator/testing";
import { afterEach, describe, expect, test } from "vitest";
import { PlannerDriver, type ObservedCluster } from "../src/planning/planner-driver.ts";
import { defaultPlannerSettings } from "../src/planner/planner-settings.ts";
import type { PlannerStep } from "../src/planner/draft.ts";

const lostMs = 20_000;

class PlannedCluster extends PlacedCluster {
  readonly steps: (PlannerStep & { readonly by: number })[] = [];
  readonly failures: string[] = [];
  readonly draining: Set<number> = new Set();
  isPaused = false;
  readonly #drivers: Map<number, PlannerDriver> = new Map();
  readonly #awaySinceMs: Map<number, number> = new Map();

  async begin(): Promise<void> {
    await this.startAll();
    for (const { number } of this.hosts) this.#drivers.set(number, this.#drive(number));
  }

  override crash(number: number): void {
    void this.#drivers.get(number)?.close();
    this.#awaySinceMs.set(number, this.clock.monotonicMs());
    super.crash(number);
  }

  get clusterLeader(): number {
    return this.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader")?.number ?? 0;
  }

  remarks(number: number): readonly string[] | undefined {
    return this.#drivers.get(number)?.remarks;
  }

  close(): void {
    for (const driver of this.#drivers.values()) void driver.close();
  }

  #drive(number: number): PlannerDriver {
    const host = this.host(number);
    const { topology } = host.up;
    if (topology === undefined) throw new Error("no topology");
    return new PlannerDriver({
      topology,
      map: () => host.up.shards.map,
      isInCharge: () => !this.isPaused && host.node?.metadataGroup?.inspect().role === "leader",
      observe: () => this.#reconcile(),
      clock: this.clock,
      random: new SeededRandom(number),
      settings: { ...defaultPlannerSettings, lostMs, shardsPerNodeMax: 0 },
      split: () => Promise.reject(new Error("no split is expected")),
      merge: () => Promise.reject(new Error("no merge is expected")),
      onStep: (step) => this.steps.push({ ...step, by: number }),
      onFailure: (_, error) => this.failures.push(error.message),
      onFatal: (error) => host.fatal.push(error),
    });
  }

  #reconcile(): ObservedCluster {
    const nowMs = this.clock.monotonicMs();
    const nodes = this.hosts.map(({ number, node }) => ({
      node: number,
      name: `n${number}`,
      labels: {},
      isAlive: node !== undefined,
      sinceMs: node === undefined ? nowMs - (this.#awaySinceMs.get(number) ?? 0) : 1e9,
      isDraining: this.draining.has(number),
      cpuShare: 0,
      bytesMax: undefined,
      diskRoomBytes: Infinity,
    }));
    const seen = (shard: number): ObservedCluster["shards"] extends ReadonlyMap<number, infer Seen> ? Seen : never => ({
      // Large enough to be split, if these nodes could do that.
      ...{ bytes: 2 ** 40, diskBytes: 0, commandsPerSecond: 0, busiestSlots: [], isBusy: false },
      serving: this.serving(shard),
      leader: undefined,
    });
    const service = { commandsPerSecond: 0, laggingNodes: 0 };
    return { nodes, service, shards: new Map([0, 1, 2].map((shard) => [shard, seen(shard)])) };
  }
}

describe("the planner in a cluster of five", () => {
  let cluster: PlannedCluster;
  afterEach(() => cluster.close());

  const nodesOf = (shard: number): readonly number[] => cluster.placement(shard, cluster.clusterLeader)?.nodes ?? [];
  const areOnThree = (): boolean => [1, 2].every((shard) => cluster.remains(shard).length === 3);

  test("leaves each shard on three nodes, replaces a node that is lost, and empties one", async () => {
    cluster = new PlannedCluster(5);
    await cluster.begin();
    const key = cluster.keyOf(1);
    await cluster.until(areOnThree);
    expect(cluster.steps.map(({ type }) => type)).toEqual(["place", "place"]);
    const [lost, emptied] = nodesOf(1).filter((node) => node !== cluster.clusterLeader) as [number, number];
    cluster.crash(lost);
    await cluster.run(lostMs / 2);
    expect(nodesOf(1)).toContain(lost);
    await cluster.until(() => !nodesOf(1).includes(lost) && areOnThree());
    expect(cluster.placement(1, cluster.clusterLeader)?.reason).toMatch(/is lost; n\d gets a replica$/);
    cluster.draining.add(emptied);
    await cluster.until(() => ![1, 2].some((shard) => cluster.remains(shard).includes(emptied)) && areOnThree());
    expect(await cluster.count(nodesOf(1)[0] as number, key)).toBe("1:1");
    expect(cluster.failures).toEqual([]);
    cluster.allFine();
  });

  test("follows another number of replicas, up and down", async () => {
    cluster = new PlannedCluster(5);
    await cluster.begin();
    await cluster.until(areOnThree);
    const { topology } = cluster.host(cluster.clusterLeader).up;
    await expect(topology?.setReplicas(4)).rejects.toThrow("the replica count must be one of 1, 3, 5, 7, not 4");
    for (const replicas of [5, 3]) {
      void topology?.setReplicas(replicas);
      await cluster.until(() => [1, 2].every((shard) => cluster.remains(shard).length === replicas));
    }
    cluster.allFine();
  });

  test("goes on when the node that leads the cluster dies in the middle", async () => {
    cluster = new PlannedCluster(5);
    await cluster.begin();
    await cluster.until(() => cluster.steps.length > 0);
    const first = cluster.clusterLeader;
    cluster.crash(first);
    await cluster.until(() => cluster.clusterLeader !== 0 && cluster.clusterLeader !== first);
    await cluster.until(() => [1, 2].every((shard) => nodesOf(shard).length === 3 && !nodesOf(shard).includes(first)));
    await cluster.until(areOnThree);
    expect(new Set(cluster.steps.map(({ by }) => by)).size).toBeGreaterThan(1);
    cluster.allFine();
  });

  test("does nothing while it is paused", async () => {
    cluster = new PlannedCluster(5);
    cluster.isPaused = true;
    await cluster.begin();
    await cluster.run(20_000);
    expect([1, 2].map((shard) => cluster.placement(shard).phase === "everywhere")).toEqual([true, true]);
    cluster.isPaused = false;
    await cluster.until(areOnThree);
  });
});

test("in a cluster of three, nothing is written down", async () => {
  const cluster = new PlannedCluster(3);
  await cluster.begin();
  await cluster.run(20_000);
  expect([cluster.steps, cluster.placement(1).phase === "everywhere", cluster.remarks(cluster.clusterLeader)]).toEqual([
    [],
    true,
    [],
  ]);
  cluster.close();
});
