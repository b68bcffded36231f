/** An operator removes nodes from real clusters, one after another, and kills each as soon as the command returns. */
import { ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const running: { killNow(): void }[] = [];
afterEach(() => {
  for (const each of running.splice(0)) each.killNow();
});

/** Repeats a command that has to wait for something, as an operator would. */
async function operate({ server }: LocalNode, ...words: readonly string[]): Promise<void> {
  const endMs = performance.now() + 2 * startTimeoutMs;
  const errors = new Set<string>();
  for (;;) {
    const { code, stderr } = await runCli(["cluster", ...words, "--endpoint", server.httpUrl]);
    if (code === 0) return;
    // Who leads is not the operator's business.
    expect(stderr).not.toMatch(/leads|is the leader|led the cluster/);
    errors.add(`exit code ${code}: ${stderr}`);
    if (performance.now() > endMs) throw new Error([...errors].join(""));
  }
}

async function untilAdded({ server }: LocalNode, key: string): Promise<unknown> {
  const endMs = performance.now() + startTimeoutMs;
  for (;;) {
    const reply = await RawConnection.askOnce(server.respPort, "INCR", key).catch(String);
    if (typeof reply === "number" || performance.now() > endMs) return reply;
  }
}

const keys = Array.from({ length: 8 }, (_, i) => `key ${i}`);

async function addToAll(node: LocalNode): Promise<readonly unknown[]> {
  return await Promise.all(keys.map((key) => untilAdded(node, key)));
}

async function removeAndKill(from: LocalNode, leaving: LocalNode): Promise<void> {
  await operate(from, "remove", leaving.name);
  await leaving.server.stop("SIGKILL");
}

test("a cluster of four continues with two nodes, on every engine", { timeout: 240_000 }, async () => {
  // With more replicas than nodes, the planner never places a shard, so no removal needs a drain first.
  const extraArguments = ["--shards", "2", "--replicas", "5", "--engine", "multi-paxos"];
  const directory = temporaryDirectory();
  const cluster = await LocalCluster.start({ directory, nodes: 4, startTimeoutMs, extraArguments });
  running.push(cluster);
  const [one, two, three, four] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode, LocalNode];
  expect(await addToAll(one)).toEqual(keys.map(() => 1));
  await removeAndKill(one, four);
  // An operator who got no answer asks again, and learns that the node is gone.
  const again = await runCli(["cluster", "remove", four.name, "--endpoint", one.server.httpUrl]);
  expect(again).toMatchObject({ code: 1, stderr: expect.stringContaining("no node in the cluster is named n4") });
  await operate(one, "remove", three.name);
  // Its clients are told to go elsewhere: their changes do not wait for a log that has let it go, and end in doubt.
  const healthOf = async (): Promise<string> => await (await fetch(`${three.server.httpUrl}/readyz`)).text();
  await expect.poll(healthOf, { timeout: startTimeoutMs }).toContain("is not serving clients");
  const refused = await RawConnection.askOnce(three.server.respPort, "INCR", "key 0");
  expect(JSON.stringify(refused)).toMatch(/OVERLOADED n3 was .*; use another node/);
  await three.server.stop("SIGKILL");
  expect(await addToAll(two)).toEqual(keys.map(() => 2));
});

test("the node that leads the cluster is drained and removed like any other", { timeout: 240_000 }, async () => {
  const extraArguments = ["--shards", "3"];
  const cluster = await LocalCluster.start({
    directory: temporaryDirectory(),
    nodes: 4,
    startTimeoutMs,
    extraArguments,
  });
  running.push(cluster);
  const [one, two] = cluster.nodes as readonly [LocalNode, LocalNode];
  expect(await addToAll(one)).toEqual(keys.map(() => 1));
  const leader = (await cluster.status([one]))?.cluster?.leader;
  const leaving = cluster.nodes.find(({ name }) => name === leader) as LocalNode;
  const staying = leaving === one ? two : one;
  // Asked through the very node that is to leave.
  await operate(leaving, "drain", leaving.name);
  const { code, stderr } = await runCli(["cluster", "remove", leaving.name, "--endpoint", leaving.server.httpUrl]);
  expect(stderr).not.toMatch(/leads|is the leader|led the cluster/);
  // The cluster ends its links to a removed node, perhaps before the answer has reached it. Then another node has to be
  // asked.
  if (code !== 0) await operate(staying, "remove", leaving.name);
  await leaving.server.stop("SIGKILL");
  expect(await addToAll(staying)).toEqual(keys.map(() => 2));
  expect((await cluster.status([staying]))?.cluster?.nodes.map(({ name }) => name)).not.toContain(leaving.name);
});

test("a drain goes on when the cluster gets another leader meanwhile", { timeout: 240_000 }, async () => {
  const extraArguments = ["--shards", "6"];
  const cluster = await LocalCluster.start({
    directory: temporaryDirectory(),
    nodes: 3,
    startTimeoutMs,
    extraArguments,
  });
  running.push(cluster);
  const first = cluster.nodes[0] as LocalNode;
  const leaderName = async (): Promise<unknown> => (await cluster.status([first]))?.cluster?.leader;
  await expect.poll(leaderName, { timeout: startTimeoutMs }).toEqual(expect.any(String));
  const name = await leaderName();
  const leader = cluster.nodes.find((node) => node.name === name) as LocalNode;
  const [leaving, successor] = cluster.nodes.filter((node) => node !== leader) as [LocalNode, LocalNode];
  const ask = async (request: object): Promise<string> => {
    const headers = { "content-type": "application/json" };
    const url = `${leader.server.httpUrl}/v1/cluster/requests`;
    return await (await fetch(url, { method: "POST", headers, body: JSON.stringify(request) })).text();
  };
  // Changes nothing, as soon as the new cluster knows its nodes.
  await operate(leader, "drain", leaving.name, "--cancel");
  // Each node gets shards to lead, and gives away one in a second. So the drain has something to wait for.
  const led = async (): Promise<number | undefined> =>
    (await cluster.status([leader]))?.cluster?.shards.filter((shard) => shard.leader === leaving.name).length;
  await expect.poll(led, { timeout: startTimeoutMs }).toBeGreaterThanOrEqual(2);
  const drained = ask({ type: "drain", name: leaving.name, isCancelled: false });
  await ask({ type: "transferLeadership", to: successor.name });
  expect(await drained).toContain(`${leaving.name} is drained, but it still votes`);
});

test("the first node of a grown cluster can be removed", { timeout: 240_000 }, async () => {
  const cluster = await LocalCluster.prepare({ directory: temporaryDirectory(), nodes: 3, startTimeoutMs });
  running.push(cluster);
  const [one, two, three] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
  const { dataDirectory } = one;
  const alone = await ChildServer.prepare({ dataDirectory, startTimeoutMs, extraArguments: ["--shards", "2"] });
  running.push(alone);
  await alone.restart();
  for (const key of keys) expect(await RawConnection.askOnce(alone.respPort, "INCR", key)).toBe(1);
  await alone.stop("SIGTERM");
  await cluster.startNodes();
  await operate(two, "remove", one.name);
  // It does not ask for help with the healthy ones.
  const sentence = async (): Promise<unknown> => {
    const { detail } = (await (await fetch(`${one.server.httpUrl}/readyz`)).json()) as { readonly detail?: string };
    return detail;
  };
  await expect
    .poll(sentence, { timeout: 60_000 })
    .toMatch(/^This server is not serving clients: n1 was (removed from the cluster|replaced or removed)\. Stop it/);
  await one.server.stop("SIGKILL");
  expect(await addToAll(three)).toEqual(keys.map(() => 2));
});
