/** `quipu cluster …`: changes the members and the leader of a cluster. Any node accepts the request. */
import { type PeerAddress, QuipuError } from "@quipu/core";
import { Command } from "commander";
import { parseNamedPeer, parseNodeName } from "quipudb/config/cluster-settings";
import { type OutputForm, outputOption, printResult, withRequest } from "./output.ts";
import { autoscaleCommand, plannerCommand, replicasCommand } from "./planning.ts";
import { skipOption } from "./restore.ts";
import type { RecoverOptions } from "./run-recover.ts";

const clusterHelp = `
Send the request to any running node; only recover works on a stopped node. quipu status shows all nodes.
If the servers require a token, set QUIPU_TOKEN.
A cluster in a datastore needs no commands for its nodes: start or stop their processes.

Examples:
  quipu cluster init                        # once, after starting the nodes of a new cluster
  quipu cluster transfer-leadership n2
  quipu cluster replace n3=10.0.0.9:7381    # replace the lost machine of n3
  quipu cluster drain n4                    # move its shards to other nodes …
  quipu cluster remove n4                   # … and then remove it
  quipu cluster upgrade --finish            # once all nodes run the new version, and it has proved itself
  quipu cluster planner off                 # nothing moves by itself, until: quipu cluster planner on
  quipu cluster replicas 5                  # store each shard on five nodes
  quipu cluster autoscale --min 3 --max 9   # how many nodes does the cluster need?
  quipu cluster promote-standby --endpoint http://10.1.0.1:7380   # the cluster that it follows is lost
  quipu cluster recover --from ./data       # a majority is lost for good; shows what a remaining, stopped node has`;

export function clusterCommand(): Command {
  const command = new Command("cluster")
    .description("create a cluster; add, drain, remove and replace its nodes, or change its leader")
    .addHelpText("after", clusterHelp);
  const others = [recoverCommand(), promoteStandbyCommand(), plannerCommand(), replicasCommand(), autoscaleCommand()];
  for (const each of [initCommand(), ...nodeCommands(), upgradeCommand(), ...others]) command.addCommand(each);
  return command;
}

function initCommand(): Command {
  return withRequest<[]>(
    new Command("init").description("create a new cluster; run it once, after starting all nodes in --join"),
    () => ({ type: "init" }),
    "HTTP address of one of the waiting nodes",
  );
}

/** The subcommands whose argument is one node. */
function nodeCommands(): readonly Command[] {
  const named = (name: string, description: string, argument = "<NAME>", help = "name of the node"): Command =>
    new Command(name).description(description).argument(argument, help);
  const nameOf = (word: string, command: string): string => parseNodeName(word, `quipu cluster ${command}`);
  const peerOf = (word: string, command: string): { readonly name: string; readonly address: PeerAddress } => {
    const [name, address] = parseNamedPeer(word, `quipu cluster ${command}`);
    return { name, address };
  };
  return [
    withRequest(
      named(
        "add",
        "register a node that is started with --cluster-peers; with --join, nodes do that by themselves",
        "<NAME=HOST:PORT>",
        "name and peer address of the new node",
      ),
      ([word]) => ({ type: "add", ...peerOf(word, "add") }),
    ),
    withRequest(
      named(
        "set-address",
        "change the address of a node; it keeps its data and its vote",
        "<NAME=HOST:PORT>",
        "name and new peer address of the node",
      ),
      ([word]) => ({ type: "move", ...peerOf(word, "set-address") }),
    ),
    withRequest(named("remove", "remove a node permanently"), ([word]) => ({
      type: "remove",
      name: nameOf(word, "remove"),
    })),
    withRequest(
      named(
        "promote",
        "make a learner a voter now, if the number of voters stays odd; otherwise it becomes one when it has caught up",
      ),
      ([word]) => ({ type: "promote", name: nameOf(word, "promote") }),
    ),
    withRequest(named("transfer-leadership", "make another node the leader"), ([word]) => ({
      type: "transferLeadership",
      to: nameOf(word, "transfer-leadership"),
    })),
    withRequest<[string], { cancel: boolean }>(
      named("drain", "move everything that a node has to other nodes, so that you can remove it"),
      ([word], { cancel }) => ({ type: "drain", name: nameOf(word, "drain"), isCancelled: cancel }),
    ).option("--cancel", "end the drain, or a removal that has not passed its point of no return", false),
    withRequest<[string], { force: boolean }>(
      named(
        "replace",
        "replace a node whose machine or disk is lost",
        "<NAME[=HOST:PORT]>",
        "name of the lost node, and the new peer address if it changes",
      ),
      ([word], { force }) => ({
        type: "replace",
        ...(word.includes("=") ? peerOf(word, "replace") : { name: nameOf(word, "replace") }),
        force,
      }),
    ).option("--force", "replace the node even if it is running", false),
  ];
}

function upgradeCommand(): Command {
  return withRequest<[], { finish: boolean }>(
    new Command("upgrade")
      .description("show the state of an upgrade, or finish it once all nodes run the new version")
      .option("--finish", "start using the new version's formats and commands; there is no way back afterwards", false),
    (_, { finish }) => ({ type: "upgrade", isFinish: finish }),
  );
}

function promoteStandbyCommand(): Command {
  return withRequest<[], { force?: true }>(
    new Command("promote-standby")
      .description("promote a standby cluster, so that it accepts changes")
      .option("--force", "although the other cluster still answers: it accepts no changes from then on"),
    (_, { force = false }) => ({ type: "promoteStandby", force }),
    "HTTP address of the standby",
  );
}

function recoverCommand(): Command {
  return new Command("recover")
    .description(
      "after a majority of the cluster is lost for good: make a new cluster from the data of the remaining nodes",
    )
    .requiredOption(
      "--from <DIR...>",
      "data directories of remaining nodes, which must be stopped, or copies of them. They are only read. The new cluster's first node gets the name of the first one",
    )
    .option("--data <DIR>", "new, empty data directory to write; without it, the command only shows what would happen")
    .option("--accept-divergence", "go on if this build computes other numbers than the one that wrote the log")
    .option(
      "--accept-log-loss",
      "use the stored state of a node whose log is damaged; the changes since its last checkpoint are lost",
    )
    .addOption(skipOption())
    .addOption(outputOption())
    .action(async (options: RecoverOptions & { readonly output: OutputForm }) => {
      // Loaded only when needed, as in `quipu start`.
      const { runRecover } = await import("./run-recover.ts");
      const answer = await runRecover(options);
      printResult(options.output, answer, () => answer.text);
      if (answer.outcome === "would")
        throw new QuipuError("INVALID_CONFIGURATION", "nothing was written; to do it, add --data with a new directory");
    });
}
