/** `quipu datastore`: flags and help. */
import { Command } from "commander";
import { outputOption } from "./output.ts";
import { datastoreOptions, divergenceOption, skipOption } from "./restore.ts";

export function datastoreCommand(): Command {
  const adopt = new Command("adopt").description(
    "make a new cluster of a copy of a datastore, or of one that went back in time",
  );
  datastoreOptions(adopt, "the datastore, as for quipu start")
    .addOption(skipOption())
    .addOption(divergenceOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
It replaces the cluster in the datastore by a new one with the same data, as a restore does: counters with the rule ONLYUP and
fencing tokens jump ahead, locks are free, and the new cluster has neither the nodes, nor the archive, nor the webhook of the old one.

It refuses while a node is running on this datastore. If it is interrupted, run it again.

Examples:
  pg_dump --schema quipu shop | psql drill
  quipu datastore adopt --datastore postgres://quipu@db/drill
  quipu start --datastore postgres://quipu@db/drill`,
    )
    .action(async (options) => {
      const { runAdopt } = await import("./run-restore.ts");
      await runAdopt(options);
    });
  return new Command("datastore")
    .description("work on the datastore of a cluster while no node runs")
    .addCommand(adopt);
}
