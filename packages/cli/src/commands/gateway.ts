/** `quipu gateway`: flags and help. */
import { logLevels } from "@quipu/platform/process/log";
import { balancerNames } from "@quipu/routing";
import { Command, InvalidArgumentError, Option } from "commander";
import { endpointOption, lazily, wholeNumber } from "./output.ts";

export function gatewayCommand(): Command {
  return new Command("gateway")
    .description("serve a whole cluster from one address")
    .addOption(endpointOption("comma-separated HTTP addresses of one or more nodes; the gateway discovers the others"))
    .addOption(
      new Option("--balancer <NAME>", "load-balancing strategy").choices(balancerNames).default("power-of-two-choices"),
    )
    .option(
      "--bind <ADDRESS>",
      "address to listen on; remote clients need --tls, and nodes that require tokens",
      "127.0.0.1",
    )
    .option("--resp-port <PORT>", "Redis port; 0 picks a free port", wholeNumber(0, 65_535), 7377)
    .option("--http-port <PORT>", "HTTP port; 0 picks a free port", wholeNumber(0, 65_535), 7378)
    .option("--tls <DIR>", "require TLS, using tls.crt and tls.key in this directory")
    .option("--insecure", "allow remote clients without TLS. Anyone on the network can read tokens and data")
    .option("--weights <LIST>", "for weighted: node weights, such as n1=3,n2=1 (default: 1 each)", parseWeights)
    .option("--zone <ZONE>", "for locality: this gateway's zone")
    .option("--zones <LIST>", "for locality: node zones, such as n1=east,n2=west", parsePairs)
    .addOption(new Option("--log-level <LEVEL>", "minimum level to log").choices(logLevels).default("info"))
    .addHelpText(
      "after",
      `
Gateways are stateless, so you can run several. Clients send their own tokens,
and the gateway uses QUIPU_TOKEN to discover nodes. It balances each HTTP
request, but pins a Redis connection to one node and closes it if that node
fails.

The gateway follows a planned switchover if --endpoint includes the standby. It
follows a restore or failover only if an address ends in ?acceptDataLoss=true.

Examples:
  quipu gateway --endpoint http://10.0.0.1:7380,http://10.0.0.2:7380
  redis-cli -p 7377 INCR visits`,
    )
    .action(lazily("runGateway", () => import("./run-gateway.ts")));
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
        throw new InvalidArgumentError(`the weight of ${name} must be a positive integer: ${value}`);
      }
      return [name, weight] as const;
    }),
  );
}
