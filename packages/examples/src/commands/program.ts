/** The example programs that run against a server of your own. They use only the SDK. */
import { describeError, exitCodeOf, exitUsage } from "@quipu/platform/process/exit";
import { Command, CommanderError } from "commander";
import { benchCommand } from "./bench.ts";
import { replayCommand } from "./replay.ts";
import { resellerCommand } from "./reseller.ts";

/** Runs one command line, and resolves to its exit code: 0 success, 1 failure, 2 wrong usage. */
export async function runExample(words: readonly string[]): Promise<number> {
  const program = new Command("npm run example --").description("Example programs that use a running Quipu server.");
  for (const command of [replayCommand(), benchCommand(), resellerCommand()])
    program.addCommand(command.exitOverride());
  try {
    await program.exitOverride().parseAsync(words, { from: "user" });
    return 0;
  } catch (error) {
    // Commander has already printed the error, or the help that the user asked for.
    if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : exitUsage;
    process.stderr.write(`${describeError(error)}\n`);
    return exitCodeOf(error);
  }
}
