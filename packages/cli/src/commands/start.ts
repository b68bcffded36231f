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
  const command = new Command("start").description("start a single server or a cluster node");
  command.addOption(new Option("--config <FILE>", "YAML file with flag names as keys").env("QUIPU_CONFIG"));
  for (const name of settingNames) if (settings[name].isSecret !== true) command.addOption(optionOf(name));
  return command
    .addHelpText(
      "after",
      `
Flags override environment variables, which override the file.

Nodes with the same --datastore form a cluster. To use built-in replication
instead, set --cluster-secret-file and --join. Either way, the nodes of a new
cluster wait for quipu cluster init.

A node that other machines can reach needs --tls and, in a cluster,
--cluster-secret-file. Remote clients also need --admin-secret-file.

SIGTERM or Ctrl-C stops the server without losing changes, and a second signal
exits immediately. SIGHUP, SIGUSR1 and SIGUSR2 are ignored, but closing the
server's terminal stops it.

--change-settings accepts these cluster-wide settings:
${sharedNames.join(", ").replaceAll(/(.{1,78})(?: |$)/g, "  $1\n")}
Examples:
  quipu start --data ./data
  quipu start --datastore postgres://quipu@localhost/shop --init
  quipu start --data ./data --cluster-secret-file secret --tls certificates/n1 \\
    --join 10.0.0.1:7381,10.0.0.2:7381,10.0.0.3:7381`,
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
