/**
 * One cluster of three real processes: clients can use every node, nodes tolerate pauses, and a leader that was paused
 * returns no stale data.
 */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, expect, test } from "vitest";

const directory = temporaryDirectory();
let cluster: ChaosCluster;

beforeAll(async () => {
  cluster = await ChaosCluster.start(directory, 3);
}, 120_000);

afterAll(async () => {
  const { surprises } = cluster;
  await cluster.dispose();
  expect(surprises).toEqual([]);
});

function ask(node: LocalNode, ...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(node.server.respPort, ...words);
}

async function term(node: LocalNode): Promise<number> {
  return cluster.until("a status", async () => (await cluster.status(node))?.cluster?.term);
}

async function follower(): Promise<LocalNode> {
  const leader = await cluster.leader();
  return cluster.nodes.find((node) => node !== leader) as LocalNode;
}

/** Waits until all nodes report the same leader, so that no election is about to start. */
async function agreed(): Promise<{ readonly leader: LocalNode; readonly term: number }> {
  return cluster.until("an agreement", async () => {
    const clusters = await Promise.all(cluster.nodes.map(async (node) => (await cluster.status(node))?.cluster));
    const [first] = clusters;
    const isOne = clusters.every((each) => each?.term === first?.term && each?.leader === first?.leader);
    if (!isOne || first?.leader === null || first?.leader === undefined) return undefined;
    return { leader: await cluster.leader(), term: first.term };
  });
}

test("every node returns changes that any node acknowledged, over RESP and HTTP", async () => {
  const [one, two, three] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
  for (let round = 1; round <= 5; round++) {
    for (const [index, node] of cluster.nodes.entries()) {
      const expected = (round - 1) * 3 + index + 1;
      expect(await ask(node, "INCR", "handlers")).toBe(expected);
      for (const other of cluster.nodes) expect(await ask(other, "GET", "handlers")).toBe(String(expected));
    }
  }
  const response = await fetch(`${two.server.httpUrl}/v1/counters/handlers`);
  expect(await response.json()).toMatchObject({ value: "15" });
  expect(await ask(one, "Q.ONCE", "order-1", "INCRBY", "handlers", "10")).toBe(25);
  expect(await ask(three, "Q.ONCE", "order-1", "INCRBY", "handlers", "10")).toBe(25);
});

test("a transaction at one node fails if a client of another node has changed a watched key", async () => {
  const [one, two] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
  const connection = await RawConnection.open(one.server.respPort);
  const run = async (meanwhile: () => Promise<unknown>): Promise<unknown> => {
    await connection.ask("WATCH", "watched");
    await meanwhile();
    await connection.ask("MULTI");
    await connection.ask("INCR", "watched");
    return connection.ask("EXEC");
  };
  expect(await run(() => Promise.resolve())).toEqual([1]);
  expect(await run(() => ask(two, "SET", "watched", "5"))).toBeNull();
  expect(await run(() => Promise.resolve())).toEqual([6]);
  connection.close();
});

test(
  "a follower that was paused, or whose event loop was blocked, starts no election",
  { timeout: 120_000 },
  async () => {
    const before = await agreed();
    const stopped = await follower();
    stopped.server.signal("SIGSTOP");
    // Longer than any election timeout: when the node continues, its timer is overdue, and heartbeats are waiting to be
    // read.
    await new Promise((resolve) => setTimeout(resolve, 2_500));
    stopped.server.signal("SIGCONT");
    // The node takes part again: a linearizable read on it needs an answer of the leader.
    await cluster.until("an answer", async () => ((await ask(stopped, "INCR", "stops")) === 1 ? true : undefined));
    await cluster.tell(stopped, { type: "block", ms: 1_500 });
    expect(await ask(stopped, "INCR", "stops")).toBe(2);
    await cluster.whenWhole();
    expect(await agreed()).toEqual(before);
  },
);

