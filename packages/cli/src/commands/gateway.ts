/** `quipu gateway`: flags and help. */
import { logLevels } from "@quipu/platform/process/log";
import { balancerNames } from "@quipu/routing";
import { Command, InvalidArgumentError, Option } from "commander";
import { endpointOption, wholeNumber } from "./output.ts";
import type { GatewayFlags } from "./run-gateway.ts";

export function gatewayCommand(): Command {
  return new Command("gateway")
    .description("give clients one address for a whole cluster")
    .addOption(endpointOption("HTTP address of one or more nodes, separated by commas; the gateway finds the others"))
    .addOption(
      new Option("--balancer <NAME>", "how the gateway chooses a node")
        .choices(balancerNames)
        .default("power-of-two-choices"),
    )
    .option(
      "--bind <ADDRESS>",
      "address to listen on; other machines can only connect if the nodes require tokens",
      "127.0.0.1",
    )
    .option("--resp-port <PORT>", "port for the Redis protocol; 0 chooses a free port", wholeNumber(0, 65_535), 7377)
    .option("--http-port <PORT>", "port for HTTP; 0 chooses a free port", wholeNumber(0, 65_535), 7378)
    .option("--tls <DIR>", "directory with tls.crt and tls.key: clients have to use TLS")
    .option("--weights <LIST>", "for weighted: n1=3,n2=1,... with the names of the nodes; default 1 each", parseWeights)
    .option("--zone <ZONE>", "for locality: zone of this gateway")
    .option("--zones <LIST>", "for locality: zones of the nodes, n1=east,n2=west,...", parsePairs)
    .addOption(
      new Option("--log-level <LEVEL>", "how much to log on standard error").choices(logLevels).default("info"),
    )
    .addHelpText(
      "after",
      `
A gateway stores nothing, so you can run several. Clients send their own tokens. If the nodes require tokens, also set QUIPU_TOKEN, with which
the gateway asks for the list of nodes.
A Redis connection stays on one node. If the node fails, the connection ends, and the next one reaches another node.
HTTP requests are balanced one by one.
The gateway stays with one cluster. It follows a planned switchover if --endpoint also names the standby, but a restore or a failover only
if an address ends in ?acceptDataLoss=true.

Examples:
  quipu dev --nodes 3                      # in another terminal
  quipu gateway
  redis-cli -p 7377 INCR visits
  quipu gateway --endpoint http://10.0.0.1:7380,http://10.0.0.2:7380 --bind 0.0.0.0 --balancer latency-aware`,
    )
    .action(async (flags: GatewayFlags) => {
      const { runGateway } = await import("./run-gateway.ts");
      await runGateway(flags);
    });
}

function parsePairs(text: string): ReadonlyMap<string, string> {
  return new Map(
    text.split(",").map((pair) => {
      const [name = "", value = "", ...rest] = pair.split("=");
      if (name === "" || value === "" || rest.length > 0) {
        throw new InvalidArgumentError(`${JSON.stringify(pair)}: expected name=value, as in n1=...,n2=...`);
      }
      return [name, value] as const;
    }),
  );
}

function parseWeights(text: string): ReadonlyMap<string, number> {
  return new Map(
    [...parsePairs(text)].map(([name, value]) => {
      const weight = Number(value);
      if (!Number.isSafeInteger(weight) || weight < 1) {
        throw new InvalidArgumentError(`the weight of ${name} must be a whole number from 1: ${value}`);
      }
      return [name, weight] as const;
    }),
  );
}
