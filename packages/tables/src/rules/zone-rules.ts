/**
 * The offsets of a time zone in a few bytes, so that each customer's period can carry its own. Nearly all zones change
 * their clocks on the same two weekdays each year, and such a rule never has to be renewed.
 */
import { ByteWriter, type Codec, codec, stringOfBytes } from "@quipu/core";
import { areUsableOffsets, dateOf, dayMs, dayNumber, offsetsMax, type ZoneOffset } from "./window.ts";

/** A change of offset on the first `weekday` on or after a day of the year. All fields are in UTC. */
interface YearlyChange {
  /** Counted from March 1, so that leap years make no difference. */
  readonly day: number;
  /** The remainder of the day's number, divided by 7. */
  readonly weekday: number;
  readonly timeOfDayMs: number;
  readonly offsetMs: number;
}

export interface ZoneRules {
  /** As in a window. */
  readonly offsets: readonly ZoneOffset[];
  /** The changes that follow in each year after the last of `offsets`. */
  readonly yearly: readonly YearlyChange[];
}

/** A date falls on every weekday within 11 years, so a rule that holds for that long is complete. The offsets of a window cover 12. */
const cycleYears = 11;
const yearsMax = 100;

const { varint, safeInteger } = codec;

export const zoneRulesCodec: Codec<ZoneRules> = codec.checked(
  codec.struct<ZoneRules>({
    offsets: codec.list(codec.struct<ZoneOffset>({ fromMs: safeInteger, offsetMs: safeInteger }), offsetsMax),
    yearly: codec.list(
      codec.struct<YearlyChange>({ day: codec.u16, weekday: codec.u8, timeOfDayMs: varint, offsetMs: safeInteger }),
      2,
    ),
  }),
  ({ offsets, yearly }) => {
    const isUsable = ({ day, weekday, timeOfDayMs, offsetMs }: YearlyChange): boolean =>
      day <= 366 && weekday < 7 && timeOfDayMs < dayMs && Math.abs(offsetMs) <= dayMs;
    return !(areUsableOffsets(offsets) && yearly.every(isUsable)) && "the rules of a zone that cannot be followed";
  },
);

/** Returns the rules for the offsets of twelve years or more. They are yearly from the time at which these become regular. */
export function zoneRulesOf(offsets: readonly ZoneOffset[]): ZoneRules {
  const cycle = offsets.slice(1).slice(-2 * cycleYears);
  if (cycle.length < 2 * cycleYears) return { offsets, yearly: [] };
  const yearly = [0, 1].map((kind) => yearlyChangeOf(cycle.filter((_, at) => at % 2 === kind)));
  for (let count = 1; count <= offsets.length - cycle.length; count++) {
    const rules = { offsets: offsets.slice(0, count), yearly };
    const all = expand(rules);
    if (offsets.every(({ fromMs, offsetMs }, at) => all[at]?.fromMs === fromMs && all[at].offsetMs === offsetMs))
      return rules;
  }
  return { offsets, yearly: [] };
}

function yearlyChangeOf(changes: readonly ZoneOffset[]): YearlyChange {
  const { fromMs, offsetMs } = changes[0] as ZoneOffset;
  const days = changes.map((change) => Math.floor(change.fromMs / dayMs));
  const day = Math.min(...days.map((each) => each - dayNumber(yearFromMarch(each), 2, 1)));
  return { day, weekday: Math.floor(fromMs / dayMs) % 7, timeOfDayMs: fromMs % dayMs, offsetMs };
}

function yearFromMarch(day: number): number {
  const { year, month } = dateOf(day);
  return month < 2 ? year - 1 : year;
}

function expand({ offsets, yearly }: ZoneRules): readonly ZoneOffset[] {
  const all = [...offsets];
  const firstYear = yearFromMarch(Math.floor((all.at(-1) as ZoneOffset).fromMs / dayMs));
  const inOrder = yearly.toSorted((left, right) => left.day - right.day);
  for (let year = firstYear; year < firstYear + yearsMax; year++) {
    for (const { day, weekday, timeOfDayMs, offsetMs } of inOrder) {
      const earliest = dayNumber(year, 2, 1) + day;
      const fromMs = (earliest + ((((weekday - earliest) % 7) + 7) % 7)) * dayMs + timeOfDayMs;
      if (fromMs > (all.at(-1) as ZoneOffset).fromMs) all.push({ fromMs, offsetMs });
    }
  }
  return all;
}

/** More than there are different rules in the world. */
const cachedZonesMax = 1_000;
const cached = new Map<string, readonly ZoneOffset[]>();
const writer = new ByteWriter(64);

/** Returns the offsets of a century. */
export function offsetsOf(rules: ZoneRules): readonly ZoneOffset[] {
  if (rules.yearly.length === 0) return rules.offsets;
  writer.reset();
  zoneRulesCodec.write(writer, rules);
  const name = stringOfBytes(writer.buffer.subarray(0, writer.length));
  let offsets = cached.get(name);
  if (offsets === undefined) {
    if (cached.size === cachedZonesMax) cached.clear();
    cached.set(name, (offsets = expand(rules)));
  }
  return offsets;
}
