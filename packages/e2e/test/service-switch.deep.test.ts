/** Real processes on ZooKeeper and etcd: a cluster that has one as its datastore, and a single server whose log moves there. */
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { etcdMissing, type LocalService, startEtcd, startZooKeeper, zooKeeperMissing } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ask, eventually, Load, startInDatastore, statusOf, urlOf } from "./service-processes.ts";

/** The node has not applied all of its records yet. */
async function beganAboveSnapshot(server: ChildServer): Promise<boolean> {
  const [shard] = (await statusOf(server)).shards;
  return shard !== undefined && Number(shard.appliedPosition) > shard.recordsApplied;
}

const missing = zooKeeperMissing();
if (missing !== undefined) console.warn(`${missing}: switches are not tested`);

describe.skipIf(etcdMissing() !== undefined || missing !== undefined)("ZooKeeper and etcd", () => {
  const root = temporaryDirectory();
  const servers: ChildServer[] = [];
  let etcd: LocalService;
  let zooKeeper: LocalService;

  beforeAll(async () => {
    [etcd, zooKeeper] = await Promise.all([startEtcd(), startZooKeeper()]);
  }, 120_000);

  afterAll(async () => {
    for (const server of servers) server.killNow();
    await Promise.all([etcd.stop(), zooKeeper.stop()]);
  });

  async function switchTo(server: ChildServer, engine: string, endpoints?: readonly string[]): Promise<void> {
    const where = endpoints === undefined ? [] : ["--endpoints", endpoints.join(",")];
    const { code, stdout, stderr } = await runCli(["engine", "switch", engine, ...where, "--endpoint", server.httpUrl]);
    expect(stderr).toBe("");
    expect(code).toBe(0);
    expect(stdout).toContain(`to ${engine} at position`);
  }

  test(
    "a cluster in ZooKeeper: one node is killed under load, and one starts from a checkpoint",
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
      await one.restart();
      await loads[0]?.more(20);
      const added = await Promise.all(loads.map((load) => load.stop()));
      const sum = String(added.reduce((total, each) => total + each, 0));
      expect(await ask(one, "GET", "zoo")).toBe(sum);
      // Just enough log for a checkpoint, because the heap of the test's ZooKeeper is small.
      for (let i = 0; i < 15; i++) expect(await ask(two, "SET", `large-${i % 3}`, "x".repeat(600_000))).toBe("OK");
      const three = await eventually("a node that starts from a checkpoint", async () => {
        const server = await start(`z3-${servers.length}`);
        if (await beganAboveSnapshot(server)) return server;
        await server.stop("SIGKILL");
        return undefined;
      });
      expect(await ask(three, "GET", "zoo")).toBe(sum);
      expect(await ask(three, "GET", "large-2")).toHaveLength(600_000);
    },
  );

  test("a single server moves its log to an etcd, is killed, and moves it back", { timeout: 180_000 }, async () => {
    const extraArguments = [
      ...["--checkpoint-seconds", "1", "--engine-prefix", "/single"],
      ...["--etcd-endpoints", etcd.endpoints.join(",")],
      ...["--zookeeper-endpoints", zooKeeper.endpoints.join(",")],
    ];
    const server = await ChildServer.start({ dataDirectory: path.join(root, "single"), extraArguments });
    servers.push(server);
    const load = new Load(server.url, "moved");
    await load.more(50);
    await switchTo(server, "etcd", etcd.endpoints);
    await load.more(50);
    await server.stop("SIGKILL");
    await server.restart();
    expect((await statusOf(server)).engine).toBe("etcd");
    await load.more(50);
    await switchTo(server, "local");
    await load.more(50);
    // After the next checkpoint, etcd is no longer needed.
    await eventually("one segment", async () => ((await statusOf(server)).chain.length === 1 ? true : undefined));
    await switchTo(server, "zookeeper", zooKeeper.endpoints);
    await load.more(50);
    const added = await load.stop();
    expect(await ask(server, "GET", "moved")).toBe(String(added));
    await server.stop("SIGTERM");
    await server.restart();
    expect(await ask(server, "GET", "moved")).toBe(String(added));
    const { stderr } = await runCli(["engine", "switch", "raft", "--endpoint", server.httpUrl]);
    expect(stderr).toContain("raft needs several nodes, and this one is alone");
    const foreign = ["engine", "switch", "zookeeper", "--endpoints", "127.0.0.1:1", "--endpoint", server.httpUrl];
    expect((await runCli(foreign)).stderr).toContain("127.0.0.1:1 is not in the settings of this node");
  });

  test(
    "a single server reports that its log is unreachable, and serves when it is back",
    { timeout: 180_000 },
    async () => {
      const dataDirectory = path.join(root, "waiting");
      const server = await ChildServer.start({
        dataDirectory,
        extraArguments: ["--engine-prefix", "/waiting", "--etcd-endpoints", etcd.endpoints.join(",")],
      });
      servers.push(server);
      await switchTo(server, "etcd", etcd.endpoints);
      expect(await ask(server, "INCR", "late")).toBe(1);
      await server.stop("SIGTERM");
      await etcd.kill(0);
      const restarting = server.restart();
      const detail = await eventually("a server", async () => {
        const response = await fetch(`${server.httpUrl}/readyz`);
        const problem = (await response.json()) as { readonly detail?: string };
        return problem.detail?.includes("ECONNREFUSED") === true ? problem.detail : undefined;
      });
      expect(detail).toContain("is waiting for etcd");
      await etcd.restart(0);
      await restarting;
      expect(await ask(server, "INCR", "late")).toBe(2);
    },
  );
});
