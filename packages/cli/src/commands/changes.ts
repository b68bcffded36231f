/** `quipu changes ADDRESS`: keeps a PostgreSQL table in sync with the counters. */
import { logLevels } from "@quipu/platform/process/log";
import { Command, Option } from "commander";
import { endpointOption } from "./output.ts";
import type { ChangesOptions } from "./run-changes.ts";

export function changesCommand(): Command {
  return new Command("changes")
    .description("write the values of counters into a table of PostgreSQL, as they change")
    .argument("<ADDRESS>", "postgresql://user:password@host/database")
    .requiredOption("--prefix <TEXT>", 'counters that begin with this; "" for all')
    .option("--create", "create the table quipu_changes if there is none")
    .addOption(new Option("--log-level <LEVEL>", "least severe messages to log").choices(logLevels).default("info"))
    .addOption(endpointOption("address of the server, http://host:port or quipu://host:port,host:port"))
    .addHelpText(
      "after",
      `
The table has a row for each counter, for joins and reports:

  SELECT items.name, c.value FROM items JOIN quipu_changes AS c ON c.key = 'stock:' || items.id

It follows some milliseconds later. After a stop or a crash, it continues where it was. If somebody empties or changes the table, it
fills it anew. Whenever the table falls behind, the log says why. Start it on several machines: one of them does the work, and
another one continues if it fails. It refuses a prefix that overlaps with another one in the same table.

Example:
  quipu changes postgresql://shop@db/shop --prefix stock: --create`,
    )
    .action(async (address: string, options: ChangesOptions) => {
      const { runChanges } = await import("./run-changes.ts");
      await runChanges(address, options);
    });
}
