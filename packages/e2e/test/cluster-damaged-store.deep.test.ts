/** Damages the state store of a stopped follower. It must recover completely, from its log and the other nodes. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { isWhole, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { ThreadedStore } from "@quipu/platform/ports/threaded-store";
import { CounterMachine } from "@quipu/state";
import { filesOf, loadMachine, type Manifest } from "@quipu/store";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { afterAll, expect, test } from "vitest";

const root = temporaryDirectory();
const clusters: LocalCluster[] = [];
afterAll(() => {
  for (const cluster of clusters) cluster.killNow();
});

const keys = 500;
const wholeMsMax = 30_000;

async function whole(cluster: LocalCluster): Promise<void> {
  const deadlineMs = performance.now() + wholeMsMax;
  for (;;) {
    const status = (await cluster.status())?.cluster ?? undefined;
    if (status !== undefined && isWhole(status, 3, 0)) return;
    if (performance.now() > deadlineMs) throw new Error(`not whole: ${JSON.stringify(status)}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

function damage(node: LocalNode, pattern: RegExp): number {
  const store = path.join(node.dataDirectory, "store");
  const files = readdirSync(store).filter((name) => pattern.test(name));
  for (const name of files) {
    const file = path.join(store, name);
    const content = readFileSync(file);
    // Damage everything except the first and last bytes, so that every read is affected.
    for (let at = 16; at < content.length - 64; at += 7) content[at] = (content[at] as number) ^ 0x55;
    writeFileSync(file, content);
  }
  return files.length;
}

test("a follower with damaged state files, then with a damaged manifest, recovers every counter", async () => {
  const cluster = await LocalCluster.start({
    directory: path.join(root, "damaged"),
    nodes: 3,
    extraArguments: ["--checkpoint-seconds", "1"],
  });
  clusters.push(cluster);
  const client = await connect(cluster.url);
  const add = (): Promise<unknown> =>
    Promise.all(Array.from({ length: keys }, (_, i) => client.counter(`key ${i}`).add()));
  let rounds = 0;
  for (const pattern of [/^\w{64}$/, /^shard-/]) {
    await add();
    await whole(cluster);
    const leader = await cluster.leader();
    const victim = cluster.nodes.find((node) => node !== leader) as LocalNode;
    await victim.server.stop("SIGTERM");
    await add();
    rounds += 2;
    expect(damage(victim, pattern)).toBeGreaterThan(0);
    await victim.server.restart();
    await whole(cluster);
    const connection = await RawClient.open(victim.server.respPort);
    for (let i = 0; i < keys; i++) {
      const reply = `$1\r\n${rounds}\r\n`;
      connection.send(`*2\r\n$3\r\nGET\r\n$${`key ${i}`.length}\r\nkey ${i}\r\n`);
      expect(await connection.take(reply)).toBe(reply);
    }
    connection.socket.destroy();
    // The files are repaired too, and not only the memory.
    await victim.server.stop("SIGTERM");
    const store = new ThreadedStore(victim.dataDirectory);
    const machine = new CounterMachine();
    for (const file of filesOf((await loadMachine(store, 0, machine)) as Manifest)) await store.verify(file);
    expect(machine.databases.reduce((sum, each) => sum + each.keys, 0)).toBe(keys);
    await store.close();
    await victim.server.restart();
  }
  await client.close();
});
