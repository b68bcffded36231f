/** The behaviour of a cluster when a log in an external service, or on a single node, is damaged. */
import { QuipuError } from "@quipu/core";
import { type LogletEngine, memoryEngine } from "@quipu/log";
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

/** A service with its own memory, whose data can be damaged. */
function service(): { readonly engine: LogletEngine; isDamaged: boolean } {
  const inner = memoryEngine();
  const made = {
    isDamaged: false,
    engine: {
      ...inner,
      open: (parameters: string) =>
        made.isDamaged
          ? Promise.reject(new QuipuError("LOG_CORRUPT", "the service: the head is gone"))
          : inner.open(parameters),
    },
  };
  return made;
}

test("a damaged log in a service is not treated as damage of this node's own log", async () => {
  const outside = service();
  const cluster = new TestCluster(3, { engines: { outside: outside.engine } });
  await cluster.startAll();
  await cluster.add(1, "a");
  await cluster.until(() => cluster.leader > 0);
  let isSwitched = false;
  void cluster
    .host(cluster.leader)
    .up.log.reconfigure("outside")
    .then(() => (isSwitched = true));
  await cluster.until(() => isSwitched);
  await cluster.add(1, "a");
  await cluster.run(3000);
  for (const { number } of cluster.hosts) cluster.crash(number);
  outside.isDamaged = true;
  const failures: unknown[] = [];
  for (const { number } of cluster.hosts) cluster.start(number).catch((error: unknown) => failures.push(error));
  await cluster.run(5000);
  expect(cluster.hosts.map(({ number }) => isAside(cluster, number))).toEqual([false, false, false]);
  expect(failures).toEqual(cluster.hosts.map(() => expect.objectContaining({ code: "LOG_CORRUPT" }) as unknown));
});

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
