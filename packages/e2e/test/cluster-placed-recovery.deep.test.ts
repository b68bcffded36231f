/**
 * Real processes, shards on some nodes only: the log of each moves to another engine and back while clients write; then
 * three of five machines are lost for good, and the two that remain have every shard together.
 */
import { renameSync, rmSync } from "node:fs";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

const keys = Array.from({ length: 30 }, (_, number) => `stock:${number}`);

/** Repeats a command that has to wait for something, as an operator would. */
async function operate({ server }: LocalNode, ...words: readonly string[]): Promise<string> {
  const endMs = performance.now() + 3 * startTimeoutMs;
  for (;;) {
    const { code, stdout, stderr } = await runCli([...words, "--endpoint", server.httpUrl]);
    if (code === 0) return stdout;
    if (performance.now() > endMs) throw new Error(stderr);
  }
}

/** Each addition has an id and is repeated until it has a reply. */
async function addToAll({ server }: LocalNode, round: string): Promise<readonly unknown[]> {
  const add = async (key: string): Promise<unknown> => {
    const endMs = performance.now() + startTimeoutMs;
    for (;;) {
      const id = `${round} ${key}`;
      const reply = await RawConnection.askOnce(server.respPort, "Q.ONCE", id, "INCR", key).catch(String);
      if (typeof reply === "number" || performance.now() > endMs) return reply;
    }
  };
  return await Promise.all(keys.map(add));
}

test(
  "shards that are on some nodes only change their engine, and survive a lost majority",
  { timeout: 600_000 },
  async () => {
    const extraArguments = ["--shards", "3"];
    const cluster = await LocalCluster.start({
      directory: temporaryDirectory(),
      nodes: 5,
      startTimeoutMs,
      extraArguments,
    });
    clusters.push(cluster);
    const [one, two, three, four, five] = cluster.nodes as readonly [
      LocalNode,
      LocalNode,
      LocalNode,
      LocalNode,
      LocalNode,
    ];
    await operate(one, "cluster", "planner", "off");
    await operate(one, "shards", "move", "1", "--to", "n1,n2,n4");
    await operate(one, "shards", "move", "2", "--to", "n2,n3,n5");
    expect(await addToAll(one, "first")).toEqual(keys.map(() => 1));
    // The node that leads the cluster carries it out, though it lacks some of the shards.
    expect(await operate(one, "engine", "switch", "multi-paxos")).toContain("to multi-paxos");
    expect(await addToAll(four, "second")).toEqual(keys.map(() => 2));
    expect(await operate(one, "engine", "switch", "raft")).toContain("to raft");
    expect(await addToAll(five, "third")).toEqual(keys.map(() => 3));
    const shards = JSON.parse(await operate(one, "shards", "--output", "json")) as readonly {
      readonly replicas: unknown;
    }[];
    expect(shards.slice(1).map(({ replicas }) => replicas)).toEqual([
      ["n1", "n2", "n4"],
      ["n2", "n3", "n5"],
    ]);

    await cluster.stop("SIGTERM");
    for (const { dataDirectory } of [one, two, three]) rmSync(dataDirectory, { recursive: true });
    const old = `${four.dataDirectory}.old`;
    renameSync(four.dataDirectory, old);
    const alone = await runCli(["cluster", "recover", "--from", old, "--data", four.dataDirectory]);
    expect(alone).toMatchObject({ code: 2, stderr: expect.stringContaining("lacks shard 2") as unknown });
    const both = ["--from", old, five.dataDirectory, "--data", four.dataDirectory];
    expect(await runCli(["cluster", "recover", ...both])).toMatchObject({ code: 0, stderr: "" });
    rmSync(five.dataDirectory, { recursive: true });
    await four.server.restart();
    expect(await addToAll(four, "third")).toEqual(keys.map(() => 3));
    expect(await addToAll(four, "fourth")).toEqual(keys.map(() => 4));
    await five.server.restart();
    expect(await addToAll(five, "fifth")).toEqual(keys.map(() => 5));
  },
);
