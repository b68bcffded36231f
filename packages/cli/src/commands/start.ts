/** `quipu start`: flags and help. */
import { handleSignals } from "@quipu/platform/process/signals";
import { Command, Option } from "commander";
import {
  defaultTextOf,
  fieldOf,
  type SettingName,
  settingNames,
  settings,
  sharedNames,
  variableOf,
} from "quipudb/config/settings";
import { parseEngine } from "./engine.ts";

export function startCommand(): Command {
  const command = new Command("start").description("start a server, alone or as a node of a cluster");
  command.addOption(
    new Option("--config <FILE>", "YAML file; its keys are the names of the flags").env("QUIPU_CONFIG"),
  );
  for (const name of settingNames) if (settings[name].isSecret !== true) command.addOption(optionOf(name));
  return command
    .addHelpText(
      "after",
      `
Flags override environment variables (QUIPU_DATA, QUIPU_RESP_PORT, ...), and these override the file.
With --admin-secret-file or QUIPU_ADMIN_SECRET, clients have to log in; quipu user adds users.
The settings of the whole cluster, for --change-settings, are ${sharedNames.join(", ")}.

With --datastore, all data is in PostgreSQL, etcd or ZooKeeper. All nodes with the same URL form a cluster, and you can start and stop
them at any time. Put the password into QUIPU_DATASTORE_PASSWORD.
With --cluster-secret-file or QUIPU_CLUSTER_SECRET, the server is a node of a cluster with an own log. With an empty data directory, it joins the cluster
of the nodes in --join, or waits until you create one with quipu cluster init. All nodes can have the same flags.

SIGTERM and Ctrl-C stop the server without losing changes; a second signal ends it at once. SIGHUP, SIGUSR1 and SIGUSR2 do nothing, but a
server that was started in a terminal stops when the terminal is closed.

Examples:
  quipu start --data ./data
  quipu start --datastore postgres://quipu@db/shop   # on any number of machines
  quipu start --data ./data --cluster-secret-file secret --join 10.0.0.1:7381,10.0.0.2:7381,10.0.0.3:7381   # on each machine
  QUIPU_ADMIN_SECRET=$(openssl rand -hex 32) quipu start --data /var/lib/quipu --bind 0.0.0.0`,
    )
    .action(async (_options: unknown, self: Command) => {
      // Until the server is loaded, there is nothing to save.
      handleSignals({ end: () => Promise.resolve() });
      // Loaded only when needed: the server and its dependencies take far longer to load than the other commands.
      const { runNode } = await import("quipudb/node/run-node");
      await runNode(givenFlags(self));
    });
}

/**
 * Returns the flag of a setting. Its default and its environment variable appear only in the help text: the
 * configuration loader applies them, in the same way for all three sources.
 */
function optionOf(name: SettingName): Option {
  const { argument, help, isRepeatable } = settings[name];
  const defaultText = defaultTextOf(settings[name]);
  const note = defaultText === undefined ? "" : `; default ${defaultText}`;
  const flags = argument === undefined ? `--${name}` : `--${name} <${argument}>`;
  const option = new Option(flags, `${help} (${variableOf(name)}${note})`);
  // Checked at once, so that whoever names a datastore here is told so before any complaint about other flags.
  if (name === "engine") return option.argParser(parseEngine);
  if (isRepeatable !== true) return option;
  return option.argParser((text: string, before: string | undefined) =>
    before === undefined ? text : `${before},${text}`,
  );
}

/** Returns the flags given on the command line, keyed by setting name. */
function givenFlags(command: Command): Readonly<Record<string, unknown>> {
  const given = command.opts<Readonly<Record<string, unknown>>>();
  const flags: Record<string, unknown> = { config: given["config"] };
  for (const name of settingNames) flags[name] = given[fieldOf(name)];
  return flags;
}
