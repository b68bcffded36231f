/** Complete nodes in trouble: one whose disk hangs keeps no client, and one that is about to stop says so. */
import { ControlPlane } from "@quipu/cluster";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { NodeDisk } from "@quipu/platform/ports/node-disk";
import { silentLog } from "@quipu/platform/process/log";
import { freePorts } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, onTestFinished, test, vi } from "vitest";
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
  expect(JSON.stringify(await stuck)).not.toMatch(/no progress|no answer|in time/);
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
