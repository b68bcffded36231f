/**
 * Damages the files of a stopped node of a real cluster, one after another. The node must start each time and have
 * every counter again.
 */
import { readdirSync, rmSync, truncateSync } from "node:fs";
import path from "node:path";
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, expect, test } from "vitest";
import { flipBit, loseLastSector, usedBytes } from "@quipu/testkit/fixtures/file-damage";

const directory = temporaryDirectory();
const keys = Array.from({ length: 200 }, (_, i) => `key:${i}`);
let cluster: ChaosCluster;

beforeAll(async () => {
  cluster = await ChaosCluster.start(directory, 3);
}, 120_000);

afterAll(() => cluster.dispose());

const ask = ({ server }: LocalNode, ...words: readonly string[]): Promise<unknown> =>
  RawConnection.askOnce(server.respPort, ...words);

/** The last matching file that is not empty. */
function fileOf(node: LocalNode, pattern: RegExp): string {
  const names = readdirSync(node.dataDirectory, { recursive: true, encoding: "utf8" }).sort();
  const files = names.filter((name) => pattern.test(name)).map((name) => path.join(node.dataDirectory, name));
  const file = files.findLast((each) => usedBytes(each) > 0);
  if (file === undefined) throw new Error(`no ${pattern.source} in ${names.join(" ")}`);
  return file;
}

test.each<[string, RegExp, (file: string) => void]>([
  ["a flipped bit in the manifest of the store", /^store\/shard-0$/u, flipBit],
  ["the manifest of the store is missing", /^store\/shard-0$/u, (file) => rmSync(file)],
  ["a flipped bit in a state file", /^store\/\w{64}$/u, flipBit],
  ["a state file is missing", /^store\/\w{64}$/u, (file) => rmSync(file)],
  ["a state file is shortened", /^store\/\w{64}$/u, (file) => truncateSync(file, 20)],
  ["a flipped bit in the metadata", /^metadata\/metadata$/u, flipBit],
  ["the last sector of the write-ahead log contains zeroes", /^wal\/wal-\d+$/u, loseLastSector],
  ["a flipped bit in the recorded end of the write-ahead log", /^wal\/wal-synced$/u, flipBit],
])("%s", { timeout: 180_000 }, async (_name, pattern, damage) => {
  const leader = await cluster.leader();
  const victim = cluster.nodes.find((node) => node !== leader) as LocalNode;
  // Each stop writes a checkpoint, so the store has files of several ages.
  for (let incarnation = 0; incarnation < 2; incarnation++) {
    await cluster.until("a change", async () => {
      const replies = await Promise.all(keys.map((key) => ask(leader, "INCR", key)));
      return replies.every((reply) => typeof reply === "number") ? true : undefined;
    });
    await cluster.whenWhole();
    await cluster.stop(victim);
    if (incarnation === 0) await cluster.restart(victim);
  }
  damage(fileOf(victim, pattern));
  await ask(leader, "INCR", "while it was away");
  await cluster.restart(victim);
  await cluster.whenWhole();
  const [first = ""] = keys;
  const values = await ask(leader, "MGET", ...keys);
  expect(await ask(leader, "GET", first)).not.toBeNull();
  expect(await ask(victim, "MGET", ...keys)).toEqual(values);
  await cluster.whenEqual();
});
