/**
 * Renews the time zone offsets in rules and periods when Node.js has newer zone data, as after a country has changed its
 * rules. Windows that have begun keep their end. The cluster remembers the newest data that a node has had, so that a node
 * with older data changes nothing. It is harmless if several nodes act.
 */
import { SystemEntry } from "@quipu/cluster";
import { hasCode, sleep } from "@quipu/core";
import { changeRules, machinesOf, presentMsOf, type RulesPort, submit } from "@quipu/shard";
import {
  type CounterMachine,
  PeriodSearch,
  type Rule,
  version2Level,
  type Window,
  windowOfPeriod,
  WindowTimes,
  type ZoneOffset,
} from "@quipu/state";
import { z } from "zod";
import { currentOffsets, isZone, rulesOfZone } from "./zones.ts";

/** Offsets are compared this far ahead: further than a window that begins before the next comparison can last. */
const comparedMs: number = 3 * 366 * 86_400_000;

/** A window that begins this soon may have begun by the time all shards have the new rules. */
const adoptionMs = 300_000;

/** The pause after a slice of the periods, which leaves the time to clients. */
const pauseMs = 5;

const newestData = new SystemEntry("zone data", z.object({ version: z.string() }));

/** Makes one pass. `version` names this node's zone data, such as 2026b. */
export async function renewZones(port: RulesPort, version: string, isStopped: () => boolean): Promise<void> {
  try {
    await renewAll(port, version, isStopped);
  } catch (error) {
    // A standby gets the offsets from its primary.
    if (!hasCode(error, "READ_ONLY")) throw error;
  }
}

async function renewAll(port: RulesPort, version: string, isStopped: () => boolean): Promise<void> {
  const machines = machinesOf(port.replica);
  const windows = (machines[0]?.rules.list.rules ?? []).flatMap(({ window }) => window ?? []);
  // Without a rule that has windows, periods have no effect.
  if (windows.length === 0) return;
  let answer: Promise<boolean> | undefined;
  const isNewest = (): Promise<boolean> => (answer ??= recordVersion(port, version));
  if (windows.some(followsZone) && (await isNewest())) await renewRules(port);
  for (const machine of machines) {
    if (machine.featureLevel >= version2Level) await renewPeriods(port, machine, isNewest, isStopped);
  }
}

/** Resolves to true unless a node has had newer data. */
async function recordVersion({ replica }: RulesPort, version: string): Promise<boolean> {
  const known = machinesOf(replica).flatMap((machine) => newestData.knownTo(machine) ?? [])[0];
  if (known !== undefined && known.version >= version) return known.version === version;
  const newest = await newestData.change(replica, (old) => (old.version > version ? old : { version }), { version });
  return newest.version === version;
}

/** Windows of a fixed length ignore changes of the offset. */
function followsZone({ unit, zone }: Pick<Window, "unit" | "zone">): boolean {
  return unit !== "ms" && zone !== "UTC" && isZone(zone);
}

async function renewRules(port: RulesPort): Promise<void> {
  const [machine] = machinesOf(port.replica);
  const renewed = (rule: Rule): Rule => {
    const { window = null, database, prefix } = rule;
    if (window === null || !followsZone(window)) return rule;
    // After a change of the rule, only the shard knows when the current window ends.
    const times = machine?.rules.inherited(database, prefix).times ?? new WindowTimes(window);
    const fromMs = times.at(presentMsOf(port.replica) + adoptionMs).endMs + 1;
    if (!isOutdated(window.zone, window.offsets, fromMs)) return rule;
    const later = offsetsBetween(
      currentOffsets(window.zone),
      fromMs,
      Math.max(window.knownUntilMs, fromMs + comparedMs),
    );
    const offsets = [...window.offsets.filter((each) => each.fromMs < fromMs), ...later];
    return { ...rule, window: { ...window, offsets: offsets.filter(isChange) } };
  };
  const rules = machine?.rules.list.rules ?? [];
  for (const database of new Set(rules.filter((rule) => renewed(rule) !== rule).map((rule) => rule.database))) {
    await changeRules(port, { database, change: (present) => present.map(renewed), force: true });
  }
}

/** A customer that is busy refuses the change, and gets it in the next pass. */
async function renewPeriods(
  port: RulesPort,
  machine: CounterMachine,
  isNewest: () => Promise<boolean>,
  isStopped: () => boolean,
): Promise<void> {
  const search = new PeriodSearch();
  for (let isMore = true; isMore && !machine.isDiscarded && !isStopped();) {
    isMore = machine.search(search);
    const zoned = search.found.filter(({ period }) => followsZone(period));
    if (zoned.length > 0 && !(await isNewest())) return;
    const outdated = zoned.filter(({ period }) =>
      isOutdated(period.zone, windowOfPeriod({ period, first: null }).offsets, machine.presentMs),
    );
    await Promise.all(
      outdated.map(({ database, key, period }) =>
        submit(port.replica, {
          type: "renewZone",
          database,
          key,
          period: { ...period, zoneRules: rulesOfZone(period.zone) },
        }),
      ),
    );
    if (isMore) await sleep(port.clock, pauseMs);
  }
}

function isOutdated(zone: string, offsets: readonly ZoneOffset[], fromMs: number): boolean {
  const stored = offsetsBetween(offsets, fromMs, fromMs + comparedMs);
  const current = offsetsBetween(currentOffsets(zone), fromMs, fromMs + comparedMs);
  const isSame = (each: ZoneOffset, at: number): boolean =>
    each.fromMs === current[at]?.fromMs && each.offsetMs === current[at].offsetMs;
  return stored.length !== current.length || !stored.every(isSame);
}

/** Returns the offset at `fromMs`, and its changes until `untilMs`. */
function offsetsBetween(offsets: readonly ZoneOffset[], fromMs: number, untilMs: number): readonly ZoneOffset[] {
  const { offsetMs } = offsets.findLast((each) => each.fromMs <= fromMs) ?? (offsets[0] as ZoneOffset);
  const changes = offsets.filter((each) => each.fromMs > fromMs && each.fromMs <= untilMs);
  return [{ fromMs, offsetMs }, ...changes].filter(isChange);
}

function isChange({ offsetMs }: ZoneOffset, at: number, all: readonly ZoneOffset[]): boolean {
  return offsetMs !== all[at - 1]?.offsetMs;
}
