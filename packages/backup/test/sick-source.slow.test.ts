/** A standby or a backup must not stay with a node that stands aside. */
import { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import type { Chunks } from "../src/mod.ts";
import { sourceOf } from "./memory-backup.ts";

function endOf(chunks: Chunks): Promise<string> {
  return chunks[Symbol.asyncIterator]()
    .next()
    .then(() => "answered", String);
}

test.each(["records", "the end of the log"])(
  "a node whose disk hangs soon refuses a reader that waits for %s",
  async (what) => {
    const cluster = new OperatedCluster(3);
    cluster.hasGates = true;
    await cluster.startAll();
    await cluster.run(2_000);
    await cluster.elect(0, 1);
    const [source, key] = [sourceOf(cluster, 3), cluster.keyOf(0)];
    const after = cluster.host(3).up.machine.appliedLsn;
    cluster.host(3).complete = () => undefined;
    await cluster.count(1, key);
    if (what !== "records") vi.spyOn(cluster.host(3).up.log, "tail").mockReturnValue(new Promise(() => undefined));
    let waited = "still waiting";
    void endOf(source.readLog(0, after, 0)).then((end) => (waited = end));
    for (let round = 0; round < 20; round++) await cluster.count(1, key).then(() => cluster.run(100));
    expect(waited).toContain("use another node");
    expect(await cluster.result(endOf(source.readApplied(0, after)))).toContain("use another node");
  },
);
