/** A shard is placed again on a node that is giving up its replica, or has just done so. */
import { expect, test } from "vitest";
import { holdWrites } from "./held-store.ts";
import { count, move, started } from "./operators.ts";

test("a node that is deleting its replica does not return to the group whose votes it is about to forget", async () => {
  const cluster = await started({ nodes: 3 });
  await move(cluster, [1, 3]);
  await cluster.untilMoved(1, [1, 3]);
  await count(cluster, 1);
  // A replica closes only after its checkpoint in progress, and the others go by its last report: that it serves.
  const checkpoint = holdWrites(cluster.host(3), 1);
  const isDrained = (): boolean => cluster.placement(1).drained.includes(3);
  const news = cluster.holdFrames({ to: 3, log: "metadata", where: isDrained });
  await move(cluster, [1]);
  cluster
    .host(3)
    .up.checkpoint()
    .catch(() => undefined);
  await cluster.until(checkpoint.isReached);
  const reports = cluster.holdFrames({ from: 3, type: "stored" });
  news.release();
  await cluster.until(() => cluster.host(3).up.openShards?.find(1) === undefined);

  await cluster.place(1, [1, 3]);
  await cluster.run(2_500);
  checkpoint.release();
  reports.drop();
  await cluster.run(1_000);
  expect(await count(cluster, 1)).toBe("1:3");
  await cluster.untilMoved(1, [1, 3]);
});
