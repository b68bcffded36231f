/** `quipu dev`: runs a cluster on this machine, for development. */
import { shardsMax } from "@quipu/routing";
import { Command, Option } from "commander";
import { parseEngine } from "./engine.ts";
import { lazily, wholeNumber } from "./output.ts";

/** More than seven voters hardly improve availability, and they slow down each write. */
const nodesMax = 7;

export function devCommand(): Command {
  return new Command("dev")
    .description("start a local cluster for development and testing")
    .option("--nodes <N>", "number of nodes", wholeNumber(1, nodesMax), 3)
    .option("--data <DIR>", "data directory (default: temporary, deleted on exit)")
    .option("--shards <N>", "number of shards in a new cluster (default: 1)", wholeNumber(1, shardsMax))
    .addOption(
      new Option("--commit-protocol <PROTOCOL>", "commit protocol for cross-shard transactions (default: 2pc)").choices(
        ["2pc", "3pc"],
      ),
    )
    .option(
      "--engine <ENGINE>",
      "log engine for a new cluster: raft (default), multi-paxos, or local with one node",
      parseEngine,
    )
    .option("--resp-port <PORT>", "first node's Redis port; each further node adds 10", wholeNumber(1, 65_000), 7379)
    .option("--http-port <PORT>", "first node's HTTP port (default: --resp-port + 1)", wholeNumber(1, 65_000))
    .option("--peer-port <PORT>", "first node's peer port (default: --resp-port + 2)", wholeNumber(1, 65_000))
    .option(
      "--cluster-port <PORT>",
      "first node's Redis Cluster port (default: --resp-port + 3)",
      wholeNumber(1, 65_000),
    )
    .option("--autoscale", "scale between 3 and 7 nodes with the load", false)
    .addHelpText(
      "after",
      `
Every node accepts every request, and FLUSHALL is allowed. A killed node
restarts after a second. Ctrl-C stops the cluster.

Examples:
  quipu dev --nodes 3 --shards 12
  redis-cli -p 7389 INCR visits        # through the second node
  redis-cli -c -p 7382 CLUSTER NODES   # as a Redis Cluster client`,
    )
    .action(lazily("runDev", () => import("./run-dev.ts")));
}
