/** Entry point of the `quipu` command. */
import { nodeVersionProblem } from "@quipu/core";
import { describeError, exitFailure } from "@quipu/platform/process/exit";
import { standardLines } from "@quipu/platform/process/line-output";

// Runs before anything else is loaded. Without a handler, Node.js starts a debugger on SIGUSR1, which every user of
// this machine could use. bin/quipu covers the time before this line.
process.on("SIGUSR1", () => undefined);

const errors = standardLines(2);
process.once("exit", () => errors.flush());
// Without this handler, Node.js writes the error itself, and a reader that has stopped reading would keep the process
// from ending.
process.on("uncaughtException", (error) => {
  errors.writeLast(`${describeError(error)}\n`);
  process.exit(exitFailure);
});

// `quipu --help | head` closes the pipe early; that is not an error.
process.stdout.on("error", (error: NodeJS.ErrnoException) => {
  if (error.code !== "EPIPE") throw error;
});

// Check the version before loading other modules: an older Node.js fails on the first import that it does not support.
const problem = nodeVersionProblem("quipu", process.versions.node);
if (problem !== undefined) {
  errors.writeLast(`quipu: ${problem}\n`);
  process.exit(exitFailure);
}

// Before the program is loaded, which would make the heap grow.
if (process.argv[2] === "start") (await import("@quipu/platform/process/heap-sizing")).sizeHeapByLoad();

const { runCommandLine } = await import("./command-line.ts");
process.exitCode = await runCommandLine(process.argv.slice(2), {
  stdout: (text) => void process.stdout.write(text),
  stderr: (text) => errors.write(text),
});
