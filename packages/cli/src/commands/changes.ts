/** `quipu changes ADDRESS`: keeps a PostgreSQL table in sync with the counters. */
import { logLevels } from "@quipu/platform/process/log";
import { Command, Option } from "commander";
import { endpointOption, lazily } from "./output.ts";

export function changesCommand(): Command {
  return new Command("changes")
    .description("mirror counter values into a PostgreSQL table")
    .argument("<ADDRESS>", "postgresql://user:password@host/database")
    .requiredOption("--prefix <PREFIX>", 'mirror counters with this prefix; "" for all')
    .option("--create", "create the quipu_changes table if needed")
    .addOption(new Option("--log-level <LEVEL>", "minimum level to log").choices(logLevels).default("info"))
    .addOption(endpointOption("server address, http://host:port or quipu://host:port,host:port"))
    .addHelpText(
      "after",
      `
The table has one row per counter and typically lags by milliseconds. The
command resumes after a stop or crash, and rebuilds the table if anything else
modifies it. Prefixes in one table must not overlap. For failover, run it on
several machines: only one is active at a time.

Examples:
  quipu changes postgresql://shop@db/shop --prefix stock: --create
  psql shop -c 'SELECT key, value FROM quipu_changes'`,
    )
    .action(lazily("runChanges", () => import("./run-changes.ts")));
}
