/** `npm run example -- replay FILE` and `npm run example -- bench`: example programs against a running server. */
import { runExample } from "@quipu/examples/commands/program";

// npm runs scripts in the root of the repository. File names are relative to where the user called it.
process.chdir(process.env["INIT_CWD"] ?? ".");
process.exitCode = await runExample(process.argv.slice(2));
