/** Complete nodes in trouble: one whose disk hangs keeps no client, and one that is about to stop says so. */
import { clusterStatus, ControlPlane, type NodeStatus } from "@quipu/cluster";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { NodeDisk } from "@quipu/platform/ports/node-disk";
import { silentLog } from "@quipu/platform/process/log";
import { freePorts } from "@quipu/processes";
import { RecordingCaller } from "@quipu/shard/testing";
import { OperatedCluster } from "@quipu/simulator/testing";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, onTestFinished, test, vi } from "vitest";
import { healthOf } from "../src/admin/node-health.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode, type QuipuServer } from "../src/node/node.ts";

/** Opens a node of a cluster whose commits wait for `hang`. */
function open(
  index: number,
  peerPorts: readonly number[],
  hang: () => Promise<void> | undefined,
): Promise<QuipuServer> {
  const flags = {
    ...{ data: temporaryDirectory(), name: `n${index + 1}`, "resp-port": 0, "peer-port": peerPorts[index] },
    "cluster-secret": "a secret of more than sixteen bytes",
    "cluster-peers": peerPorts.map((port, at) => `n${at + 1}=127.0.0.1:${port}`).join(),
  };
  const openDisk = (directory: string): NodeDisk => {
    const disk = new NodeDisk(directory);
    const openFile = disk.open.bind(disk);
    disk.open = async (...parameters) => {
      const file = await openFile(...parameters);
      const writeAndSync = file.writeAndSync.bind(file);
      file.writeAndSync = (bytes, position) => Promise.resolve(hang()).then(() => writeAndSync(bytes, position));
      return file;
    };
    return disk;
  };
  return openNode({
    ...{ configuration: loadConfiguration({ flags, environment: {} }), log: silentLog },
    ports: { clock: new NodeClock(), openDisk },
    onFatal: (error) => expect.unreachable(String(error)),
  });
}

function ask({ endpoints }: QuipuServer, target: string): Promise<Response> {
  return fetch(`http://127.0.0.1:${endpoints.http.port}${target}`, { headers: { authorization: "Bearer any" } });
}

/** Counts until a reply is no number. Resolves to that reply, or to the text of an error. */
async function firstFailure(count: () => Promise<unknown>): Promise<unknown> {
  for (;;) {
    const reply = await count().catch(String);
    if (typeof reply !== "number") return reply;
  }
}

const title = "it ends a stuck %s and its event streams, and refuses operators, whose tokens may have been revoked";
test.each(["incr", "exists"])(title, { timeout: 60_000 }, async (command) => {
  const peerPorts = await freePorts(3);
  const disk: { hung?: Promise<void> } = {};
  let cure = (): void => undefined;
  const nodes = await Promise.all([
    open(0, peerPorts, () => disk.hung),
    open(1, peerPorts, () => undefined),
    open(2, peerPorts, () => undefined),
  ]);
  onTestFinished(async () => {
    cure();
    await Promise.all(nodes.map((node) => node.close()));
  });
  const [sick, well] = nodes;
  const events = (await ask(sick, "/v1/events?key=a")).text();
  disk.hung = new Promise((resolve) => (cure = resolve));
  const stuck = Promise.all([
    firstFailure(() => ask(sick, `/${command}/b`).then<unknown>((reply) => (reply.ok ? 1 : reply.text()))),
    firstFailure(() => RawConnection.askOnce(sick.endpoints.resp.port, command, "b")),
  ]);
  const countAndAsk = async (): Promise<string> => {
    await ask(well, "/incr/a").then((reply) => reply.text());
    return await (await ask(sick, "/v1/users")).text();
  };
  await expect.poll(countAndAsk, { timeout: 30_000, interval: 100 }).toContain("use another node");
  expect(await events).toMatch(/event: end\n.*the disk of this node has not finished a sync/);
  // They end like those of a dead node, and not at their deadline.
  expect(JSON.stringify(await stuck)).not.toMatch(/no progress|no answer|no reply|no response|in time/);
  expect((await ask(sick, "/v1/cluster")).status).toBe(200);
});

test("a node that has been told to stop tells the others, so that a sick one does not count on it", async () => {
  const peerPorts = await freePorts(2);
  const nodes = await Promise.all([open(0, peerPorts, () => undefined), open(1, peerPorts, () => undefined)]);
  const announce = vi.spyOn(ControlPlane.prototype, "announce");
  onTestFinished(async () => {
    announce.mockRestore();
    await Promise.all(nodes.map((node) => node.close()));
  });
  const [stopping] = nodes;
  await stopping.giveNotice();
  expect(announce.mock.calls).toEqual([[stopping.endpoints, "stopping"]]);
  expect((await ask(stopping, "/readyz")).status).toBe(503);
  expect(await RawConnection.askOnce(stopping.endpoints.resp.port, "INCR", "a")).toBe(1);
});

/** Returns what `quipu status` says of the only node of a simulated cluster with one shard. */
function sentenceOf(cluster: OperatedCluster): string {
  const [node, control] = [cluster.host(1).up, cluster.control(1)];
  const { name, listed } = control.startMode;
  const parts = { name, listed, node, peers: [], reports: new Map(), cluster: 1, view: node.view, own: control.report };
  const nowhere = { host: "0.0.0.0", port: 0 };
  const endpoints = { resp: nowhere, http: nowhere, cluster: nowhere };
  const status: NodeStatus = {
    ...{
      version: "test",
      node: 1,
      incarnation: 1,
      uptimeSeconds: 1,
      engine: "raft",
      chain: [],
      shards: [],
      limits: {},
    },
    ...{ ready: control.isServing, overloaded: node.handler.overloaded, endpoints },
    cluster: clusterStatus({ ...parts, waitingFor: undefined, removal: undefined }),
  };
  return healthOf(status).sentence;
}

test("a server whose queues are full accepts changes again when its disk is cured and fewer are sent", async () => {
  const cluster = new OperatedCluster(1, { shards: 1, settings: { replica: { queuedItemsMax: 10 } } });
  cluster.hasGates = true;
  const starting = cluster.start(1);
  await cluster.until(() => cluster.waits.length > 0);
  await cluster.operate(1, { type: "init" });
  await cluster.result(starting);
  expect(await cluster.add(1, "k")).toBe("1:1");
  const host = cluster.host(1);
  const [complete, held] = [host.complete, [] as (() => void)[]];
  host.complete = (action) => void held.push(action);
  const caller = new RecordingCaller();
  const command = { type: "add", database: 0, key: new TextEncoder().encode("k"), delta: 1 } as const;
  for (let tag = 0; tag < 20; tag++) host.up.handler.submit(caller, tag, { type: "write", command });
  await cluster.run(100);
  expect(sentenceOf(cluster)).toContain("Reduce the load, or check its disk");
  host.complete = complete;
  for (const action of held) action();
  await cluster.until(() => caller.replies.length === 20);
  const refused = caller.replies.filter((reply) => reply.endsWith("!OVERLOADED/definite"));
  expect(refused).toHaveLength(9);
  expect(sentenceOf(cluster)).toContain("is healthy");
  expect(await cluster.add(1, "k")).toBe("1:13");
  cluster.allFine();
});
