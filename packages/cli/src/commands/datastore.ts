/** `quipu datastore`: flags and help. */
import { Command } from "commander";
import { lazily, outputOption } from "./output.ts";
import { datastoreOptions, divergenceOption, repeatedNumbersOption, skipOption, usersOption } from "./restore.ts";

export function datastoreCommand(): Command {
  const adopt = new Command("adopt").description("create a new cluster from a copied or rolled-back datastore");
  datastoreOptions(adopt, "datastore URL")
    .addOption(skipOption())
    .addOption(repeatedNumbersOption())
    .addOption(usersOption())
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
    .action(lazily("runAdopt", () => import("./run-restore.ts")));
  return new Command("datastore")
    .description("manage a cluster's datastore while its nodes are stopped")
    .addCommand(adopt)
    .addCommand(confirmCommand())
    .addCommand(resetSecretCommand());
}

function confirmCommand(): Command {
  const command = new Command("confirm").description("declare that a moved datastore is the original, not a copy");
  return datastoreOptions(command, "new datastore URL")
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Run it if nodes refuse to start after a move by logical replication or by a
dump, or after a change of the address. The cluster keeps its ID, archive and
webhook, and no counter jumps.

The datastore must have every acknowledged write, and no node may run on the
old one again. Otherwise, run quipu datastore adopt instead.`,
    )
    .action(lazily("runConfirm", () => import("./run-datastore.ts")));
}

function resetSecretCommand(): Command {
  const command = new Command("reset-secret").description("let the next node that starts set a new cluster secret");
  return datastoreOptions(command, "datastore URL")
    .addOption(outputOption())
    .addHelpText("after", "\nUse it if the secret is lost. Stop all nodes first.")
    .action(lazily("runResetSecret", () => import("./run-datastore.ts")));
}