test("a leader that was paused steps down and returns no stale reads", { timeout: 120_000 }, async () => {
  const { leader } = await agreed();
  const others = cluster.nodes.filter((node) => node !== leader);
  await ask(leader, "SET", "sleeper", "1");
  const before = await term(leader);
  leader.server.signal("SIGSTOP");
  // The read waits in the socket until the node continues.
  const connection = await RawConnection.open(leader.server.respPort);
  const early = connection.ask("GET", "sleeper");
  early.catch(() => undefined);
  await cluster.until("another leader", async () => {
    const said = await Promise.all(others.map(async (node) => (await cluster.status(node))?.cluster?.leader));
    return said.every((name) => name !== null && name !== undefined && name !== leader.name) ? true : undefined;
  });
  await cluster.until("a write without it", async () =>
    (await ask(others[0] as LocalNode, "SET", "sleeper", "2")) === "OK" ? true : undefined,
  );
  leader.server.signal("SIGCONT");
  // The read that was sent before the end of the write may return either value; a read that is sent now must see the
  // write.
  const [now, then] = await Promise.all([ask(leader, "GET", "sleeper"), early]);
  expect(["1", "2"]).toContain(then);
  expect(now).toBe("2");
  await cluster.whenWhole();
  expect(await term(leader)).toBeGreaterThan(before);
});

test("a killed leader returns with everything that was counted in the meantime", { timeout: 120_000 }, async () => {
  const { leader } = await agreed();
  const other = cluster.nodes.find((node) => node !== leader) as LocalNode;
  await cluster.kill(leader);
  let counted = 0;
  await cluster.until("a hundred counts", async () => {
    if (typeof (await ask(other, "INCR", "orphans")) === "number") counted++;
    return counted === 100 ? true : undefined;
  });
  await cluster.restart(leader);
  expect(await ask(leader, "GET", "orphans")).toBe("100");
  await cluster.whenWhole();
  await cluster.whenEqual();
});

test("operators can run quipu cluster at any node", { timeout: 180_000 }, async () => {
  const { leader } = await agreed();
  const target = cluster.nodes.find((node) => node !== leader) as LocalNode;
  const third = cluster.nodes.find((node) => node !== leader && node !== target) as LocalNode;
  const operate = (...words: readonly string[]) => runCli(["cluster", ...words, "--endpoint", third.server.httpUrl]);
  const transfer = await operate("transfer-leadership", target.name);
  expect(transfer).toMatchObject({ code: 0, stderr: "" });
  expect(transfer.stdout).toContain(`${target.name} is now the leader`);
  expect(await operate("remove", "n9")).toMatchObject({ code: 1, stdout: "" });
  expect((await operate("replace", third.name)).stderr).toContain("is alive; stop it first, or add --force");
  expect((await operate("promote", third.name)).stdout).toContain("is already a voter");
  expect(await operate("add", "n 4")).toMatchObject({ code: 2 });
});

test(
  "a node that lost its disk is refused until it is replaced, and then votes as a new member",
  { timeout: 180_000 },
  async () => {
    const { leader } = await agreed();
    const node = cluster.nodes.find((each) => each !== leader) as LocalNode;
    const memberOf = async (): Promise<number | null | undefined> =>
      (await cluster.status(leader))?.cluster?.nodes.find(({ name }) => name === node.name)?.member;
    const before = await memberOf();
    expect(await ask(leader, "SET", "kept", "7")).toBe("OK");
    await cluster.kill(node);
    cluster.wipe(node);
    const replaced = await runCli(["cluster", "replace", node.name, "--force", "--endpoint", leader.server.httpUrl]);
    expect(replaced).toMatchObject({ code: 0, stderr: "" });
    await cluster.restart(node);
    await cluster.whenWhole();
    expect(await memberOf()).not.toBe(before);
    expect(await ask(node, "GET", "kept")).toBe("7");
    await cluster.whenEqual();
  },
);
