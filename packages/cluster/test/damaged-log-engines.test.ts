/** The behaviour of a cluster when a log on a single node is damaged. */
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

const isAside = (cluster: TestCluster, number: number): boolean =>
  cluster
    .host(number)
    .disk.paths()
    .some((path) => path.startsWith("wal.damaged-"));

function damageLog(cluster: TestCluster, number: number): void {
  const { disk } = cluster.host(number);
  const path = disk.paths().find((name) => name.startsWith("wal/") && disk.bytes(name).some((byte) => byte !== 0));
  disk.flipBit(path as string, 8 * 200);
}

describe("a log on one node's disk", () => {
  test("stays in place when damaged, although other nodes have joined", async () => {
    const cluster = new TestCluster(3, { initialEngine: "local" }, 1);
    void cluster.start(1);
    await cluster.until(() => cluster.host(1).node?.isServing === true);
    await cluster.add(1, "a");
    for (const joiner of [2, 3]) void cluster.start(joiner, true);
    await cluster.until(() => cluster.host(1).up.metadataGroup?.inspect().configuration.voters.length === 3);
    await cluster.add(1, "a");
    await cluster.run(100);
    for (const { number } of cluster.hosts) cluster.crash(number);
    damageLog(cluster, 1);
    let failure: unknown;
    cluster.start(1).catch((error: unknown) => (failure = error));
    await cluster.until(() => failure !== undefined || isAside(cluster, 1));
    expect(isAside(cluster, 1)).toBe(false);
    expect(failure).toMatchObject({
      code: "LOG_CORRUPT",
      message: expect.stringContaining("No other node has everything") as unknown,
    });
  });
});
