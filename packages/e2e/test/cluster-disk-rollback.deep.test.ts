/** Real processes. The data directory of one node is rolled back to an older copy while another node is down. */
import { rmSync } from "node:fs";
import path from "node:path";
import { ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, test } from "vitest";

const timeoutMs = 900_000;
/** Timeout for the start of one process; on a busy machine, most of it is spent loading modules. */
const startTimeoutMs = 180_000;
/** Two nodes with a valid majority would have a leader and serve long before this. */
const electionsMs = 5_000;

function ask(server: ChildServer, ...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(server.respPort, ...words);
}

test.each(["raft", "multi-paxos"])(
  "on %s, nothing acknowledged is lost if only a node with an old disk and a lagging one are running",
  { timeout: timeoutMs },
  async (engine) => {
    const directory = temporaryDirectory();
    const extraArguments = ["--engine", engine];
    const cluster = await LocalCluster.start({ directory, nodes: 3, extraArguments, startTimeoutMs });
    try {
      const [first, old, late] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
      const copy = path.join(directory, "yesterday");
      await old.server.stop("SIGTERM");
      copyWithoutLock(old.dataDirectory, copy);
      await old.server.restart();
      await late.server.stop("SIGKILL");
      for (let count = 1; count <= 200; count++) expect(await ask(first.server, "INCR", "orders")).toBe(count);

      await first.server.stop("SIGKILL");
      await old.server.stop("SIGKILL");
      rmSync(old.dataDirectory, { recursive: true });
      copyWithoutLock(copy, old.dataDirectory);
      const started = Promise.all([old.server.restart(), late.server.restart()]);
      const isServing = await Promise.race([
        started.then(() => true),
        new Promise((resolve) => setTimeout(() => resolve(false), electionsMs)),
      ]);
      expect(isServing).toBe(false);
      await first.server.restart();
      await started;
      for (const { server } of cluster.nodes) expect(await ask(server, "GET", "orders")).toBe("200");
      expect(await ask(old.server, "INCR", "orders")).toBe(201);
      const { stderr } = await old.server.stop("SIGTERM");
      expect(stderr).toContain("the disk was rolled back to an earlier state");
    } finally {
      cluster.killNow();
    }
  },
);
