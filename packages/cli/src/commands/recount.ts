/** `quipu recount SOURCE`: compares counters with a source of truth, and repairs them. */
import { fileFormats } from "@quipu/connectors/import-export/import-file";
import { Command, InvalidArgumentError, Option } from "commander";
import { endpointOption, outputOption } from "./output.ts";
import type { RecountCommandOptions } from "./run-recount.ts";

/**
 * The default of `--recheck-seconds`. It is longer than a request in flight takes, even if it is retried after a lost
 * connection.
 */
const recheckSecondsDefault = 5;

export function recountCommand(): Command {
  return new Command("recount")
    .description("compare counters with the rows of a database or a file, and repair those that are wrong")
    .argument("<SOURCE>", "postgresql://user:password@host/database, or a CSV or JSON lines file")
    .option("--sql <QUERY>", "of PostgreSQL: returns the name of each counter, and what its value should be")
    .option(
      "--prefix <TEXT>",
      "the counters begin with this: those that the source does not have should be 0. --sql returns the rest of the name",
    )
    .option("--repair", "correct the counters that are wrong")
    .option(
      "--recheck-seconds <SECONDS>",
      "compare again after this time, and ignore what changed",
      parseSeconds,
      recheckSecondsDefault,
    )
    .addOption(new Option("--format <FORMAT>", "of a file, if its name does not say it").choices(fileFormats))
    .addOption(endpointOption("address of the server, http://host:port or quipu://host:port"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Clients can count meanwhile. A counter is wrong only if neither the counter nor the source has changed between two comparisons. It is
repaired by adding the difference, and only if it still has the compared value, so that no count is lost. --recheck-seconds must be longer than your
application takes from its change in the database to that in Quipu.

--repair needs the original tables on the primary. It leaves counters alone while their commands wait in quipu_outbox, or while a transaction
that has written to the tables stays open.

A file does not change. So with --repair, nothing may have counted since it was written.

Exit code 1: counters are wrong, and were not repaired.

Examples:
  quipu recount postgresql://shop@db/shop --sql 'SELECT item, sum(amount) FROM orders GROUP BY item' --prefix sold:
  quipu recount counts.csv --repair`,
    )
    .action(async (source: string, options: RecountCommandOptions) => {
      const { runRecount } = await import("./run-recount.ts");
      await runRecount(source, options);
    });
}

function parseSeconds(text: string): number {
  const seconds = Number(text);
  if (text.trim() === "" || !(seconds >= 0 && seconds <= 3600))
    throw new InvalidArgumentError("expected 0 to 3600 seconds");
  return seconds;
}
