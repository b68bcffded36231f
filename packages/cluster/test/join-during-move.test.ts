/**
 * A joining node waits for the data of every shard. A shard that is placed elsewhere meanwhile must not block it
 * forever.
 */
import { decodePeerFrame } from "@quipu/protocol";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { place } from "../src/topology/placement.ts";

/** Groups of shard 1 have the numbers from here on. */
const firstGroup = 2 ** 21;

function isOfShardOne(frame: Uint8Array): boolean {
  const message = decodePeerFrame(frame)?.message;
  return message !== undefined && "group" in message && message.group >= firstGroup;
}

test.each([
  ["the new places have the data already", [1, 2]],
  ["a new place has to copy the data, and cannot yet", [1, 5]],
])("it serves: %s", async (_, nodes) => {
  const settings = { raft: { followerPinBytesMax: 0 }, checkpoints: { intervalMs: 500 } };
  const cluster = new TestCluster(5, { shards: 2, settings }, 3);
  for (const number of [1, 2, 3]) void cluster.start(number);
  await cluster.until(() => [1, 2, 3].every((number) => cluster.host(number).node?.isServing === true));
  cluster.passes = (from, to, frame) => (from !== 4 && to !== 4) || !isOfShardOne(frame);
  void cluster.start(4, true);
  await cluster.until(() => cluster.host(4).node?.openShards !== undefined);
  const request = { nodes, reason: "a test", nowMs: 1 };
  void cluster.host(1).up.topology?.changePlacement(1, (present) => place(present, request));
  await cluster.run(3_000);
  cluster.passes = () => true;
  await cluster.until(() => cluster.host(4).node?.isServing === true);
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
});
