/** Real processes. The clock of one node is set days ahead and stays wrong. */
import { fileURLToPath } from "node:url";
import { type ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, test } from "vitest";

const timeoutMs = 600_000;
const startTimeoutMs = 180_000;
const dayMs = 86_400_000;
/** Starts a node whose clock can be changed while it runs. */
const program: readonly [string, string] = [
  process.execPath,
  fileURLToPath(new URL("../../testkit/dist/fault-node.js", import.meta.url)),
];

/** Measures how far log time is ahead of this machine's clock, using a lifetime of a thousand seconds. */
async function aheadMs({ respPort }: ChildServer): Promise<number> {
  const lifetimeMs = 1_000_000;
  const beforeMs = Date.now();
  await RawConnection.askOnce(respPort, "SET", "lease", "1", "PX", String(lifetimeMs));
  return Number(await RawConnection.askOnce(respPort, "PEXPIRETIME", "lease")) - lifetimeMs - beforeMs;
}

async function countFor(ms: number, { respPort }: ChildServer): Promise<void> {
  for (const untilMs = performance.now() + ms; performance.now() < untilMs;) {
    await RawConnection.askOnce(respPort, "INCR", "visits");
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

test("keys expire at the right time although one node's clock is two days ahead", { timeout: timeoutMs }, async () => {
  const cluster = await LocalCluster.start({
    directory: temporaryDirectory(),
    nodes: 3,
    program,
    extraArguments: ["--trust-clock"],
    startTimeoutMs,
  });
  try {
    const [wrong, right] = cluster.nodes as readonly [LocalNode, LocalNode];
    // Until then, its clock counts like that of a node that has just started.
    await countFor(3_000, wrong.server);
    expect(Math.abs(await aheadMs(right.server))).toBeLessThan(1_000);
    await wrong.server.tell({ type: "clock", offsetMs: 2 * dayMs, rate: 1 });
    // If log time followed this clock by a tenth of the elapsed time, it would be three seconds ahead.
    await countFor(30_000, wrong.server);
    for (const { server } of cluster.nodes) expect(await aheadMs(server)).toBeLessThan(1_500);
  } finally {
    cluster.killNow();
  }
});
