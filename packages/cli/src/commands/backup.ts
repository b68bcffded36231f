/** `quipu backup …`: flags and help. */
import { Command, Option } from "commander";
import { durationOption } from "./durations.ts";
import { endpointOption, lazily, outputOption } from "./output.ts";

export function backupCommand(): Command {
  return new Command("backup")
    .description("create, list, verify and remove backups")
    .addHelpText(
      "after",
      `
A backup captures all shards at one point in time while clients keep writing.
For S3, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, plus AWS_ENDPOINT_URL
for other providers. If authentication is on, set QUIPU_TOKEN to an admin token.

Backups share unchanged files. Remove them only with quipu backup remove or
schedule, never by hand or with a bucket lifecycle rule.

Examples:
  quipu backup create --to s3://backups/shop --key-file backup-key
  quipu backup schedule --to /backups/shop --every 6h --keep 14d
  quipu backup verify --from /backups/shop
  quipu restore --from /backups/shop --data ./restored`,
    )
    .addCommand(createCommand())
    .addCommand(scheduleCommand())
    .addCommand(listCommand())
    .addCommand(verifyCommand())
    .addCommand(removeCommand());
}

/** Adds the options that locate and decrypt backups: `--from` and `--key-file`. */
export function locationOptions(command: Command): Command {
  return command
    .requiredOption("--from <LOCATION>", "backup directory or s3://BUCKET/PREFIX")
    .option("--key-file <FILE>", "encryption key file");
}

export function clusterOption(): Option {
  return new Option("--cluster <ID>", "cluster to use, if the location has several");
}

function createCommand(): Command {
  return makingOptions(new Command("create").description("create a backup"))
    .addOption(outputOption())
    .action(lazily("runCreate", () => import("./run-backup.ts")));
}

const minuteMs = 60_000;

function scheduleCommand(): Command {
  return makingOptions(new Command("schedule").description("create backups on a schedule and remove old ones"))
    .addOption(durationOption("--every <DURATION>", "interval between backups, such as 30m, 6h or 1d", "1d", minuteMs))
    .addOption(durationOption("--keep <DURATION>", "how long to keep backups and archived changes", "14d", minuteMs))
    .action(lazily("runSchedule", () => import("./run-schedule.ts")));
}

function makingOptions(command: Command): Command {
  return command
    .requiredOption("--to <LOCATION>", "directory or s3://BUCKET/PREFIX; created if needed")
    .option(
      "--key-file <FILE>",
      "encrypt with the key in this file (openssl rand -hex 32); without the key, the backup is lost",
    )
    .addOption(endpointOption("HTTP address of any node"));
}

function listCommand(): Command {
  return locationOptions(new Command("list").description("list complete backups by cluster, oldest first"))
    .addOption(outputOption())
    .action(lazily("runList", () => import("./run-backup.ts")));
}

function verifyCommand(): Command {
  return locationOptions(
    new Command("verify").description(
      "read a whole backup and test a restore; needs enough memory and TMPDIR space for the largest shard",
    ),
  )
    .argument("[ID]", "backup ID (default: the newest, plus the archive after it)")
    .addOption(clusterOption())
    .addOption(outputOption())
    .action(lazily("runVerify", () => import("./run-backup.ts")));
}

function removeCommand(): Command {
  return locationOptions(new Command("remove").description("remove backups, or everything stored for one cluster"))
    .argument("[ID...]", "backup IDs, including unreadable backups")
    .option("--cluster <ID>", "remove all backups and the archive of this cluster")
    .option("--yes", "confirm the removal; otherwise only show what would be removed")
    .action(lazily("runRemove", () => import("./run-backup.ts")));
}
