/** `quipu cluster …`: changes the members and the leader of a cluster. Any node accepts the request. */
import { invalidConfiguration, type PeerAddress } from "@quipu/core";
import type { Skip } from "@quipu/state";
import { Command } from "commander";
import { fetchStatus } from "quipudb/admin/endpoint";
import { parseNamedPeer, parseNodeName } from "quipudb/config/cluster-settings";
import {
  type NodeOptions,
  type OutputForm,
  outputOption,
  printResult,
  withNodeOptions,
  withRequest,
} from "./output.ts";
import { autoscaleCommand, plannerCommand, replicasCommand } from "./planning.ts";
import type { DatastoreFlags } from "./restore-target.ts";
import { datastoreOptions, repeatedNumbersOption, skipOption } from "./restore.ts";
import type { RecoverOptions } from "./run-recover.ts";

const clusterHelp = `
You can send these commands to any running node, except recover, which reads
stopped nodes. In a datastore, add and remove nodes by starting and stopping
their processes.

Examples:
  quipu cluster init
  quipu cluster init --datastore postgres://quipu@db/shop
  quipu cluster transfer-leadership n2
  quipu cluster replace n3=10.0.0.9:7381   # n3's machine is lost
  quipu cluster drain n4                   # move its shards away
  quipu cluster remove n4                  # then remove it
  quipu cluster upgrade --finish`;

export function clusterCommand(): Command {
  const command = new Command("cluster")
    .description("create a cluster and manage its nodes")
    .addHelpText("after", clusterHelp);
  const others = [recoverCommand(), promoteStandbyCommand(), plannerCommand(), replicasCommand(), autoscaleCommand()];
  for (const each of [initCommand(), ...nodeCommands(), upgradeCommand(), ...others]) command.addCommand(each);
  return command;
}

function initCommand(): Command {
  const command = new Command("init").description("create a cluster, once: in a datastore, or of the nodes in --join");
  return withNodeOptions(datastoreOptions(command, "datastore URL"), "HTTP address of any waiting node")
    .addHelpText(
      "after",
      `
With --datastore, no node needs to be running, and a cluster that is already
there stays as it is. With --join, start all listed nodes first.`,
    )
    .action(async (options: DatastoreFlags & NodeOptions) => {
      const { runInit } = await import("./run-init.ts");
      await runInit(options, command.getOptionValueSource("endpoint") === "cli");
    });
}

/** The subcommands whose argument is one node. */
function nodeCommands(): readonly Command[] {
  const named = (name: string, description: string, argument = "<NAME>", help = "node name"): Command =>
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
        "register a node started with --cluster-peers; not needed with --join",
        "<NAME=HOST:PORT>",
        "the new node's name and peer address",
      ),
      ([word]) => ({ type: "add", ...peerOf(word, "add") }),
    ),
    withRequest(
      named(
        "set-address",
        "change a stopped node's address, keeping its data and vote",
        "<NAME=HOST:PORT>",
        "the node's name and new peer address",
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
        "promote a learner to voter now, if the number of voters stays odd; otherwise it is promoted once it catches up",
      ),
      ([word]) => ({ type: "promote", name: nameOf(word, "promote") }),
    ),
    withRequest(named("transfer-leadership", "make another node the leader"), ([word]) => ({
      type: "transferLeadership",
      to: nameOf(word, "transfer-leadership"),
    })),
    withRequest<[string], { cancel: boolean }>(
      named("drain", "move all work and data off a node so that you can remove it"),
      ([word], { cancel }) => ({ type: "drain", name: nameOf(word, "drain"), isCancelled: cancel }),
    ).option("--cancel", "cancel the drain, or a removal that is still reversible", false),
    withRequest<[string], { force: boolean }>(
      named(
        "replace",
        "replace a node whose machine or disk is lost",
        "<NAME[=HOST:PORT]>",
        "the lost node's name, and its new peer address if that changes",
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
      .description("show upgrade progress, or finish the upgrade once all nodes run the new version")
      .option("--finish", "enable the new version's formats and commands; you cannot roll back afterward", false),
    (_, { finish }) => ({ type: "upgrade", isFinish: finish }),
  );
}

function promoteStandbyCommand(): Command {
  return withRequest<[], { force?: true; primaryIsStopped?: true; skip?: Skip; acceptRepeatedNumbers?: true }>(
    new Command("promote-standby")
      .description("promote a standby cluster so that it accepts writes")
      .option("--force", "switch over without loss while the primary responds; the primary then stops accepting writes")
      .option(
        "--primary-is-stopped",
        "fail over, confirming that no client can write to the primary; its last changes are lost",
      )
      .addOption(skipOption())
      .addOption(repeatedNumbersOption())
      .hook("preAction", (command) => refuseIgnoredSkip(command.optsWithGlobals())),
    (_, { force = false, primaryIsStopped, skip, acceptRepeatedNumbers }) => ({
      type: "promoteStandby",
      force,
      isPrimaryStopped: primaryIsStopped,
      skip,
      acceptRepeatedNumbers,
    }),
    "HTTP address of the standby",
  );
}

/** A standby is upgraded last, and version 1 ignores what it doesn't know. */
async function refuseIgnoredSkip({ skip, endpoint }: NodeOptions & { readonly skip?: Skip }): Promise<void> {
  const { version } = skip === undefined ? {} : await fetchStatus(endpoint, process.env);
  if (version?.startsWith("1.") === true)
    throw invalidConfiguration(
      `this standby runs version ${version}, which always skips 1,000: upgrade it, or omit --skip`,
    );
}

function recoverCommand(): Command {
  return new Command("recover")
    .description("build a new cluster from the surviving nodes after a majority is permanently lost")
    .requiredOption(
      "--from <DIR...>",
      "data directories of stopped surviving nodes, or copies; never modified. The first one names the new node",
    )
    .option("--data <DIR>", "empty data directory to write; omit it for a dry run")
    .option("--accept-divergence", "continue even if this build replays the log with different results")
    .option("--accept-log-loss", "use the last checkpoint of a node whose log is damaged, losing all later changes")
    .addOption(skipOption())
    .addOption(repeatedNumbersOption())
    .addOption(outputOption())
    .action(async (options: RecoverOptions & { readonly output: OutputForm }) => {
      // Loaded only when needed, as in `quipu start`.
      const { runRecover } = await import("./run-recover.ts");
      const answer = await runRecover(options);
      printResult(options.output, answer, () => answer.text);
      if (answer.outcome === "would")
        throw invalidConfiguration("nothing was written; to recover, add --data with a new directory");
    });
}
