/** `quipu history`: flags and help. */
import { Command, InvalidArgumentError, Option } from "commander";
import { changesDefault, changesMax } from "quipudb/common/limits";
import { parseMoment } from "./moment.ts";
import { endpointOption, outputOption, wholeNumber } from "./output.ts";

export function historyCommand(): Command {
  return new Command("history")
    .description("show why a counter has its value: each change, when it was, and who made it")
    .argument("<KEY>", "name of the counter")
    .option("--field <NAME>", "KEY is a hash, and this is one of its fields")
    .addOption(
      new Option("--since <TIME>", "how far to look back: 30m, 12h, 7d, or a time such as '2026-12-24 18:00'")
        .argParser(parseSince)
        .default(parseSince("7d"), "7d"),
    )
    .option("--until <TIME>", "up to this time, instead of now", parseSince)
    .option("--limit <N>", "show only the last changes", wholeNumber(1, changesMax), changesDefault)
    .option("--database <N>", "one of the 16 databases", wholeNumber(0, 15), 0)
    .option("--from <LOCATION>", "read this archive, a directory or s3://BUCKET/PREFIX, instead of asking a server")
    .option("--key-file <FILE>", "file with the key of an encrypted archive; only with --from")
    .option("--cluster <ID>", "which cluster, if the archive has several; only with --from")
    .addOption(
      new Option("--memory <MEBIBYTES>", "of a node that answers a client")
        .argParser(wholeNumber(1, 2 ** 20))
        .hideHelp(),
    )
    .addOption(new Option("--base64", "KEY and the field are in Base64, for a node that answers a client").hideHelp())
    .addOption(
      new Option("--step <MS>", "only the last change in each, for a chart")
        .argParser(wholeNumber(1, 86_400_000))
        .hideHelp(),
    )
    .addOption(endpointOption("HTTP address of a server that was started with --archive"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
The history comes from the archive (quipu start --archive LOCATION), which gets each change some seconds later, and from the backups in the
same location. It begins with the oldest of them. With --from, the command does the work itself, and the servers are not asked.

Examples:
  quipu history stock:7
  quipu history page:17 --field views
  quipu history stock:7 --since 12h --limit 200 --output json
  quipu history stock:7 --from s3://backups/shop --key-file backup-key`,
    )
    .action(async (key: string, options) => {
      const { runHistory } = await import("./run-history.ts");
      await runHistory(key, options);
    });
}

const unitsMs: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Parses a time such as `30m` (before now) or a date, and returns milliseconds since the epoch. */
function parseSince(text: string): number {
  const [, count = "", unit = ""] = /^(\d{1,6})([smhd])$/.exec(text) ?? [];
  const ms = unit === "" ? parseMoment(text) : Date.now() - Number(count) * (unitsMs[unit] ?? 0);
  if (Number.isNaN(ms)) throw new InvalidArgumentError("expected 30m, 12h, 7d, or a time such as '2026-12-24 18:00'");
  return Math.max(0, ms);
}
