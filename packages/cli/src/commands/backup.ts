/** `quipu backup …`: flags and help. */
import { Command, Option } from "commander";
import { durationOption } from "./durations.ts";
import { endpointOption, outputOption } from "./output.ts";

export function backupCommand(): Command {
  return new Command("backup")
    .description("make backups while clients write, list, check and remove them")
    .addHelpText(
      "after",
      `
A backup shows all shards at one moment. It goes to a directory, or to an S3-compatible store: s3://BUCKET/PREFIX, with
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, if it is not Amazon's, AWS_ENDPOINT_URL. If the servers require a token, set
QUIPU_TOKEN to that of an admin. quipu restore makes a data directory of a backup.

Backups share the files that have not changed. Remove them only with quipu backup remove or schedule, never by hand or by a
lifecycle rule of the bucket.

Examples:
  quipu backup create --to /backups/shop
  quipu backup create --to s3://backups/shop --key-file backup-key    # encrypted; openssl rand -hex 32 makes a key
  quipu backup schedule --to /backups/shop --every 6h --keep 14d
  quipu backup list --from /backups/shop
  quipu backup verify --from /backups/shop                            # reads all of the newest backup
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
    .requiredOption("--from <LOCATION>", "directory or s3://BUCKET/PREFIX with the backups")
    .option("--key-file <FILE>", "file with the key of encrypted backups");
}

export function clusterOption(): Option {
  return new Option("--cluster <ID>", "which cluster, if the location has several; quipu backup list shows them");
}

function createCommand(): Command {
  return makingOptions(new Command("create").description("make a backup"))
    .addOption(outputOption())
    .action(async (options) => {
      const { runCreate } = await import("./run-backup.ts");
      await runCreate(options);
    });
}

const minuteMs = 60_000;

function scheduleCommand(): Command {
  return makingOptions(new Command("schedule").description("make a backup from time to time, and remove old ones"))
    .addOption(
      durationOption("--every <DURATION>", "time between the starts of two backups: 30m, 6h, 1d", "1d", minuteMs),
    )
    .addOption(durationOption("--keep <DURATION>", "how long backups and archived changes are kept", "14d", minuteMs))
    .action(async (options) => {
      const { runSchedule } = await import("./run-schedule.ts");
      await runSchedule(options);
    });
}

function makingOptions(command: Command): Command {
  return command
    .requiredOption("--to <LOCATION>", "directory or s3://BUCKET/PREFIX; created if needed")
    .option("--key-file <FILE>", "encrypt the backup with the key in this file; without the file, it is lost")
    .addOption(endpointOption("HTTP address of any node"));
}

function listCommand(): Command {
  return locationOptions(
    new Command("list").description("list the complete backups by cluster, the newest of each last"),
  )
    .addOption(outputOption())
    .action(async (options) => {
      const { runList } = await import("./run-backup.ts");
      await runList(options);
    });
}

function verifyCommand(): Command {
  return locationOptions(
    new Command("verify").description(
      "read every byte of a backup, and restore it on trial; needs the memory of the largest shard, and room for its files in TMPDIR",
    ),
  )
    .argument("[ID]", "id of the backup; default: the newest, with the archive after it")
    .addOption(clusterOption())
    .addOption(outputOption())
    .action(async (id: string | undefined, options) => {
      const { runVerify } = await import("./run-backup.ts");
      await runVerify(id, options);
    });
}

function removeCommand(): Command {
  return locationOptions(
    new Command("remove").description("remove backups, or all that the location has of one cluster"),
  )
    .argument("[ID...]", "ids of backups, also of those that cannot be read")
    .option("--cluster <ID>", "remove all backups and the archive of this cluster")
    .option("--yes", "really remove; without it, the command only says what would go")
    .action(async (ids: readonly string[], options) => {
      const { runRemove } = await import("./run-backup.ts");
      await runRemove(ids, options);
    });
}
