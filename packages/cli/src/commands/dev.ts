/** `quipu dev`: runs a cluster on this machine, for development. */
import { shardsMax } from "@quipu/routing";
import { Command, Option } from "commander";
import { parseEngine } from "./engine.ts";
import { wholeNumber } from "./output.ts";
import type { DevOptions } from "./run-dev.ts";

/** More than seven voters hardly improve availability, and they slow down each write. */
const nodesMax = 7;

export function devCommand(): Command {
  return new Command("dev")
    .description("start a cluster of several nodes on this machine, for development and tests")
    .option("--nodes <N>", "number of nodes", wholeNumber(1, nodesMax), 3)
    .option("--data <DIR>", "data directory; by default a temporary one, which is deleted at the end")
    .option("--shards <N>", "number of shards of a new cluster; default 1", wholeNumber(1, shardsMax))
    .addOption(
      new Option("--commit-protocol <PROTOCOL>", "how transactions over several shards commit; default 2pc").choices([
        "2pc",
        "3pc",
      ]),
    )
    .option(
      "--engine <ENGINE>",
      "what stores the log of a new cluster: raft (the default) or multi-paxos; with one node also local",
      parseEngine,
    )
    .option(
      "--resp-port <PORT>",
      "port of the first node for the Redis protocol; each further node adds 10",
      wholeNumber(1, 65_000),
      7379,
    )
    .option("--http-port <PORT>", "HTTP port of the first node", wholeNumber(1, 65_000), 7380)
    .option("--peer-port <PORT>", "peer port of the first node", wholeNumber(1, 65_000), 7381)
    .option("--cluster-port <PORT>", "Redis Cluster port of the first node", wholeNumber(1, 65_000), 7382)
    .option("--autoscale", "start and stop nodes as the load asks for it, from 3 to 7 nodes", false)
    .addHelpText(
      "after",
      `
Every node accepts every request. If you kill a node (kill -9), the others continue, and it starts again after a second.
Ctrl-C stops all nodes. FLUSHALL is allowed.

Examples:
  quipu dev --nodes 3
  quipu dev --nodes 3 --shards 12
  quipu dev --autoscale --shards 12      # then put load on it
  quipu dev --nodes 3 --engine multi-paxos
  redis-cli -p 7389 INCR visits          # through the second node
  redis-cli -c -p 7382 CLUSTER NODES     # as a Redis Cluster client
  quipu status`,
    )
    .action(async (options: DevOptions) => {
      const { runDev } = await import("./run-dev.ts");
      await runDev(options);
    });
}
