/** What nodes know of each other from their reports: how many there are, how large, and by which route they travel. */
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { afterEach, expect, test, vi } from "vitest";
import { ControlChannel } from "../src/peers/control-channel.ts";
import { ControlPlane } from "../src/runtime/control-plane.ts";
import { NodeRegistryController } from "../src/runtime/node-registry-controller.ts";
import { clusterStatus } from "../src/status/cluster-status.ts";

afterEach(() => void vi.restoreAllMocks());

async function started(runMs: number): Promise<OperatedCluster> {
  const cluster = new OperatedCluster(3, { shards: 1 });
  cluster.hasGates = true;
  await cluster.startAll();
  await cluster.run(runMs);
  return cluster;
}

async function resting(): Promise<OperatedCluster> {
  const cluster = await started(42_000);
  expect(cluster.hosts.map(({ up }) => up.monitor?.activity.isResting)).toEqual([true, true, true]);
  return cluster;
}

function nodesSeenBy(cluster: OperatedCluster, host: number) {
  const node = cluster.host(host).up;
  const { peers, report } = cluster.control(host);
  return clusterStatus({
    name: `n${host}`,
    cluster: 1,
    listed: new Map(),
    node,
    view: node.view,
    own: report,
    peers: peers?.peers ?? [],
    reports: peers?.reports ?? new Map(),
    waitingFor: undefined,
    removal: undefined,
  }).nodes;
}

test("under light traffic a node reports every 5 s, and the age of a report does not look like a lag", async () => {
  const cluster = await resting();
  const sent = vi.spyOn(ControlChannel.prototype, "sendReport");
  const lags = new Set<number | null>();
  for (
    const endMs = cluster.clock.monotonicMs() + 10_000;
    cluster.clock.monotonicMs() < endMs;
    await cluster.run(100)
  ) {
    await cluster.count(1, "a");
    for (const { lag } of nodesSeenBy(cluster, 1)) lags.add(lag);
  }
  expect(sent.mock.calls.flatMap(([to]) => to).length).toBeLessThanOrEqual(3 * 2 * 3);
  expect([...lags].filter((lag) => lag === null || lag > 1)).toEqual([]);
});

test("a resting node computes its report only every 5 s", async () => {
  const cluster = await resting();
  const computed = vi.spyOn(ControlPlane.prototype, "report", "get");
  await cluster.run(20_000);
  // One is sent, one is a sample for the planner, and the leader's controllers look every 10 s.
  expect(computed.mock.calls.length).toBeLessThanOrEqual(3 * 4 * 2 + 4);
});

test("the status shows the lag of a node that does not follow the log", async () => {
  const cluster = await resting();
  const { leader } = cluster;
  const behind = (leader % 3) + 1;
  cluster.holdFrames({ to: behind, log: 0 });
  for (let count = 0; count < 20; count++) await cluster.count(leader, "a");
  await cluster.until(() => (nodesSeenBy(cluster, leader)[behind - 1]?.lag ?? 0) >= 20, 5_500);
});

test("a resting node that turns slow has fresh reports to compare itself with at its next check", async () => {
  const cluster = await resting();
  const slow = (cluster.leader % 3) + 1;
  const reports = () => [...(cluster.control(slow).peers?.reports.values() ?? [])];
  const first = reports();
  await cluster.until(() => reports().every((report) => !first.includes(report)));
  const before = reports();
  cluster.host(slow).complete = () => undefined;
  await cluster.count(cluster.leader, "a");
  await cluster.until(() => cluster.host(slow).up.monitor?.activity.isResting === false, 600);
  await cluster.run(20);
  expect(reports().filter((report) => before.includes(report))).toEqual([]);
  await cluster.until(() => cluster.control(slow).sickness !== undefined, 1_100);
});

test("only a node that is not ready is told the members, and no node of this version the links", async () => {
  const cluster = await started(2_000);
  const received = () => cluster.control(2).peers?.reports.get("n1");
  expect([received()?.members, received()?.links]).toEqual([[], undefined]);
  const nowhere = { host: "0.0.0.0", port: 0 };
  cluster.control(2).announce({ resp: nowhere, http: nowhere, cluster: nowhere }, "unready");
  await cluster.until(() => received()?.members.length === 3, 600);
});

test("until the upgrade is finished, reports have all that version 1.0 reads", async () => {
  const cluster = new OperatedCluster(3);
  for (const host of [1, 2, 3]) cluster.featureLevelsByHost.set(host, 2);
  await cluster.startAll();
  await cluster.run(2_000);
  expect(cluster.control(2).peers?.reports.get("n1")).toMatchObject({ members: [1, 2, 3], links: ["n2", "n3"] });
});

test.each(["built-in", "datastore"])("%s: reports and requests take the route of frames", async (backend) => {
  const cluster = backend === "datastore" ? new DatastoreCluster(3) : await started(0);
  if (cluster instanceof DatastoreCluster) await cluster.startEach(1, 2, 3);
  await cluster.run(2_000);
  const { refusalOf } = NodeRegistryController.prototype;
  const cut = vi.spyOn(NodeRegistryController.prototype, "refusalOf");
  cut.mockImplementation(function (this: NodeRegistryController, other) {
    return this.name === "n1" && other.name === "n2" ? "cut" : refusalOf.call(this, other);
  });
  const routes = () => [nodesSeenBy(cluster, 1)[1]?.through, nodesSeenBy(cluster, 2)[0]?.through].join();
  await cluster.until(() => routes() === "n3,n3", 1_600);
  const before = cluster.control(2).peers?.reports.get("n1");
  await cluster.until(() => cluster.control(2).peers?.reports.get("n1") !== before, 600);
  const answer = cluster.control(1).peers?.ask(cluster.host(2).up.member, { type: "featureLevels" });
  expect(await cluster.result(answer as Promise<unknown>)).toHaveProperty("text");
  cut.mockRestore();
  await cluster.until(() => routes() === ",", 600);
  cluster.allFine();
});
