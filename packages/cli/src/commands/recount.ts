/** `quipu recount SOURCE`: compares counters with a source of truth, and repairs them. */
import { fileFormats } from "@quipu/connectors/import-export/file-formats";
import { Command, InvalidArgumentError, Option } from "commander";
import { endpointOption, lazily, outputOption } from "./output.ts";

export function recountCommand(): Command {
  return new Command("recount")
    .description("compare counters with a database or file, and repair them")
    .argument("<SOURCE>", "postgresql://user:password@host/database, or a CSV or JSON lines file")
    .option("--sql <QUERY>", "PostgreSQL query that returns each counter's name and expected value")
    .option(
      "--prefix <PREFIX>",
      "prefix of all keys, prepended to names from --sql; counters missing from the source should be 0",
    )
    .option("--repair", "fix incorrect counters")
    .option("--zero-missing", "with --repair: set counters that the source lacks to 0, even if it looks incomplete")
    .option("--file-is-current", "with --repair: confirm that nothing was counted since the file was written")
    .option(
      "--recheck-seconds <SECONDS>",
      "delay before the second comparison (default: 5, or 60 to repair from a database)",
      parseSeconds,
    )
    .option("--verbatim", "CSV only: take each key as it is, even with spaces around it or a leading apostrophe")
    .option("--no-verbatim", "CSV only: remove the apostrophes that mark text, also if the file may be from 1.0.0")
    .addOption(new Option("--format <FORMAT>", "file format (default: from the file name)").choices(fileFormats))
    .addOption(endpointOption("server address, http://host:port or quipu://host:port"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Clients can keep writing. A counter is reported only if neither it nor the
source changes between two comparisons, so --recheck-seconds must exceed your
application's delay between its database write and its Quipu write.

--repair must query the original tables on the primary. Exits with 1 if
incorrect counters remain.

Examples:
  quipu recount postgresql://shop@db/shop --prefix sold: \\
    --sql 'SELECT item, sum(amount) FROM orders GROUP BY item'
  quipu recount counts.csv --repair --file-is-current`,
    )
    .action(lazily("runRecount", () => import("./run-recount.ts")));
}

function parseSeconds(text: string): number {
  const seconds = Number(text);
  if (text.trim() === "" || !(seconds >= 0 && seconds <= 3600))
    throw new InvalidArgumentError("expected 0 to 3600 seconds");
  return seconds;
}
