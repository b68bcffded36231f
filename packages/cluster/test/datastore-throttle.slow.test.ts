/** Large writes to a nearly full datastore are rejected without the small ones of their shard. */
import { RecordingCaller } from "@quipu/shard/testing";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { bytesOf } from "./counting.ts";

const additions = 40;

test.each([
  { kibibytes: 600, writers: 4, where: "the replica's node", small: 1, large: [1] },
  { kibibytes: 300, writers: 1, where: "the replica's node", small: 1, large: [1] },
  { kibibytes: 300, writers: 1, where: "a node without a replica", small: 2, large: [2, 2] },
  { kibibytes: 100, writers: 2, where: "both nodes", small: 2, large: [1, 2] },
  { kibibytes: 10, writers: 8, where: "the replica's node", small: 1, large: [1] },
])("no addition fails beside writes of $kibibytes KiB through $where", async ({ kibibytes, writers, ...nodes }) => {
  const cluster = new DatastoreCluster(2, { shards: 2, settings: {} });
  const room = { usedBytes: 90, bytesMax: 100 };
  cluster.wrap = (service) => Object.defineProperty(service, "room", { value: room });
  await cluster.startEach(1, 2);
  await cluster.place(1, [1]);
  await cluster.until(() => cluster.serving(1).join() === "1");
  /** Returns a function that keeps this many writes in progress. Their replies go to `caller`. */
  const writer = (node, shard, size, count) => {
    const caller = new RecordingCaller();
    const set = { type: "set", database: 0, key: bytesOf(cluster.keyOf(shard, "large")), condition: "always" };
    const command = { ...set, value: new Uint8Array(size * 1024), returnPrevious: false, expiry: { type: "clear" } };
    let sent = 0;
    const send = () => {
      const handler = cluster.host(node).up.shards.handler(shard);
      while (sent - caller.replies.length < count) handler.submit(caller, sent++, { type: "write", command });
    };
    return { caller, send };
  };
  // The writer of the other shard uses up the node's rate.
  const large = [writer(1, 0, 680, 1), ...nodes.large.map((node) => writer(node, 1, kibibytes, writers))];
  const [small, reader] = [new RecordingCaller(), new RecordingCaller()];
  const bytes = bytesOf(cluster.keyOf(1));
  const handler = cluster.host(nodes.small).up.shards.handler(1);
  const add = { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 };
  for (let tag = 0; tag < additions; tag += 2) {
    handler.submit(small, tag, add);
    for (const { send } of large.slice(0, 2)) send();
    handler.submit(reader, tag, { type: "readInOrder", operation: { type: "get", database: 0, key: bytes } });
    handler.submit(small, tag + 1, add);
    large[2]?.send();
    await cluster.run(500);
  }
  await cluster.until(() => small.replies.length === additions);
  expect(small.replies).toEqual(Array.from({ length: additions }, (_, tag) => `${tag}:${tag + 1}`));
  expect(reader.replies).toEqual(Array.from({ length: additions / 2 }, (_, read) => `${2 * read}:${2 * read + 1}`));
  const replies = large.flatMap(({ caller }) => caller.replies);
  expect(replies.filter((reply) => !reply.includes("!")).length).toBeGreaterThan(2);
  expect(replies.filter((reply) => reply.includes("OVERLOADED")).length).toBeGreaterThan(0);
  cluster.allFine();
});
