/** Real processes fall sick one after another, and the operator follows the advice of `quipu status`. */
import { mkdtempSync } from "node:fs";
import path from "node:path";
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { openLink } from "@quipu/testkit/chaos/peer-proxy";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { healthOf } from "quipudb/admin/node-health";
import { expect, onTestFinished, test } from "vitest";
import { untilTestEnds } from "./datastore-services.ts";

const root = temporaryDirectory();
const patiently = { timeout: 90_000, interval: 200 };
const count = ({ server }: LocalNode): Promise<unknown> => RawConnection.askOnce(server.respPort, "INCR", "orders");

/** Lets a process run for a tenth of the time, until the returned function is called. */
function starve({ server }: LocalNode): () => void {
  let ticks = 0;
  const timer = setInterval(() => server.signal(ticks++ % 10 === 0 ? "SIGCONT" : "SIGSTOP"), 30);
  return () => {
    clearInterval(timer);
    server.signal("SIGCONT");
  };
}

test.for(["with an own log", "in a datastore"])("each advice helps %s", async (kind, { skip }) => {
  const isInDatastore = kind === "in a datastore";
  skip(isInDatastore && postgresMissing() !== undefined);
  const datastore = isInDatastore ? await untilTestEnds(startPostgres()) : undefined;
  const cluster = await ChaosCluster.start(mkdtempSync(path.join(root, "cluster")), 3, { datastore });
  onTestFinished(() => cluster.dispose());
  await cluster.whenWhole();
  const [one, two, three] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
  /** An idle node knows nothing about its disk, so this writes too. */
  const untilSaid = (node: LocalNode, text: RegExp): Promise<void> => {
    const sentence = async (): Promise<string | undefined> => {
      await count(node);
      const status = await cluster.status(node);
      return status && healthOf(status).sentence;
    };
    return expect.poll(sentence, patiently).toMatch(text);
  };
  const untilCured = async (node: LocalNode): Promise<void> => {
    await cluster.whenWhole();
    await untilSaid(node, /^The cluster is healthy: all 3 nodes/);
    expect(await count(node)).toBeTypeOf("number");
  };

  // A node takes its shortest round trip for the distance, and those during a start can be as slow as the fault.
  const nearPeers = async (): Promise<number | undefined> =>
    (await cluster.status(one))?.cluster?.nodes.filter(({ roundTripMs }) => (roundTripMs ?? Infinity) < 50).length;
  await expect.poll(nearPeers, patiently).toBe(2);
  for (const other of [two, three]) {
    cluster.proxyOf(one).set(other.name, { ...openLink, delayMs: 200 });
    cluster.proxyOf(other).set(one.name, { ...openLink, delayMs: 200 });
  }
  await untilSaid(two, /the network of n1 .*Check its network/);
  await cluster.heal();
  await untilCured(one);

  await untilSaid(one, /the process of n2 .*Give that process more CPU/).finally(starve(two));
  await untilCured(two);

  await cluster.tell(three, { type: "disk", state: "hung" });
  await untilSaid(one, /the disk of n3 .*replace the node/);
  await cluster.kill(three);
  cluster.wipe(three);
  await cluster.restart(three);
  await untilCured(three);
  await cluster.whenEqual();
  expect(cluster.surprises).toEqual([]);
});
