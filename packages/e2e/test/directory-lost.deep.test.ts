/**
 * Removes the data directory of real processes while they run. A single server rejects changes; a node of a cluster
 * exits and can return.
 */
import { existsSync, renameSync, rmSync } from "node:fs";
import path from "node:path";
import { ChildServer, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection, RawError } from "@quipu/testkit/raw-connection";
import { expect, test } from "vitest";

const root = temporaryDirectory();

function ask(server: ChildServer, ...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(server.respPort, ...words);
}

/** Increments until one is refused. Returns the error and the number of successful increments. */
async function untilRefused(server: ChildServer): Promise<{ readonly text: string; readonly counted: number }> {
  const deadlineMs = performance.now() + 15_000;
  for (let counted = 0; performance.now() < deadlineMs; counted++) {
    const reply = await ask(server, "INCR", "orders");
    if (reply instanceof RawError) return { text: reply.text, counted };
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  throw new Error("nothing was refused within 15 s");
}

test(
  "a single server rejects changes, answers reads and exits with code 1; if the directory is put back, it is used again",
  { timeout: 60_000 },
  async () => {
    const dataDirectory = path.join(root, "single");
    const server = await ChildServer.start({ dataDirectory });
    try {
      expect(await ask(server, "SET", "orders", "40")).toBe("OK");
      renameSync(dataDirectory, `${dataDirectory}.moved`);
      const { text, counted } = await untilRefused(server);
      expect(text).toMatch(/^OVERLOADED the data directory .* was removed, moved or replaced/);
      expect(await ask(server, "GET", "orders")).toBe(String(40 + counted));
      expect((await fetch(`${server.httpUrl}/readyz`)).status).toBe(503);
      renameSync(`${dataDirectory}.moved`, dataDirectory);
      await expect.poll(() => ask(server, "INCR", "orders"), { timeout: 15_000 }).toBe(41 + counted);
      rmSync(dataDirectory, { recursive: true });
      const { code, stderr } = await server.stop("SIGTERM");
      expect(code).toBe(1);
      expect(stderr).toContain("DATA_DIRECTORY_LOST");
      expect(stderr).not.toContain("all acknowledged writes are on disk");
    } finally {
      server.killNow();
    }
  },
);

test(
  "a node of a cluster exits, the others continue, and after a restart it has all data",
  { timeout: 180_000 },
  async () => {
    const cluster = await ChaosCluster.start(path.join(root, "cluster"), 3);
    try {
      for (const lost of [".", "wal", "store", "metadata"]) {
        const victim = await cluster.leader();
        const other = cluster.nodes.find((node) => node !== victim) as LocalNode;
        await ask(victim.server, "INCR", "orders");
        await expect
          .poll(() => existsSync(path.join(victim.dataDirectory, "store/shard-0")), { timeout: 60_000 })
          .toBe(true);
        // In one step, because a checkpoint may add files meanwhile.
        renameSync(path.join(victim.dataDirectory, lost), path.join(root, "removed"));
        rmSync(path.join(root, "removed"), { recursive: true });
        const { code, stderr } = await victim.server.exited;
        expect(code).toBe(1);
        expect(stderr).toContain("DATA_DIRECTORY_LOST");
        await cluster.until("a change at another node", async () =>
          typeof (await ask(other.server, "INCR", "orders")) === "number" ? true : undefined,
        );
        const orders = await ask(other.server, "GET", "orders");
        await victim.server.restart();
        await cluster.whenWhole();
        expect(await ask(victim.server, "GET", "orders")).toBe(orders);
      }
      await cluster.whenEqual();
    } finally {
      await cluster.dispose();
    }
  },
);
