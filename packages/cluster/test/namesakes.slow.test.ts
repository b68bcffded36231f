/** A new machine takes the place of a node. The cluster refuses that only while the node really runs. */
import { OperatedCluster } from "@quipu/simulator/testing";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { count, isMember, move, stallLog, started } from "./operators.ts";

/** Hosts 1 to 3 are the initial members. The others start with `--name` set to `newName`. */
class Namesakes extends OperatedCluster {
  newName = "n3";

  protected override nameOf(number: number): string | undefined {
    return number <= 3 ? super.nameOf(number) : this.newName;
  }
}

async function threeNodes(leader: number): Promise<Namesakes> {
  const cluster = new Namesakes(5, {}, 3);
  onTestFinished(() => cluster.allFine());
  await cluster.startAll();
  await cluster.elect("metadata", leader);
  expect(await count(cluster, 1)).toBe("1:1");
  return cluster;
}

describe("a machine that joins under the name of a node", () => {
  test.each([1, 3])("replaces it right after its death, while node %i leads", async (leader) => {
    const cluster = await threeNodes(leader);
    const serving = cluster.start(4);
    await cluster.until(() => cluster.waits.join().includes("to admit this node"));
    cluster.crash(3);
    await cluster.result(serving);
    expect(await count(cluster, 4)).toBe("1:2");
  });

  test("replaces it if it died within seconds of joining", async () => {
    const cluster = await threeNodes(1);
    cluster.newName = "n4";
    void cluster.start(4);
    await cluster.until(() => isMember(cluster, 4));
    cluster.crash(4);
    await cluster.run(3_000);
    await cluster.result(cluster.start(5));
    expect(await count(cluster, 5)).toBe("1:2");
  });

  test.each([1, 3])("is refused while it runs, and node %i leads", async (leader) => {
    const cluster = await threeNodes(leader);
    await expect(cluster.result(cluster.start(4))).rejects.toThrow(
      "a node named n3 is already running at 10.0.0.3:7380. Start the new node with a different --name",
    );
  });

  test.each([3_000, 13_000])("is refused if another machine has been joining under it for %i ms", async (ms) => {
    const cluster = await threeNodes(1);
    cluster.newName = "n4";
    const held = cluster.holdFrames({ from: 4, log: "metadata" });
    const first = cluster.start(4);
    await cluster.until(() => held.messages.length > 0);
    const second = cluster.start(5);
    await cluster.run(ms);
    held.release();
    await expect(cluster.result(second)).rejects.toThrow("a node named n4 is already running");
    await cluster.result(first);
    expect(await count(cluster, 4)).toBe("1:2");
  });

  test("waits until its process has stopped if its disk hangs", async () => {
    const cluster = await threeNodes(1);
    cluster.host(3).complete = () => undefined;
    await count(cluster, 1);
    await cluster.until(() => cluster.control(1).peers?.reports.get("n3")?.sickness !== undefined);
    const serving = cluster.start(4);
    await cluster.run(10_000);
    expect(cluster.waits.join()).toContain("another node named n3 may be running at 10.0.0.3:7380; stop it");
    cluster.crash(3);
    await cluster.result(serving);
    expect(await count(cluster, 4)).toBe("1:3");
  });

  test("is refused if another machine asks for that name at the same moment", async () => {
    const cluster = await threeNodes(1);
    cluster.newName = "n4";
    const outcomes = await cluster.result(Promise.allSettled([cluster.start(4), cluster.start(5)]));
    expect(outcomes?.map(({ status }) => status).sort()).toEqual(["fulfilled", "rejected"]);
  });

  test("keeps its place if an operator replaces the node at the same moment", async () => {
    const cluster = await threeNodes(1);
    const serving = cluster.start(4);
    await cluster.until(() => cluster.waits.join().includes("to admit this node"));
    cluster.crash(3);
    await cluster.run(0);
    await cluster.operate(1, { type: "replace", name: "n3", force: false });
    await cluster.result(serving);
    expect(await count(cluster, 4)).toBe("1:2");
  });
});

test("an operator can replace a node without --force right after its death, and not before", async () => {
  const cluster = await started({ nodes: 3 });
  const replace = () => cluster.operate(1, { type: "replace", name: "n3", force: false });
  expect(await replace()).toContain("n3 is alive; stop it first");
  cluster.crash(3);
  expect(await replace()).toContain("start n3 with an empty data directory");
});

describe("a node whose disk hangs, but whose process runs,", () => {
  const address = { host: "10.0.0.4", port: 7380 };

  async function withSickNode(): Promise<Namesakes> {
    const cluster = await threeNodes(1);
    cluster.host(3).complete = () => undefined;
    await count(cluster, 1);
    await cluster.until(() => cluster.control(1).peers?.reports.get("n3")?.sickness !== undefined);
    return cluster;
  }

  test("is not taken for down", async () => {
    const cluster = await withSickNode();
    expect(await cluster.operate(1, { type: "replace", name: "n3", force: false })).toContain("n3 is alive");
  });

  test("keeps the only copy of a shard until it has stopped, even with --force", async () => {
    const cluster = await threeNodes(1);
    await move(cluster, [3]);
    await cluster.untilMoved(1, [3]);
    cluster.host(3).complete = () => undefined;
    await cluster.count(1, cluster.keyOf(0));
    await cluster.until(() => cluster.control(1).peers?.reports.get("n3")?.sickness !== undefined);
    const replace = () => cluster.operate(1, { type: "replace", name: "n3", force: true });
    expect(await replace()).toContain("shard 1 needs n3 for its majority or its only copy");
    cluster.crash(3);
    expect(await replace()).toContain("start n3 with an empty data directory");
  });

  test("keeps its address until it has stopped, because its links would undo the change", async () => {
    const cluster = await withSickNode();
    const replace = () => cluster.operate(1, { type: "replace", name: "n3", address, force: true });
    expect(await replace()).toContain("n3 is still running at 10.0.0.3:7380");
    cluster.crash(3);
    expect(await replace()).toContain("start n3 at 10.0.0.4:7380");
    await cluster.run(5_000);
    expect(cluster.host(1).up.topology?.registry?.nodes[2]).toMatchObject({ address });
  });
});

describe("a forced replacement of a node that does not answer requests", () => {
  async function withSilentNode(): Promise<OperatedCluster> {
    const cluster = await started({ nodes: 3 });
    vi.spyOn(cluster.host(3).up, "applyFeatureLevel").mockReturnValue(new Promise(() => undefined));
    return cluster;
  }

  test("says what it waits for before the forwarded request times out", async () => {
    const cluster = await withSilentNode();
    await stallLog(cluster);
    const answer = await cluster.operate(2, { type: "replace", name: "n3", force: true });
    expect(answer).toMatch(/^INDOUBT: n3 is being replaced: the log of shard 1 needs n3/);
  });

  test("succeeds", async () => {
    const cluster = await withSilentNode();
    expect(await cluster.operate(2, { type: "replace", name: "n3", force: true })).toContain("start n3");
  });
});

test("a replacement that has begun is not reported as refused when a process of that name appears", async () => {
  const cluster = await started({ nodes: 3 });
  const held = await stallLog(cluster);
  cluster.crash(3);
  const replace = () => cluster.operate(1, { type: "replace", name: "n3", force: false });
  expect(await replace()).toMatch(/^INDOUBT: n3 is being replaced/);
  void cluster.start(3);
  await cluster.run(3_000);
  const answer = cluster.request(1, { type: "replace", name: "n3", force: false });
  await cluster.run(1_000);
  held.release();
  expect(await cluster.result(answer)).toContain("start n3 with an empty data directory");
});
