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
  return new Option("--skip <N>", "how far counters that may only grow jump ahead")
    .argParser(parseCount)
    .default(skipDefault);
}

export function divergenceOption(): Option {
  return new Option(
    "--accept-divergence",
    "go on if this build computes other numbers than the one that wrote the log",
  );
}

/** Adds the flags that name a datastore. Their variables are those of `quipu start`. */
export function datastoreOptions(command: Command, help: string): Command {
  return command
    .option("--datastore <URL>", `${help} (QUIPU_DATASTORE; the password may be in QUIPU_DATASTORE_PASSWORD)`)
    .option("--datastore-tls <DIR>", "directory with the ca.crt of the datastore (QUIPU_DATASTORE_TLS)");
}

export function restoreCommand(): Command {
  const command = new Command("restore").description("make a new cluster of a backup, in a directory or a datastore");
  locationOptions(command).addOption(
    new Option("--data <DIR>", "the new data directory; it must be empty").conflicts(["datastore", "datastoreTls"]),
  );
  return datastoreOptions(command, "instead of --data: an empty datastore")
    .addOption(clusterOption())
    .option("--at <TIME>", "go back to this moment, which the archive has to contain: '2026-12-24 18:00'", parseTime)
    .option("--log-time", "take --at as log time, also in the minute after a start, when that is behind the clocks")
    .option("--backup <ID>", "go back to this backup, without the archive; with --at, begin with it")
    .option("--shards <N>", "number of shards; default: as many as the old cluster had, and never less", parseCount)
    .addOption(skipOption())
    .option("--ignore-cluster <ID...>", "other clusters in the location whose numbers have nothing to do with this one")
    .addOption(divergenceOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Without --at and --backup, it goes to the latest moment that the newest backup and the archive (quipu start --archive) have. If
later changes cannot be used because files are missing or damaged, it says so and restores nothing until you name a moment or a backup.
If the location has several clusters, it lists them and restores nothing until you name one with --cluster.

The directory is that of a new server or of the first node of a new cluster, whatever the old cluster was. Other nodes join it with empty data
directories. With --datastore, start any number of nodes on it afterwards; the command needs room for the data in TMPDIR.
First make sure that no node of the old cluster runs any more.

Counters with the rule ONLYUP, such as invoice numbers, jump ahead, because numbers that were given out after the backup are not in
it. The command lists them. If more than --skip numbers can have been given out since, restore again with a higher number.

Users come back as they were. The command lists them, and warns of those that were removed or changed later.

Examples:
  quipu restore --from /backups/shop --data ./restored
  quipu restore --from /backups/shop --data ./restored --at '2026-12-24 18:00'     # local time; or 2026-12-24T17:00:00Z
  quipu start --data ./restored --cluster-secret-file cluster-secret
  quipu restore --from s3://backups/shop --datastore 'postgres://quipu@db/shop?schema=restored'`,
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
  throw new InvalidArgumentError("expected a whole number, 0 or more");
}
