/**
 * Reads the offsets of time zones from the tables of Node.js. Rules and periods store the result, so that all replicas use
 * the same offsets.
 */
import { offsetsOf, type ZoneOffset, type ZoneRules, zoneRulesOf, type Zones } from "@quipu/state";

export const zones: Zones = { isZone, zoneOffsets };

/** The interval at which offsets are sampled. Some zones change their offset for only a month. */
const stepMs = 7 * 86_400_000;

/** By each valid name that was asked for, in lower case: the zone's canonical name. There are a few thousand. */
const canonicalNames = new Map<string, string>();

function canonicalName(zone: string): string | undefined {
  // Some other letters have an ASCII letter as their lower case.
  if (!/^[ -~]+$/.test(zone)) return undefined;
  try {
    const name =
      canonicalNames.get(zone.toLowerCase()) ??
      new Intl.DateTimeFormat("en", { timeZone: zone }).resolvedOptions().timeZone;
    canonicalNames.set(zone.toLowerCase(), name);
    return name;
  } catch {
    return undefined;
  }
}

export function isZone(zone: string): boolean {
  return canonicalName(zone) !== undefined;
}

/** The years from which the rules of a zone are derived. Most zones have no irregular change after the first few. */
const [firstMs, lastMs] = [Date.UTC(2024, 0), Date.UTC(2060, 0)];
const knownRules = new Map<string, ZoneRules>();

/** Returns the rules of a valid zone. The first call for a zone takes some ten milliseconds. */
export function rulesOfZone(zone: string): ZoneRules {
  const name = canonicalName(zone) as string;
  const isFixed = name === "UTC" || /^[+-]/.test(name);
  const rules = knownRules.get(name) ?? zoneRulesOf(zoneOffsets(name, firstMs, isFixed ? firstMs : lastMs));
  knownRules.set(name, rules);
  return rules;
}

/** Returns the offsets of a valid zone for the coming decades. */
export function currentOffsets(zone: string): readonly ZoneOffset[] {
  return offsetsOf(rulesOfZone(zone));
}

/** Returns all offsets of the zone between the two times. The first one applies from `fromMs`. */
export function zoneOffsets(zone: string, fromMs: number, untilMs: number): readonly ZoneOffset[] {
  const offsetAt = offsetReader(zone);
  const offsets: ZoneOffset[] = [{ fromMs, offsetMs: offsetAt(fromMs) }];
  for (let timeMs = fromMs; timeMs < untilMs; timeMs += stepMs) {
    const offsetMs = offsetAt(timeMs + stepMs);
    if (offsetMs !== offsets.at(-1)?.offsetMs)
      offsets.push({ fromMs: changeIn(offsetAt, timeMs, timeMs + stepMs), offsetMs });
  }
  return offsets;
}

/** Finds, by binary search, the first second at which the offset is that of `toMs`. */
function changeIn(offsetAt: (timeMs: number) => number, fromMs: number, toMs: number): number {
  const offsetMs = offsetAt(toMs);
  let [before, after] = [Math.floor(fromMs / 1_000), Math.ceil(toMs / 1_000)];
  while (after - before > 1) {
    const middle = Math.floor((before + after) / 2);
    if (offsetAt(middle * 1_000) === offsetMs) after = middle;
    else before = middle;
  }
  return after * 1_000;
}

function offsetReader(zone: string): (timeMs: number) => number {
  const format = new Intl.DateTimeFormat("en-US", {
    timeZone: zone,
    hourCycle: "h23",
    year: "numeric",
    month: "numeric",
    day: "numeric",
    hour: "numeric",
    minute: "numeric",
    second: "numeric",
  });
  return (timeMs) => {
    const parts = Object.fromEntries(format.formatToParts(timeMs).map(({ type, value }) => [type, Number(value)]));
    const { year = 0, month = 1, day = 1, hour = 0, minute = 0, second = 0 } = parts;
    return Date.UTC(year, month - 1, day, hour, minute, second) - Math.floor(timeMs / 1_000) * 1_000;
  };
}
