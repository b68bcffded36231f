/** Large writes to a nearly full datastore are rejected without the small ones of their shard. */
import { RecordingCaller } from "@quipu/shard/testing";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { bytesOf } from "./counting.ts";

const writers = 4;

test("no addition is rejected beside writers of 600 KiB", async () => {
  const cluster = new DatastoreCluster(1, { settings: {} });
  const room = { usedBytes: 90, bytesMax: 100 };
  cluster.wrap = (service) => Object.defineProperty(service, "room", { value: room });
  await cluster.startEach(1);
  const { handler } = cluster.host(1).up;
  const [small, large] = [new RecordingCaller(), new RecordingCaller()];
  const value = new Uint8Array(600 * 1024);
  const set = { type: "set", database: 0, key: bytesOf("large"), value, condition: "always" } as const;
  const command = { ...set, returnPrevious: false, expiry: { type: "clear" } } as const;
  const additions = 40;
  let sent = 0;
  for (let tag = 0; tag < additions; tag++) {
    handler.submit(small, tag, { type: "add", database: 0, bytes: bytesOf("k"), start: 0, end: 1, delta: 1 });
    while (sent - large.replies.length < writers) handler.submit(large, sent++, { type: "write", command });
    await cluster.run(250);
  }
  await cluster.until(() => small.replies.length === additions);
  expect(small.replies.filter((reply) => reply.includes("!"))).toEqual([]);
  expect(large.replies.filter((reply) => !reply.includes("!")).length).toBeGreaterThan(2);
  cluster.allFine();
});
