/** `quipu restore`: flags and help. */
import { Command, InvalidArgumentError, Option } from "commander";
import { clusterOption, locationOptions } from "./backup.ts";
import { parseMoment } from "./moment.ts";
import { outputOption } from "./output.ts";

/**
 * The default of `--skip`. It is more numbers than most clusters issue in a busy hour between two backups; an operator
 * can set another value.
 */
const skipDefault = 1_000;

export function skipOption(): Option {
  return new Option("--skip <N>", "how far ONLYUP counters jump ahead").argParser(parseCount).default(skipDefault);
}

export function divergenceOption(): Option {
  return new Option("--accept-divergence", "continue even if this build replays the log with different results");
}

/** Adds the flags that name a datastore. Their variables are those of `quipu start`. */
export function datastoreOptions(command: Command, help: string): Command {
  return command
    .option("--datastore <URL>", `${help} (QUIPU_DATASTORE; password in QUIPU_DATASTORE_PASSWORD)`)
    .option("--datastore-tls <DIR>", "directory with the datastore's ca.crt (QUIPU_DATASTORE_TLS)")
    .option("--insecure", "allow etcd or ZooKeeper on other machines without TLS or a user (QUIPU_INSECURE)");
}

export function restoreCommand(): Command {
  const command = new Command("restore").description("restore a backup as a new cluster");
  locationOptions(command).addOption(
    new Option("--data <DIR>", "empty data directory to restore into").conflicts(["datastore", "datastoreTls"]),
  );
  return datastoreOptions(command, "empty datastore to restore into")
    .addOption(clusterOption())
    .option(
      "--at <TIME>",
      "restore to this time, such as '2026-12-24 18:00' (local) or 2026-12-24T17:00:00Z",
      parseTime,
    )
    .option("--log-time", "treat --at as log time, which can lag for a minute after a start")
    .option("--backup <ID>", "restore this backup without the archive; with --at, start from it")
    .option("--shards <N>", "number of shards (default and minimum: the old cluster's)", parseCount)
    .addOption(skipOption())
    .option("--ignore-cluster <ID...>", "unrelated clusters in the same location")
    .addOption(divergenceOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Stop every node of the old cluster first. By default, this restores the latest
state in the newest backup and the archive. If files are missing or damaged, it
restores nothing until you pass --at or --backup. --datastore needs space for
the data in TMPDIR.

ONLYUP counters, such as invoice numbers, jump ahead by --skip. If more numbers
than that may have been issued since the restored time, restore again with a
higher value. Users and tokens return as they were, even if revoked later.

Examples:
  quipu restore --from /backups/shop --data ./restored --at '2026-12-24 18:00'
  quipu start --data ./restored --cluster-secret-file cluster-secret`,
    )
    .action(async (options) => {
      const { runRestore } = await import("./run-restore.ts");
      await runRestore(options);
    });
}

function parseTime(text: string): number {
  const ms = parseMoment(text);
  if (Number.isNaN(ms)) throw new InvalidArgumentError("expected a time, for example '2026-12-24 18:00'");
  return ms;
}

function parseCount(text: string): number {
  const value = Number(text);
  if (/^\d+$/.test(text) && Number.isSafeInteger(value)) return value;
  throw new InvalidArgumentError("expected a non-negative integer");
}
