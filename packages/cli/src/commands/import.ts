/** `quipu import SOURCE`: counters, strings, hashes, sets and sorted sets from a running Redis, or from a file. */
import { fileFormats } from "@quipu/connectors/import-export/import-file";
import { Command, Option } from "commander";
import { databaseOption } from "./databases.ts";
import { endpointOption, outputOption } from "./output.ts";
import type { ImportCommandOptions } from "./run-import.ts";

export function importCommand(): Command {
  return new Command("import")
    .description("copy counters, strings, hashes, sets and sorted sets from a running Redis, or from a file")
    .argument("<SOURCE>", "redis://:password@host:6379/0, or a CSV or JSON lines file; - for standard input")
    .option("--match <PATTERN>", "of Redis: only keys that match, as in SCAN MATCH")
    .option(
      "--counters <PATTERN>",
      "of Redis: keys that only count up, such as 'hits:*', or fields, such as 'user:* logins'; can be repeated",
      (pattern: string, earlier: readonly string[] | undefined) => [...(earlier ?? []), pattern],
    )
    .option("--same-source", "of Redis: it was restarted or replaced, and has the data that the last run has read")
    .option(
      "--take-over",
      "of Redis: Quipu had some of the keys before the first run, and no import with another --state will run",
    )
    .addOption(databaseOption("the database in Quipu; default: the same as in Redis, for a file 0"))
    .option("--state <DIR>", "of Redis: directory that remembers what was copied", "quipu-import")
    .option("--overwrite", "replace other values that Quipu has, instead of leaving them alone")
    .option("--verify", "change nothing: compare the source with Quipu, and name the differences")
    .addOption(new Option("--format <FORMAT>", "of a file, if its name does not say it").choices(fileFormats))
    .addOption(endpointOption("address of the server, http://host:port or quipu://host:port"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
You can stop an import (Ctrl-C), and run the same command again to continue. A later run adds to the --counters in Quipu what they have gained in
Redis, so you can move an application while it counts: docs/guides/from-redis.md. It replaces other values, unless Quipu has changed
them too. What it cannot explain, such as a counter that has fallen, it lists and does not apply.

One run reads one database: name it in the address if others than 0 have keys. Of a Redis Cluster, name any node: all are read.

A CSV file begins with the names of its columns, for example: key,value,expiresAtMs
A line of a JSON lines file: {"key":"stock:7","value":"12"}

Exit code 1: some keys or lines could not be imported, conflicts are open, or --verify has found differences.

Examples:
  quipu import redis://127.0.0.1:6379
  quipu import redis://127.0.0.1:6379 --verify
  quipu import redis://127.0.0.1:6379 --counters 'hits:*' --counters 'user:* logins'
  quipu import redis://:secret@10.0.0.5:6379/2 --match 'stock:*' --state stock-import
  quipu import counters.csv --verify`,
    )
    .action(async (source: string, options: ImportCommandOptions) => {
      const { runImport } = await import("./run-import.ts");
      await runImport(source, options);
    });
}
