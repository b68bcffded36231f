/** The planner at work in a cell of real nodes: each node would carry its steps out, and the one that leads the cell does. */
import { SeededRandom } from "@quipu/core";
import { PlacedCell } from "@quipu/simulator/testing";
import { afterEach, describe, expect, test } from "vitest";
import { PlannerDriver, type SeenCell } from "../src/controllers/planner-driver.ts";
import { defaultPlannerSettings } from "../src/planner/planner-settings.ts";
import type { PlannerStep } from "../src/planner/steps.ts";

const lostMs = 20_000;

class PlannedCell extends PlacedCell {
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

  get cellLeader(): number {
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
    const { placements } = host.up;
    if (placements === undefined) throw new Error("no placements");
    return new PlannerDriver({
      placements,
      map: () => host.up.shards.map,
      isInCharge: () => !this.isPaused && host.node?.metadataGroup?.inspect().role === "leader",
      isMember: () => true,
      look: () => this.#look(),
      clock: this.clock,
      random: new SeededRandom(number),
      settings: { ...defaultPlannerSettings, lostMs },
      onStep: (step) => this.steps.push({ ...step, by: number }),
      onFailure: (_, error) => this.failures.push(error.message),
      onFatal: (error) => host.fatal.push(error),
    });
  }

  #look(): SeenCell {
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
    }));
    const seen = (shard: number): SeenCell["shards"] extends ReadonlyMap<number, infer Seen> ? Seen : never => ({
      // Large enough to be split, if these nodes could do that.
      ...{ bytes: 2 ** 40, commandsPerSecond: 0, busiestSlots: [], isBusy: false },
      serving: this.serving(shard),
      leader: undefined,
    });
    return { nodes, shards: new Map([0, 1, 2].map((shard) => [shard, seen(shard)])) };
  }
}

describe("the planner in a cell of five", () => {
  let cell: PlannedCell;
  afterEach(() => cell.close());

  const nodesOf = (shard: number): readonly number[] => cell.placement(shard, cell.cellLeader)?.nodes ?? [];
  const areOnThree = (): boolean => [1, 2].every((shard) => cell.remains(shard).length === 3);

  test("leaves each shard on three nodes, replaces a node that is lost, and empties one", async () => {
    cell = new PlannedCell(5);
    await cell.begin();
    const key = cell.keyOf(1);
    await cell.until(areOnThree);
    expect(cell.steps.map(({ type }) => type)).toEqual(["place", "place"]);
    const [lost, emptied] = nodesOf(1).filter((node) => node !== cell.cellLeader) as [number, number];
    cell.crash(lost);
    await cell.run(lostMs / 2);
    expect(nodesOf(1)).toContain(lost);
    await cell.until(() => !nodesOf(1).includes(lost) && areOnThree());
    expect(cell.placement(1, cell.cellLeader)?.reason).toMatch(/is lost; n\d gets a replica$/);
    cell.draining.add(emptied);
    await cell.until(() => ![1, 2].some((shard) => cell.remains(shard).includes(emptied)) && areOnThree());
    expect(await cell.count(nodesOf(1)[0] as number, key)).toBe("1:1");
    expect(cell.failures).toEqual([]);
    cell.allFine();
  });

  test("follows another number of replicas, up and down", async () => {
    cell = new PlannedCell(5);
    await cell.begin();
    await cell.until(areOnThree);
    const { placements } = cell.host(cell.cellLeader).up;
    await expect(placements?.setReplicas(4)).rejects.toThrow("a shard has 1, 3, 5, 7 replicas, not 4");
    for (const replicas of [5, 3]) {
      void placements?.setReplicas(replicas);
      await cell.until(() => [1, 2].every((shard) => cell.remains(shard).length === replicas));
    }
    cell.allFine();
  });

  test("goes on when the node that leads the cell dies in the middle", async () => {
    cell = new PlannedCell(5);
    await cell.begin();
    await cell.until(() => cell.steps.length > 0);
    const first = cell.cellLeader;
    cell.crash(first);
    await cell.until(() => cell.cellLeader !== 0 && cell.cellLeader !== first);
    await cell.until(() => [1, 2].every((shard) => nodesOf(shard).length === 3 && !nodesOf(shard).includes(first)));
    await cell.until(areOnThree);
    expect(new Set(cell.steps.map(({ by }) => by)).size).toBeGreaterThan(1);
    cell.allFine();
  });

  test("does nothing while it is paused", async () => {
    cell = new PlannedCell(5);
    cell.isPaused = true;
    await cell.begin();
    await cell.run(20_000);
    expect([nodesOf(1), nodesOf(2)]).toEqual([[], []]);
    cell.isPaused = false;
    await cell.until(areOnThree);
  });
});

test("in a cell of three, nothing is written down", async () => {
  const cell = new PlannedCell(3);
  await cell.begin();
  await cell.run(20_000);
  expect([cell.steps, cell.placement(1), cell.remarks(cell.cellLeader)]).toEqual([[], undefined, []]);
  cell.close();
});
