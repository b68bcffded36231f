/** `quipu restore`: flags and help. */
import type { Skip } from "@quipu/state";
import { Command, InvalidArgumentError, Option } from "commander";
import { clusterOption, locationOptions } from "./backup.ts";
import { parseMoment } from "./moment.ts";
import { lazily, outputOption } from "./output.ts";

export function skipOption(): Option {
  const help =
    "how far ONLYUP counters jump ahead: N for all, or PREFIX=N, repeatable; 0 for usage. Required if there are ONLYUP rules";
  return new Option("--skip <[PREFIX=]N>", help).argParser(parseSkip);
}

/** Adds one `--skip` to the earlier ones. A prefix may contain `=`. */
function parseSkip(text: string, earlier: Skip | undefined): Skip {
  const at = text.lastIndexOf("=");
  const amount = parseCount(text.slice(at + 1));
  if (at < 0 && earlier === undefined) return amount;
  const prefix = text.slice(0, Math.max(0, at));
  const stated = typeof earlier === "number" ? { "": earlier } : (earlier ?? {});
  if (Object.hasOwn(stated, prefix)) throw new InvalidArgumentError("these counters already have an amount");
  return { ...stated, [prefix]: amount };
}

export function usersOption(): Option {
  const help = "keep the users' tokens, even those revoked later, or revoke them all. Without it, a terminal is asked";
  return new Option("--users <CHOICE>", help).choices(["keep", "disable"]);
}

export function repeatedNumbersOption(): Option {
  const help = "keep data of version 1.0 usable by 1.0, although ONLYUP counters that it lacks then start at 0";
  return new Option("--accept-repeated-numbers", help);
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
    .addOption(repeatedNumbersOption())
    .addOption(usersOption())
    .option("--ignore-cluster <ID...>", "unrelated clusters in the same location")
    .option("--accept-unencrypted", "with --key-file, use archived changes that anyone may have written")
    .addOption(divergenceOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Stop every node of the old cluster first. By default, this restores the latest
state in the newest backup and the archive. If files are missing or damaged, it
restores nothing until you pass --at or --backup. --datastore needs space for
the data in TMPDIR.

ONLYUP counters, such as invoice numbers, jump ahead by --skip, and those that
the backup lacks start above it. Choose more than the count of numbers that one
counter can have issued since the last backup or archived change.

Examples:
  quipu restore --from /backups/shop --data ./restored --at '2026-12-24 18:00'
  quipu restore --from /backups/shop --data ./restored --users keep \\
    --skip invoice:=5000 --skip usage:=0
  quipu start --data ./restored --cluster-secret-file cluster-secret`,
    )
    .action(lazily("runRestore", () => import("./run-restore.ts")));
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
