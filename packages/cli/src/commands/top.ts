/** `quipu top`: shows a node's web page in a terminal. */
import { Command } from "commander";
import { endpointOption } from "./output.ts";

export function topCommand(): Command {
  return new Command("top")
    .description("watch a server: its health, busy and scarce counters, open holds, nodes")
    .addOption(endpointOption("HTTP address of any node"))
    .addHelpText(
      "after",
      `
Keys: s sorts the counters by what is left or by changes; up and down choose one, Enter opens it, Escape closes it; q ends.
If the output is no terminal, it prints what there is once, and ends.
If the server requires a token, set QUIPU_TOKEN. http://127.0.0.1:7380/ shows the same in a browser.

Examples:
  quipu top
  quipu top --endpoint http://10.0.0.5:7380`,
    )
    .action(async ({ endpoint }: { readonly endpoint: string }) => {
      const { runTop } = await import("./run-top.ts");
      await runTop(endpoint, process.env);
    });
}
