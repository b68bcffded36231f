/** The pace of the steps for balance, and the steps that do not wait for it. */
import { describe, expect, test } from "vitest";
import { planAdmission } from "../../src/planner/admission.ts";
import { Draft } from "../../src/planner/draft.ts";
import { defaultPlannerSettings } from "../../src/planner/planner-settings.ts";
import { planCluster } from "../../src/planner/planner.ts";
import { type ClientService, Pace } from "../../src/planning/pace.ts";
import { ToyCluster } from "./toy-cluster.ts";

/** Returns the steps in each second of a planner that always has 100 to take, and the times of its complaints. */
function paced(seconds: number, serviceAt: (second: number) => Partial<ClientService>) {
  const complaints: number[] = [];
  let second = 0;
  const pace = new Pace(defaultPlannerSettings, () => complaints.push(second));
  const steps: number[] = [];
  for (; second < seconds; second++) {
    const service = { commandsPerSecond: 50_000, laggingNodes: 0, ...serviceAt(second) };
    const count = Math.min(100, pace.allowance(1_000 * second, service));
    pace.began(1_000 * second, service, count);
    steps.push(count);
  }
  return { steps: steps.join(" "), complaints };
}

describe("rounds", () => {
  test("have no limit under a light load", () => {
    expect(paced(3, () => ({ commandsPerSecond: 100 })).steps).toBe("100 100 100");
  });

  test.each([0, 9])("double while clients fare as before, also with %i lagging nodes", (laggingNodes) => {
    expect(paced(10, () => ({ laggingNodes }))).toEqual({ steps: "1 0 0 2 0 0 4 0 0 8", complaints: [] });
  });

  test.each([{ commandsPerSecond: 30_000 }, { laggingNodes: 1 }])("wait and begin anew after %o", (suffering) => {
    const found = paced(12, (second) => (second >= 4 && second < 8 ? suffering : {}));
    expect(found).toEqual({ steps: "1 0 0 2 0 0 0 0 1 0 0 2", complaints: [6] });
  });

  test("go on, one step at a time, if clients never recover", () => {
    const found = paced(19, (second) => ({ commandsPerSecond: 1e6 * 0.8 ** second }));
    expect(found.steps).toBe("1 0 0 0 0 0 0 0 0 1 0 0 0 0 0 0 0 0 1");
  });
});

/** Three busy nodes that have prepared for the other six. */
function grown(shards: number): ToyCluster {
  const cluster = new ToyCluster(3, shards);
  cluster.fill(0, 90_000);
  for (let isReady = false; !isReady;) {
    const draft = new Draft(cluster.picture, defaultPlannerSettings);
    isReady = planAdmission(draft);
    for (const step of draft.steps) cluster.take(step);
  }
  while (cluster.nodes.length < 9) cluster.join();
  for (const { node } of cluster.nodes) cluster.shards[0]?.replicas.set(node, true);
  return cluster;
}

const plan = (cluster: ToyCluster, balanceStepsMax: number) => planCluster({ ...cluster.picture, balanceStepsMax });

test.each([0, 1, 3])("an allowance of %i limits the steps for balance", (allowance) => {
  const { steps, balanceSteps } = plan(grown(9), allowance);
  expect([steps.length, balanceSteps]).toEqual([allowance, allowance]);
});

test("repairs, drains and the split of an overloaded shard need no allowance", () => {
  const lost = grown(9);
  lost.lose(2, defaultPlannerSettings.lostMs);
  const draining = grown(9);
  draining.node(2).isDraining = true;
  for (const cluster of [lost, draining]) {
    const { steps, balanceSteps } = plan(cluster, 0);
    expect([steps.filter(({ type }) => type === "place").length, balanceSteps]).toEqual([9, 0]);
  }
  expect(plan(grown(1), 0).steps).toMatchObject([{ type: "split" }]);
});

test("no leader changes for balance just before new nodes get their replicas", () => {
  const cluster = grown(9);
  for (const shard of cluster.shards.slice(1)) shard.placement = [1, 2, 3];
  for (const node of cluster.nodes.slice(3)) node.sinceMs = 0;
  expect(plan(cluster, Infinity).steps).toEqual([]);
});

test("a shard that is about to be split does not move whole to a node for which it is too much", () => {
  const cluster = grown(1);
  cluster.advance(1_000);
  const { picture } = cluster;
  const shards = picture.shards.map((shard) => ({ ...shard, isJustSplit: true }));
  expect(planCluster({ ...picture, shards }).steps.filter(({ type }) => type === "place")).toEqual([]);
});

test("three nodes under a light load admit a fourth as they are", () => {
  const cluster = new ToyCluster(3, 9);
  cluster.fill(0, 1_000);
  const draft = new Draft(cluster.picture, defaultPlannerSettings);
  expect([planAdmission(draft), draft.steps]).toEqual([true, []]);
});
