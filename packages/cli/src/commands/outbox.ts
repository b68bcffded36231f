/** `quipu outbox ADDRESS`: runs the commands that applications insert into a table of PostgreSQL. */
import { logLevels } from "@quipu/platform/process/log";
import { Command, Option } from "commander";
import { endpointOption, lazily } from "./output.ts";

export function outboxCommand(): Command {
  return new Command("outbox")
    .description("run commands from a PostgreSQL outbox table")
    .argument("[ADDRESS]", "postgresql://user:password@host/database")
    .option("--create", "create the quipu_outbox table if needed")
    .option("--schema", "print the SQL that creates the table, and exit")
    .addOption(new Option("--log-level <LEVEL>", "minimum level to log").choices(logLevels).default("info"))
    .addOption(endpointOption("server address, http://host:port or quipu://host:port,host:port"))
    .addHelpText(
      "after",
      `
Insert commands in your application's own transactions:

  INSERT INTO quipu_outbox (command) VALUES ('INCRBY stock:7 -2');

Each command runs exactly once after the commit, in row order for each key, and
its row is then deleted. A rejected or declined command keeps its row, with the
reason in the error column. To keep a row and its reply, set the reference
column. Rows of scripts are kept too. A row that is older than the retention of
idempotency keys (24 hours) is rejected, because it may have run before a
restore. To retry a rejected row, set its error to null.

For failover, run it on several machines: only one is active at a time.

Examples:
  quipu outbox postgresql://shop@db/shop --create
  quipu outbox --schema > migrations/quipu_outbox.sql`,
    )
    .action(lazily("runOutbox", () => import("./run-outbox.ts")));
}
