/** Nodes of a real cluster serve keys of shards whose replicas are on other nodes, also while replicas come and go. */
import { submit } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

async function fourNodes(): Promise<PlacedCluster> {
  const cluster = new PlacedCluster(4);
  await cluster.startAll();
  return cluster;
}

test("a node without a replica of a shard serves its keys", async () => {
  const cluster = await fourNodes();
  const key = cluster.keyOf(1);
  expect(await cluster.count(4, key)).toBe("1:1");
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  expect(await cluster.count(4, key)).toBe("1:2");
  expect(await cluster.count(2, key)).toBe("1:3");
  expect(await cluster.count(4, key)).toBe("1:4");
  cluster.allFine();
});

test("while a replica leaves a node and comes back, its callers' commands are done once and in their order", async () => {
  const cluster = await fourNodes();
  const key = new TextEncoder().encode(cluster.keyOf(1));
  const caller = new RecordingCaller();
  let tag = 0;
  const submit = (): void => {
    // Act like a client that pipelines its commands, so that some go to the old request handler just before a change.
    if (tag - caller.replies.length > 20) return;
    const { shards } = cluster.host(4).up;
    shards
      .handler(1)
      .submit(caller, tag++, { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 });
  };
  for (const nodes of [
    [1, 2, 3],
    [2, 3, 4],
    [1, 2, 3],
    [1, 3, 4],
  ]) {
    await cluster.place(1, nodes);
    await cluster.until(() => {
      submit();
      return cluster.serving(1).join() === nodes.join();
    });
  }
  await cluster.until(() => caller.replies.length === tag);
  const expected = Array.from({ length: tag }, (_, number) => `${number}:${number + 1}`);
  expect(caller.replies.toSorted((a, b) => parseInt(a) - parseInt(b))).toEqual(expected);
  cluster.allFine();
});

test("a node's first command for a shard elsewhere may be one of the latest feature level", async () => {
  const cluster = await fourNodes();
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  const key = new TextEncoder().encode(`api:{${cluster.keyOf(1)}}`);
  const asked = submit(cluster.host(4).up.shards.handler(1), { type: "setPlan", database: 0, key, plan: null });
  // There are no plans, but only the shard can know that.
  expect((await cluster.result(asked))?.outcome).toMatchObject({ type: "error", code: "NOT_FOUND" });
});
