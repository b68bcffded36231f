/** `quipu import SOURCE`: counters, strings, hashes, sets and sorted sets from a running Redis, or from a file. */
import { fileFormats } from "@quipu/connectors/import-export/file-formats";
import { Command, Option } from "commander";
import { databaseOption } from "./databases.ts";
import { endpointOption, lazily, outputOption } from "./output.ts";

export function importCommand(): Command {
  return new Command("import")
    .description("import keys from a running Redis or a file")
    .argument("<SOURCE>", "redis://:password@host:6379/0, or a CSV or JSON lines file; - for standard input")
    .option("--match <PATTERN>", "Redis only: import keys that match this SCAN pattern")
    .option(
      "--counters <PATTERN>",
      "Redis only: keys ('hits:*') or fields ('user:* logins') that only count up; repeatable",
      (pattern: string, earlier: readonly string[] | undefined) => [...(earlier ?? []), pattern],
    )
    .option("--same-source", "Redis only: confirm that a restarted or replaced source has the same data")
    .option(
      "--take-over",
      "Redis only: confirm that Quipu already had some keys and no import with another --state will run",
    )
    .addOption(databaseOption("target database (default: the same as in Redis, or 0 for a file)"))
    .option("--state <DIR>", "Redis only: directory that tracks progress", "quipu-import")
    .option("--overwrite", "overwrite values that differ in Quipu")
    .option("--verify", "compare the source with Quipu without changing anything")
    .option("--verbatim", "CSV only: take each cell as it is, even 1,200 (as a string) or a leading apostrophe")
    .option("--no-verbatim", "CSV only: remove the apostrophes that mark text, also if the file may be from 1.0.0")
    .addOption(
      new Option("--users <CHOICE>", "complete export only: whether the tokens of new users work")
        .choices(["keep", "disable"])
        .default("disable"),
    )
    .addOption(new Option("--format <FORMAT>", "file format (default: from the file name)").choices(fileFormats))
    .addOption(endpointOption("server address, http://host:port or quipu://host:port"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Run the same command again to resume or catch up. Later runs add what the
--counters gained in Redis, and replace other values unless Quipu changed them
too. Conflicts are listed and not applied. See docs/guides/from-redis.md and
docs/guides/files.md.

A file is checked first. If a line is invalid or ambiguous, nothing is imported.

Each run reads one database of Redis. For Redis Cluster, give any node's address. Exits
with 1 on failed keys or lines, unresolved conflicts, or differences found by
--verify.

Examples:
  quipu import redis://127.0.0.1:6379 --counters 'hits:*'
  quipu import redis://10.0.0.5:6379/2 --match 'stock:*' --state stock-import
  quipu import counters.csv --verify`,
    )
    .action(lazily("runImport", () => import("./run-import.ts")));
}
