/** `quipu top`: shows a node's web page in a terminal. */
import { Command } from "commander";
import { endpointOption } from "./output.ts";

export function topCommand(): Command {
  return new Command("top")
    .description("watch health, counters, holds and nodes live")
    .addOption(endpointOption("HTTP address of any node"))
    .addHelpText(
      "after",
      `
Press s to change the sort order, up and down to select a counter, Enter to open
it, Escape to go back and q to quit. Without a terminal, it prints once and
exits. If authentication is on, set QUIPU_TOKEN.`,
    )
    .action(async ({ endpoint }: { readonly endpoint: string }) => {
      const { runTop } = await import("./run-top.ts");
      await runTop(endpoint, process.env);
    });
}
