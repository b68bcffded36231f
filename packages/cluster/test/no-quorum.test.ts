/** The errors that clients get while a cluster has no majority: NOQUORUM, and whether the change may have been made. */
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const key = new TextEncoder().encode("key");
const add = { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 } as const;

test("without a majority, writes and reads get NOQUORUM, also those that wait for others", async () => {
  // Only one record is in progress at a time, so later commands never reach the log.
  const cluster = new TestCluster(3, { settings: { replica: { recordsInFlightMax: 1 } } });
  await cluster.startAll();
  await cluster.add(1, "key");
  const left = cluster.leader === 3 ? 2 : 3;
  for (const { number } of cluster.hosts) if (number !== left) cluster.crash(number);
  // The nodes have forgotten their leader.
  await cluster.until(() => cluster.host(left).up.logGroup?.leadership.leader === undefined);
  const { handler } = cluster.host(left).up;
  const writer = new RecordingCaller();
  const reader = new RecordingCaller();
  handler.submit(writer, 1, add);
  await cluster.run(100);
  handler.submit(writer, 2, add);
  handler.submit(reader, 3, { type: "read", operation: { type: "get", database: 0, key } });
  await cluster.until(() => writer.replies.length === 2 && reader.replies.length === 1);
  expect(writer.replies).toEqual(["1:!NOQUORUM/definite", "2:!NOQUORUM/definite"]);
  expect(reader.replies).toEqual(["3:!NOQUORUM/definite"]);
});

test("changes that a leader accepted before it lost its majority get INDOUBT", async () => {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  const { leader } = cluster;
  for (const { number } of cluster.hosts) if (number !== leader) cluster.crash(number);
  const writer = new RecordingCaller();
  cluster.host(leader).up.handler.submit(writer, 1, add);
  await cluster.until(() => writer.replies.length === 1);
  expect(writer.replies).toEqual(["1:!INDOUBT/unknown"]);
});
