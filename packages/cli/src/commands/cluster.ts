/** `quipu cluster …`: changes the members and the leader of a cluster. Any node accepts the request. */
import type { ClusterRequest } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { Command } from "commander";
import { askCluster } from "quipudb-client/admin";
import { parseNamedPeer, parseNodeName } from "quipudb/config/cluster-settings";
import { endpointOption, type OutputForm, outputOption, printResult } from "./output.ts";
import { autoscaleCommand, plannerCommand, replicasCommand } from "./planning.ts";

interface ClusterOptions {
  readonly endpoint: string;
  readonly output: OutputForm;
}

const clusterHelp = `
Send the request to any running node; only recover works on a stopped node. quipu status shows all nodes.
If the servers require a token, set QUIPU_TOKEN.

Examples:
  quipu cluster transfer-leadership n2
  quipu cluster replace n3=10.0.0.9:7381    # replace the lost machine of n3
  quipu cluster drain n4                    # move its shards to other nodes …
  quipu cluster remove n4                   # … and then remove it
  quipu cluster planner off                 # nothing moves by itself, until: quipu cluster planner on
  quipu cluster replicas 5                  # store each shard on five nodes
  quipu cluster autoscale --min 3 --max 9   # how many nodes does the cluster need?
  quipu cluster promote-standby --endpoint http://10.1.0.1:7380   # the cluster that it follows is lost
  quipu cluster recover --data ./data       # a majority is lost for good; run this on a remaining, stopped node`;

export function clusterCommand(): Command {
  const command = new Command("cluster")
    .description("add, drain, remove and replace nodes of a cluster, or change its leader")
    .addHelpText("after", clusterHelp);
  command.addCommand(
    asking(
      "add",
      "register a node that is started with --cluster-peers; with --join, nodes do that by themselves",
      "<NAME=HOST:PORT>",
      "name and peer address of the new node",
      (word) => {
        const [name, address] = parseNamedPeer(word, "quipu cluster add");
        return { type: "add", name, address };
      },
    ),
  );
  command.addCommand(
    asking(
      "move",
      "change the address of a node; it keeps its data and its vote",
      "<NAME=HOST:PORT>",
      "name and new peer address of the node",
      (word) => {
        const [name, address] = parseNamedPeer(word, "quipu cluster move");
        return { type: "move", name, address };
      },
    ),
  );
  command.addCommand(
    asking("remove", "remove a node permanently", "<NAME>", "name of the node", (name) => ({
      type: "remove",
      name: parseNodeName(name, "quipu cluster remove"),
    })),
  );
  command.addCommand(
    asking(
      "promote",
      "make a learner a voter now, if the number of voters stays odd; otherwise it becomes one when it has caught up",
      "<NAME>",
      "name of the node",
      (name) => ({
        type: "promote",
        name: parseNodeName(name, "quipu cluster promote"),
      }),
    ),
  );
  command.addCommand(
    asking("transfer-leadership", "make another node the leader", "<NAME>", "name of the node", (to) => ({
      type: "transferLeadership",
      to: parseNodeName(to, "quipu cluster transfer-leadership"),
    })),
  );
  const others = [
    drainCommand(),
    replaceCommand(),
    recoverCommand(),
    promoteStandbyCommand(),
    plannerCommand(),
    replicasCommand(),
    autoscaleCommand(),
  ];
  for (const each of others) command.addCommand(each);
  return command;
}

function drainCommand(): Command {
  const command = asking(
    "drain",
    "move everything that a node has to other nodes, so that you can remove it",
    "<NAME>",
    "name of the node",
    (name, options) => ({
      type: "drain",
      name: parseNodeName(name, "quipu cluster drain"),
      isCancelled: options["cancel"] === true,
    }),
  );
  return command.option("--cancel", "let the node have replicas and leaders again", false);
}

function replaceCommand(): Command {
  const command = asking(
    "replace",
    "replace a node whose machine or disk is lost",
    "<NAME[=HOST:PORT]>",
    "name of the lost node, and the new peer address if it changes",
    (word, options) => {
      const force = options["force"] === true;
      if (!word.includes("=")) return { type: "replace", name: parseNodeName(word, "quipu cluster replace"), force };
      const [name, address] = parseNamedPeer(word, "quipu cluster replace");
      return { type: "replace", name, address, force };
    },
  );
  return command.option("--force", "replace the node even if it is running", false);
}

interface RecoverOptions {
  readonly data: string;
  readonly also?: readonly string[];
  readonly yes: boolean;
  readonly output: OutputForm;
}

function recoverCommand(): Command {
  return new Command("recover")
    .description(
      "after a majority of the cluster, or the service with its log, is lost for good: make this node the first one of a new cluster",
    )
    .requiredOption("--data <DIR>", "data directory of the node, which must be stopped")
    .option(
      "--also <DIR...>",
      "data directories of other remaining nodes, or copies of them: shards that this node lacks, or has an older copy of, are taken from there",
    )
    .option("--yes", "do it; without this flag, the command only shows what would happen", false)
    .addOption(outputOption())
    .action(async ({ data, also, yes, output }: RecoverOptions) => {
      // Loaded only when needed, as in `quipu start`.
      const { recoverDirectory } = await import("./run-recover.ts");
      const answer = await recoverDirectory(data, yes, also);
      printResult(output, answer, () => answer.text);
      if (answer.outcome === "would")
        throw new QuipuError("INVALID_CONFIGURATION", "nothing was changed; to do it, add --yes");
    });
}

function asking(
  name: string,
  description: string,
  argument: string,
  argumentDescription: string,
  requestOf: (word: string, options: Readonly<Record<string, unknown>>) => ClusterRequest,
): Command {
  return new Command(name)
    .description(description)
    .argument(argument, argumentDescription)
    .addOption(endpointOption("HTTP address of any node"))
    .addOption(outputOption())
    .action(async (word: string, options: ClusterOptions & Readonly<Record<string, unknown>>) => {
      const answer = await askCluster(options.endpoint, requestOf(word, options), process.env);
      printResult(options.output, answer, () => answer.text);
    });
}

function promoteStandbyCommand(): Command {
  return new Command("promote-standby")
    .description("promote a standby cluster, so that it accepts changes")
    .option("--force", "although the other cluster still answers: it accepts no changes from then on")
    .addOption(endpointOption("HTTP address of the standby"))
    .addOption(outputOption())
    .action(async ({ force, endpoint, output }: ClusterOptions & { readonly force?: true }) => {
      const answer = await askCluster(endpoint, { type: "promoteStandby", force: force === true }, process.env);
      printResult(output, answer, () => answer.text);
    });
}
