/** `quipu history`: flags and help. */
import { Command, InvalidArgumentError, Option } from "commander";
import { changesDefault, changesMax } from "quipudb/common/limits";
import { parseMoment } from "./moment.ts";
import { endpointOption, lazily, outputOption, wholeNumber } from "./output.ts";

export function historyCommand(): Command {
  return new Command("history")
    .description("show when a counter changed and who changed it")
    .argument("<KEY>", "counter name")
    .option("--field <NAME>", "field of the hash KEY")
    .addOption(
      new Option("--since <TIME>", "start time, such as '2026-12-24 18:00', or an age, such as 12h")
        .argParser(parseSince)
        .default(parseSince("7d"), "7d"),
    )
    .option("--until <TIME>", "end time (default: now)", parseSince)
    .option("--limit <N>", "show only the last N changes", wholeNumber(1, changesMax), changesDefault)
    .option("--database <N>", "database number, 0 to 15", wholeNumber(0, 15), 0)
    .option("--from <LOCATION>", "read this archive (directory or s3://BUCKET/PREFIX) without a server")
    .option("--key-file <FILE>", "with --from: encryption key file")
    .option("--cluster <ID>", "with --from: cluster to use, if there are several")
    .addOption(
      new Option("--memory <MEBIBYTES>", "internal: memory limit when a node runs this command")
        .argParser(wholeNumber(1, 2 ** 20))
        .hideHelp(),
    )
    .addOption(new Option("--base64", "internal: KEY and the field are Base64-encoded").hideHelp())
    .addOption(
      new Option("--step <MS>", "internal: show only the last change per interval")
        .argParser(wholeNumber(1, 86_400_000))
        .hideHelp(),
    )
    .addOption(endpointOption("HTTP address of a server started with --archive"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
History comes from the archive (quipu start --archive), which lags by a few
seconds, and reaches back to the oldest backup in the same location.

Examples:
  quipu history stock:7 --since 12h --limit 200
  quipu history page:17 --field views
  quipu history stock:7 --from s3://backups/shop --key-file backup-key`,
    )
    .action(lazily("runHistory", () => import("./run-history.ts")));
}

const unitsMs: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Parses a time such as `30m` (before now) or a date, and returns milliseconds since the epoch. */
function parseSince(text: string): number {
  const [, count = "", unit = ""] = /^(\d{1,6})([smhd])$/.exec(text) ?? [];
  const ms = unit === "" ? parseMoment(text) : Date.now() - Number(count) * (unitsMs[unit] ?? 0);
  if (Number.isNaN(ms)) throw new InvalidArgumentError("expected 30m, 12h, 7d, or a time such as '2026-12-24 18:00'");
  return Math.max(0, ms);
}
