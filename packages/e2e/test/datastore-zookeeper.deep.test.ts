/** The nodes of a cluster in a real ZooKeeper ensemble are killed and added, and so is a server of the ensemble. */
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { type LocalService, startZooKeeper, zooKeeperMissing } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ask, datastoreFlags, eventually, Load, startInDatastore, statusOf, urlOf } from "./service-processes.ts";

/** The node has not applied all of its records yet. */
async function beganAboveSnapshot(server: ChildServer): Promise<boolean> {
  const [shard] = (await statusOf(server)).shards;
  return shard !== undefined && Number(shard.appliedPosition) > shard.recordsApplied;
}

const missing = zooKeeperMissing();
if (missing !== undefined) console.warn(`${missing}: clusters in it are not tested`);

describe.skipIf(missing !== undefined)("a cluster in ZooKeeper", () => {
  const root = temporaryDirectory();
  const servers: ChildServer[] = [];
  let zooKeeper: LocalService;

  beforeAll(async () => {
    zooKeeper = await startZooKeeper({ members: 3 });
  }, 120_000);

  afterAll(async () => {
    for (const server of servers) server.killNow();
    await zooKeeper.stop();
  });

  test(
    "a node and a server of the ensemble are killed under load, and a node starts from a checkpoint",
    { timeout: 180_000 },
    async () => {
      const start = async (name: string): Promise<ChildServer> => {
        const server = await startInDatastore(path.join(root, name), urlOf("zookeeper", zooKeeper.endpoints));
        servers.push(server);
        return server;
      };
      const [one, two] = await Promise.all([start("z1"), start("z2")]);
      const loads = [new Load(one.url, "zoo"), new Load(two.url, "zoo")];
      await Promise.all(loads.map((load) => load.more(20)));
      await one.stop("SIGKILL");
      await loads[1]?.more(20);
      await zooKeeper.kill(0);
      await one.restart();
      await loads[0]?.more(20);
      const added = await Promise.all(loads.map((load) => load.stop()));
      const sum = String(added.reduce((total, each) => total + each, 0));
      expect(await ask(one, "GET", "zoo")).toBe(sum);
      expect(await ask(two, "SET", "large-2", "x".repeat(600_000))).toBe("OK");
      // Each split gives shard 0 a checkpoint, and the second one trims its log. That much log would not fit into the
      // heap of the test's ZooKeeper.
      const split = (): ReturnType<typeof runCli> => runCli(["shards", "split", "0", "--endpoint", two.httpUrl]);
      const three = await eventually("a node that starts from a checkpoint", async () => {
        await split();
        const server = await start(`z3-${servers.length}`);
        if (await beganAboveSnapshot(server)) return server;
        await server.stop("SIGTERM");
        return undefined;
      });
      expect(await ask(three, "GET", "zoo")).toBe(sum);
      expect(await ask(three, "GET", "large-2")).toHaveLength(600_000);
    },
  );

  test("no cluster is founded or joined on a release that loses data, or in the open", async () => {
    const accepted = urlOf("zookeeper", zooKeeper.endpoints, "/guarded");
    const plain = accepted.replace(/\?.*/, "");
    const init = (url: string, ...flags: string[]) => runCli(["cluster", "init", "--datastore", url, ...flags]);
    expect((await init(plain)).stderr).toContain("can lose acknowledged changes");
    // This address is not loopback, but leads to the same servers.
    const remote = accepted.replaceAll("127.0.0.1", "0.0.0.0");
    expect((await init(remote)).stderr).toContain(
      "add a user and a password with all nodes stopped, or accept the risk with --insecure",
    );
    expect((await init(remote, "--insecure")).stdout).toContain("was created");
    const ports = ["--resp-port", "0", "--http-port", "0"];
    const { code, stderr } = await runCli(["start", ...ports, ...(await datastoreFlags(plain))]);
    expect([code, stderr]).toEqual([2, expect.stringContaining("?allow-data-loss=true")]);
  });
});
