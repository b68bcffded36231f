/**
 * Live engine switches of a cluster of real processes: under load, with kills during a switch, and refused ones.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { checkHistory } from "@quipu/simulator";
import { runChaos } from "@quipu/testkit/chaos/chaos";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { type Fault, faults } from "@quipu/testkit/chaos/faults";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { describe, expect, test } from "vitest";

const named = (name: string): Fault => faults.find((fault) => fault.name === name) as Fault;

/** Checks that counts are exact, all nodes have the same state, and the clients' history is linearizable. */
async function survives(series: readonly Fault[], seed: number): Promise<void> {
  const lines: string[] = [];
  const result = await runChaos({
    directory: temporaryDirectory(),
    seed,
    seconds: 1,
    nodes: 3,
    print: (line) => void lines.push(line),
    series,
  });
  expect(result.problems, lines.join("\n")).toEqual([]);
  expect(result.events.map(({ what }) => what)).toEqual(series.map(({ name }) => name));
  expect(result.acknowledged).toBeGreaterThan(100);
  expect(checkHistory(result.history, { initial: null })).toEqual({ type: "linearizable" });
}

/** A switch to this engine, independent of the seed. */
function switchTo(engine: string): Fault {
  return {
    name: `to ${engine}`,
    weight: 0,
    run: async ({ cluster, note }) => {
      note(await cluster.ask({ type: "switchEngine", engine }));
      const statuses = await Promise.all(cluster.nodes.map((node) => cluster.status(node)));
      expect(statuses.map((status) => status?.engine)).toContain(engine);
    },
  };
}

test(
  "raft to multi-paxos and back, with a kill during a switch and a lost disk on multi-paxos",
  { timeout: 240_000 },
  async () => {
    await survives(
      [
        switchTo("multi-paxos"),
        named("kill amid a switch"),
        switchTo("multi-paxos"),
        named("wipe a node"),
        switchTo("raft"),
      ],
      11,
    );
  },
);

describe("on request", () => {
  test(
    "engines are listed with the chain; impossible switches are refused and change nothing",
    { timeout: 120_000 },
    async () => {
      const cluster = await ChaosCluster.start(temporaryDirectory(), 3);
      try {
        const [node] = cluster.nodes;
        const endpoint = ["--endpoint", node?.server.httpUrl ?? ""];
        const cli = (...words: readonly string[]): ReturnType<typeof runCli> =>
          runCli(["engine", ...words, ...endpoint]);
        const listed = await cli("list", "--output", "json");
        expect(listed.code).toBe(0);
        expect(JSON.parse(listed.stdout)).toMatchObject({
          engines: expect.arrayContaining([expect.objectContaining({ name: "raft", isPresent: true })]) as unknown,
          shards: [{ shard: 0, chain: [{ base: "1", engine: "raft", end: null }] }],
        });
        const local = await cli("switch", "local");
        expect(local.code).not.toBe(0);
        expect(local.stderr).toContain("this cluster has 3 voters");
        const way = /etcd is a datastore, not an engine: .*--datastore etcd:.* standby/u;
        expect((await cli("switch", "etcd")).stderr).toMatch(way);
        expect((await runCli(["start", "--engine", "etcd", "--endpoints", "127.0.0.1:1"])).stderr).toMatch(way);
        const unknown = await cli("switch", "chalk");
        expect(unknown.stderr).toContain("raft, multi-paxos");
        expect((await cluster.status(node as NonNullable<typeof node>))?.chain).toHaveLength(1);
        const switched = await cli("switch", "multi-paxos");
        expect(switched.stdout).toMatch(/^from raft to multi-paxos at position \d+; longest time .*: \d+ ms/u);
        expect((await cli("list")).stdout).toMatch(/^\* multi-paxos/mu);
      } finally {
        await cluster.dispose();
      }
    },
  );

  test(
    "a cluster of one node starts on its own disk, and moves to raft when it grows",
    { timeout: 120_000 },
    async () => {
      const options = { directory: temporaryDirectory(), nodes: 3, initialMembers: 1 };
      const cluster = await LocalCluster.prepare({
        ...options,
        argumentsOf: (name) => (name === "n1" ? ["--engine", "local"] : []),
      });
      try {
        await cluster.startNodes(1);
        const [one, two] = cluster.nodes;
        const ask = (node: typeof one, ...words: readonly string[]): Promise<unknown> =>
          RawConnection.askOnce(node?.server.respPort ?? 0, ...words);
        expect(await ask(one, "INCR", "a")).toBe(1);
        const cli = (...words: readonly string[]): ReturnType<typeof runCli> =>
          runCli([...words, "--endpoint", one?.server.httpUrl ?? ""]);
        expect((await cli("engine", "list")).stdout).toMatch(/^\* local/mu);
        for (const node of cluster.nodes.slice(1)) {
          expect((await cli("cluster", "add", `${node.name}=127.0.0.1:${node.peerPort}`)).code).toBe(0);
        }
        const started = cluster.nodes.slice(1).map(({ server }) => server.restart());
        // The log moves by itself as soon as other nodes vote.
        await expect.poll(async () => (await cli("engine", "list")).stdout, { timeout: 60_000 }).toMatch(/^\* raft/mu);
        await Promise.all(started);
        expect(await ask(two, "INCR", "a")).toBe(2);
        expect(await ask(one, "GET", "a")).toBe("2");
        expect((await cli("status")).stdout).not.toContain("warning");
      } finally {
        await cluster.stop("SIGKILL");
      }
    },
  );
});
