/** `quipu outbox ADDRESS`: runs the commands that applications insert into a table of PostgreSQL. */
import { logLevels } from "@quipu/platform/process/log";
import { Command, Option } from "commander";
import { endpointOption } from "./output.ts";
import type { CommandsOptions } from "./run-outbox.ts";

export function outboxCommand(): Command {
  return new Command("outbox")
    .description("run the commands that your transactions insert into a table of PostgreSQL")
    .argument("[ADDRESS]", "postgresql://user:password@host/database")
    .option("--create", "create the table quipu_outbox if there is none")
    .option("--schema", "print the SQL that creates the table, for your migrations, and exit")
    .addOption(new Option("--log-level <LEVEL>", "least severe messages to log").choices(logLevels).default("info"))
    .addOption(endpointOption("address of the server, http://host:port or quipu://host:port,host:port"))
    .addHelpText(
      "after",
      `
Your application inserts commands in the transactions that change its own rows:

  BEGIN;
  INSERT INTO orders (item, amount) VALUES (7, 2);
  INSERT INTO quipu_outbox (command) VALUES ('INCRBY stock:7 -2');
  COMMIT;

Each command runs once, right after the commit, whatever crashes. Then its row is deleted. If Quipu refuses the command, or replies no
(a failed Q.CAS or SET NX), the row stays, with the reason in the column error. Commands on the same key run in the order of their rows.

To read the result, put an id of your own into the column reference. Such a row stays until you delete it, with done_at or error, and
the reply as JSON. So does the row of a command whose reply only you can judge, such as a script.

Start it on several machines: one of them does the work, and another one continues if it fails.

Examples:
  quipu outbox postgresql://shop@db/shop --create
  quipu outbox --schema > migrations/quipu_outbox.sql`,
    )
    .action(async (address: string | undefined, options: CommandsOptions) => {
      const { runOutbox } = await import("./run-outbox.ts");
      await runOutbox(address, options);
    });
}
