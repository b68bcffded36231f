/** Single nodes on many seeds, with whatever features the seeds draw. */
import { test } from "vitest";
import { expectSeedsToHold } from "./cluster-runs.ts";

test("no check fails, and faults meet the node while it starts, serves and writes a checkpoint", async () => {
  await expectSeedsToHold({
    name: "alone",
    seeds: 100,
    swarm: { nodes: 1 },
    faults: [
      ["crash at an event", "starting"],
      ["crash at an event", "leader"],
      ["crash at an event", "checkpointing"],
      ["append's answer lost", "leader"],
      ["EIO on sync", "leader"],
      ["damage refused", "starting"],
      ["switch to local: done", "leader"],
    ],
  });
});
