/** Real processes: a node without replicas of most shards serves every key, while nodes that have them are killed. */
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

const ask = ({ server }: LocalNode, ...words: readonly string[]): Promise<unknown> =>
  RawConnection.askOnce(server.respPort, ...words);

async function operate({ server }: LocalNode, ...words: readonly string[]): Promise<void> {
  const endMs = performance.now() + startTimeoutMs;
  for (;;) {
    const { code, stderr } = await runCli([...words, "--endpoint", server.httpUrl]);
    if (code === 0) return;
    if (performance.now() > endMs) throw new Error(stderr);
  }
}

const keys = Array.from({ length: 20 }, (_, number) => `stock:${number}`);

test(
  "all keys work through a node that has one shard of four, while the others are killed",
  { timeout: 400_000 },
  async () => {
    const extraArguments = ["--shards", "4"];
    const cluster = await LocalCluster.prepare({
      directory: temporaryDirectory(),
      nodes: 4,
      startTimeoutMs,
      extraArguments,
    });
    clusters.push(cluster);
    await cluster.startNodes();
    const forwarder = cluster.nodes[3] as LocalNode;
    for (const shard of ["1", "2", "3"]) await operate(forwarder, "shards", "move", shard, "--to", "n1,n2,n3");

    const wanted = new Map(keys.map((key) => [key, 0]));
    let isOver = false;
    let errors = 0;
    // Each addition has an id and is repeated until it has a reply, so the counters must be exact.
    const client = async (number: number): Promise<void> => {
      for (let request = 0; !isOver; request++) {
        const key = keys[(request * 7 + number) % keys.length] as string;
        const id = `${number}-${request}`;
        for (let isDone = false; !isDone;) {
          try {
            const reply = await ask(forwarder, "Q.ONCE", id, "INCR", key);
            isDone = typeof reply === "number";
            if (!isDone) errors += 1;
          } catch {
            errors += 1;
          }
        }
        wanted.set(key, (wanted.get(key) as number) + 1);
      }
    };
    const clients = Array.from({ length: 8 }, (_, number) => client(number));
    for (const node of cluster.nodes.slice(0, 3)) {
      await node.server.stop("SIGKILL");
      await new Promise((resolve) => setTimeout(resolve, 2_000));
      await node.server.restart();
    }
    isOver = true;
    await Promise.all(clients);
    // A host that dies is replaced by another one, which knows the outcomes.
    expect(errors).toBe(0);
    const expected = keys.map((key) => String(wanted.get(key)));
    for (const node of cluster.nodes) expect(await ask(node, "MGET", ...keys)).toEqual(expected);

    expect(await ask(forwarder, "DBSIZE")).toBe(keys.length);
    expect(((await ask(forwarder, "KEYS", "stock:*")) as readonly string[]).length).toBe(keys.length);
    expect(
      await ask(forwarder, "Q.TRANSACTION", "ADD", "stock:1", "1", "ADD", "stock:2", "1", "ADD", "stock:3", "1"),
    ).toHaveLength(3);
    // Counters that break a rule are found on all shards.
    await ask(forwarder, "SET", "debt:1", "-1");
    await ask(forwarder, "SET", "debt:2", "-1");
    await ask(forwarder, "SET", "debt:3", "-1");
    await ask(forwarder, "SET", "debt:4", "-1");
    const refused = { text: expect.stringContaining("4 counters break the rule") as string };
    expect(await ask(forwarder, "Q.RULE", "SET", "debt:", "MIN", "0")).toMatchObject(refused);
    // Figures of other nodes are up to a second old.
    const keyspace = (): Promise<unknown> => ask(forwarder, "INFO", "keyspace");
    await expect.poll(keyspace, { timeout: 10_000 }).toContain(`keys=${keys.length + 4}`);
  },
);
