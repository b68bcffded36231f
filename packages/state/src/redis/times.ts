/** Parses the options of commands whose values are points in time. */
import { stringOfBytes } from "@quipu/core";
import { dateOf, dayNumber } from "@quipu/tables/rules/window";
import { type CommandArguments, keywordAt, Refusal, requireOptionValue, syntaxError } from "./arguments.ts";

/** Parses pairs of an option and its time, from index `from` to the end. Returns Unix times in ms. */
export function timesFrom<const Option extends string>(
  args: CommandArguments,
  from: number,
  options: readonly Option[],
): Partial<Record<Option, number>> {
  const times: Partial<Record<Option, number>> = {};
  for (let at = from; at < args.length; at += 2) {
    const option = options.find((each) => each === keywordAt(args, at));
    if (option === undefined || option in times) throw syntaxError();
    times[option] = timeAt(args, requireOptionValue(args, at));
  }
  return times;
}

/** Parses the value of the option before `index`. */
export function timeAt(args: CommandArguments, index: number): number {
  const [option, text] = [keywordAt(args, index - 1), stringOfBytes((args[index] as Uint8Array).subarray(0, 64))];
  // Ten digits are the years 2001 to 2286 in seconds, but early 1970 in milliseconds.
  if (/^\d{10}$/.test(text))
    throw new Refusal(`ERR ${option} takes Unix time in milliseconds, but ${text} looks like seconds`);
  const ms = parseTime(text);
  if (ms !== undefined) return ms;
  throw new Refusal(
    `ERR ${option} takes Unix time in milliseconds, or a time such as 2027-03-01T12:00:00Z or 2027-03-01`,
  );
}

/** RFC 3339, with optional seconds. A date alone is its first moment in UTC. */
const timePattern =
  /^(\d{4})-(0[1-9]|1[0-2])-(\d\d)(?:T([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d(?:\.\d+)?))?(?:Z|([+-])(\d\d):([0-5]\d)))?$/;

/** Returns Unix time in ms, or undefined if the text is no time. */
function parseTime(text: string): number | undefined {
  if (/^\d{1,15}$/.test(text)) return Number(text);
  const match = timePattern.exec(text);
  if (match === null) return undefined;
  const part = (at: number): number => Number(match[at] ?? 0);
  const day = dayNumber(part(1), part(2) - 1, part(3));
  if (dateOf(day).day !== part(3)) return undefined;
  const offsetMinutes = (match[7] === "-" ? -1 : 1) * (60 * part(8) + part(9));
  return Math.max(0, ((day * 24 + part(4)) * 60 + part(5) - offsetMinutes) * 60_000 + Math.round(part(6) * 1_000));
}
