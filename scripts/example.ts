/** `npm run example -- replay FILE` and `npm run example -- bench`: example programs against a running server. */
import { runCommandLine } from "@quipu/cli/command-line";
import { examples } from "@quipu/examples/commands/program";

// npm runs scripts in the root of the repository. File names are relative to where the user called it.
process.chdir(process.env["INIT_CWD"] ?? ".");
const terminal = {
  stdout: (text: string) => void process.stdout.write(text),
  stderr: (text: string) => void process.stderr.write(text),
};
process.exitCode = await runCommandLine(process.argv.slice(2), terminal, examples);
