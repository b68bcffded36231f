/**
 * The `quipu` command: parses the command line, runs the command, and turns an error into one line and an exit code.
 */
import { version } from "@quipu/core";
import { AlreadyReported, describeError, exitCodeOf, exitUsage } from "@quipu/platform/process/exit";
import { Command, CommanderError } from "commander";

/**
 * The commands, in the order of the help. Each is loaded only if the command line names it, because loading all of them
 * takes longer than starting a server.
 */
export const commandLoaders: ReadonlyMap<string, () => Promise<Command>> = new Map([
  ["start", async () => (await import("./commands/start.ts")).startCommand()],
  ["dev", async () => (await import("./commands/dev.ts")).devCommand()],
  ["status", async () => (await import("./commands/status.ts")).statusCommand()],
  ["top", async () => (await import("./commands/top.ts")).topCommand()],
  ["cluster", async () => (await import("./commands/cluster.ts")).clusterCommand()],
  ["shards", async () => (await import("./commands/shards.ts")).shardsCommand()],
  ["engine", async () => (await import("./commands/engine.ts")).engineCommand()],
  ["backup", async () => (await import("./commands/backup.ts")).backupCommand()],
  ["restore", async () => (await import("./commands/restore.ts")).restoreCommand()],
  ["datastore", async () => (await import("./commands/datastore.ts")).datastoreCommand()],
  ["gateway", async () => (await import("./commands/gateway.ts")).gatewayCommand()],
  ["plans", async () => (await import("./commands/plans.ts")).plansCommand()],
  ["rules", async () => (await import("./commands/rules.ts")).rulesCommand()],
  ["lock", async () => (await import("./commands/lock.ts")).lockCommand()],
  ["locks", async () => (await import("./commands/lock.ts")).locksCommand()],
  ["user", async () => (await import("./commands/user.ts")).userCommand()],
  ["certificates", async () => (await import("./commands/certificates.ts")).certificatesCommand()],
  ["transactions", async () => (await import("./commands/transactions.ts")).transactionsCommand()],
  ["import", async () => (await import("./commands/import.ts")).importCommand()],
  ["export", async () => (await import("./commands/export.ts")).exportCommand()],
  ["history", async () => (await import("./commands/history.ts")).historyCommand()],
  ["recount", async () => (await import("./commands/recount.ts")).recountCommand()],
  ["outbox", async () => (await import("./commands/outbox.ts")).outboxCommand()],
  ["changes", async () => (await import("./commands/changes.ts")).changesCommand()],
]);

const examples = ["quipu start --data ./data", "quipu dev --nodes 3", "redis-cli -p 7379 INCR visits"];

/**
 * Loads only the command `named`, the first word of the command line. If there is none of that name, loads all, for
 * help and suggestions.
 */
async function createProgram(terminal: Terminal, named: string | undefined): Promise<Command> {
  const exitCodes = "Exit codes: 0 success, 1 failure, 2 invalid usage or configuration.";
  const program = new Command("quipu")
    .description("A durable counter store with exactly-once updates and enforced bounds.")
    .version(version, "--version", "print the version")
    .helpOption("--help", "show this help")
    .addHelpText("after", `\n${exitCodes}\n\nExamples:\n  ${examples.join("\n  ")}`);
  const load = commandLoaders.get(named ?? "");
  const commands = await Promise.all(
    (load === undefined ? [...commandLoaders.values()] : [load]).map((each) => each()),
  );
  for (const command of commands) program.addCommand(command);
  const all = [program, ...commands, ...commands.flatMap((command) => command.commands)];
  for (const command of all.slice(1)) command.helpOption("--help", "show this help");
  for (const command of all) {
    command.configureOutput({ writeOut: terminal.stdout, writeErr: terminal.stderr });
    command.exitOverride().showHelpAfterError(`(run ${commandLine(command)} --help for usage)`);
  }
  return program;
}

function commandLine(command: Command): string {
  return command.parent === null ? command.name() : `${commandLine(command.parent)} ${command.name()}`;
}

/** The destinations of help texts and error messages. */
export interface Terminal {
  readonly stdout: (text: string) => void;
  readonly stderr: (text: string) => void;
}

/** Runs one command line (without the program's name) and resolves to its exit code. */
export async function runCommandLine(words: readonly string[], terminal: Terminal): Promise<number> {
  try {
    const program = await createProgram(terminal, words[0]);
    await program.parseAsync(words, { from: "user" });
    return 0;
  } catch (error) {
    // Commander has already printed the error, or the help that the user asked for.
    if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : exitUsage;
    if (!(error instanceof AlreadyReported)) terminal.stderr(`${describeError(error)}\n`);
    return exitCodeOf(error);
  }
}
