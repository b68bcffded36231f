/** Flags whose value is a duration with a unit. */
import { InvalidArgumentError, Option } from "commander";
import { formatDuration, parseDuration } from "quipudb/rules/durations";

/** Returns a flag whose value is parsed into milliseconds. `--help` shows `defaultText` as it is written. */
export function durationOption(flags: string, description: string, defaultText: string, minMs = 0): Option {
  const parse = (text: string): number => {
    const ms = parseDuration(text);
    if (ms === undefined) throw new InvalidArgumentError("expected a duration with a unit, such as 30s, 10m or 1d");
    if (ms < minMs) throw new InvalidArgumentError(`expected at least ${formatDuration(minMs)}`);
    return ms;
  };
  return new Option(flags, description).argParser(parse).default(parse(defaultText), defaultText);
}
