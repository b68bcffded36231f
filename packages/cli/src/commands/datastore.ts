/** `quipu datastore`: flags and help. */
import { Command } from "commander";
import { outputOption } from "./output.ts";
import { datastoreOptions, divergenceOption, skipOption } from "./restore.ts";

export function datastoreCommand(): Command {
  const adopt = new Command("adopt").description("create a new cluster from a copied or rolled-back datastore");
  datastoreOptions(adopt, "datastore URL")
    .addOption(skipOption())
    .addOption(divergenceOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Replaces the cluster in the datastore with a new one that has the same data. As
in a restore, ONLYUP counters and fencing tokens jump ahead, and locks are
released. The old nodes, archive and webhook do not carry over.

Stop all nodes on this datastore first. If interrupted, run the command again.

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
    .description("manage a cluster's datastore while its nodes are stopped")
    .addCommand(adopt);
}
