/** Three processes that do only what any replicated counter must (bare-node.ts): the floor for a cluster in Node.js. */
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePort, freePorts, ServerProcess, TemporaryDirectory } from "@quipu/processes";
import { build } from "esbuild";
import type { Peer } from "./peers/services.ts";

const source = fileURLToPath(new URL("./bare-node.ts", import.meta.url));
const startTimeoutMs = 30_000;

/**
 * The first port is the leader's. Syncs are fastest `inline`, on the event loop, if the disk is fast, and `pooled`, in
 * other threads, if it is slow.
 */
export async function startBareCluster(
  syncs: "inline" | "pooled" = "inline",
  environment: Readonly<Record<string, string>> = {},
): Promise<Peer> {
  const directory = new TemporaryDirectory("bench");
  // A loader of TypeScript would add its memory and its threads to the floor.
  const outfile = join(directory.path, "bare-node.mjs");
  await build({ entryPoints: [source], outfile });
  const [ports, leaderPort] = [await freePorts(3), await freePort()];
  const nodes: ServerProcess[] = [];
  for (const [number, port] of ports.entries()) {
    const words = [outfile, join(directory.path, `log-${number}`), syncs, number, port, leaderPort].map(String);
    const node = new ServerProcess({ name: "bare node", program: process.execPath, arguments: words, environment });
    nodes.push(node);
    await node.untilReady(() => node.stdout !== "", startTimeoutMs);
  }
  return {
    name: "bare Node.js",
    ports,
    pids: () => nodes.map(({ pid }) => pid),
    async stop() {
      await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
      directory.remove();
    },
  };
}
