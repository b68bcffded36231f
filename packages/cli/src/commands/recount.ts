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
    .description("compare counters with a database or file, and repair them")
    .argument("<SOURCE>", "postgresql://user:password@host/database, or a CSV or JSON lines file")
    .option("--sql <QUERY>", "PostgreSQL query that returns each counter's name and expected value")
    .option(
      "--prefix <PREFIX>",
      "key prefix, prepended to names from --sql; counters missing from the source should be 0",
    )
    .option("--repair", "fix incorrect counters")
    .option("--recheck-seconds <SECONDS>", "delay before the second comparison", parseSeconds, recheckSecondsDefault)
    .addOption(new Option("--format <FORMAT>", "file format (default: from the file name)").choices(fileFormats))
    .addOption(endpointOption("server address, http://host:port or quipu://host:port"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Clients can keep writing. A counter is reported only if neither it nor the
source changes between two comparisons, so --recheck-seconds must exceed your
application's delay between its database write and its Quipu write.

--repair must query the original tables on the primary. Repair from a file only
if nothing was counted since the file was written. Exits with 1 if incorrect
counters remain.

Examples:
  quipu recount postgresql://shop@db/shop --prefix sold: \\
    --sql 'SELECT item, sum(amount) FROM orders GROUP BY item'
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
