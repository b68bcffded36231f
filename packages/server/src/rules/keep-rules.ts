/**
 * The background work for rules: gives them to shards that lack them, assigns windows to counters that are older than
 * their rule, and renews the offsets of time zones.
 *
 * The node that changes the rules does the first two at once. Every node also checks for unfinished work, because that
 * node may have stopped. It is harmless if several nodes act.
 */
import {
  changeRules,
  Controller,
  type ControllerMonitor,
  finishRules,
  machinesOf,
  missingRules,
  presentMsOf,
  type RulesPort,
  longRestMs,
} from "@quipu/shard";
import type { Rule } from "@quipu/state";
import { renewZones } from "./renew-zones.ts";
import { renewedWindow } from "./rule-words.ts";

/**
 * The interval between checks. A change takes less unless there are very many counters, so a node normally acts only on
 * an abandoned one.
 */
const checkIntervalMs = 1_000;

/** Zone data changes only with a start. Later passes find what a node with older data has set, and busy customers. */
const firstZonePassMs = 60_000;
const zonePassMs = 3_600_000;

/** Starts the background work. Returns a function that stops it. */
export function keepRules(port: RulesPort, monitor?: ControllerMonitor): () => void {
  let unfinished = 0;
  const reconcile = async (): Promise<void> => {
    const version = missingRules(machinesOf(port.replica))?.version ?? 0;
    const isOld = version !== 0 && version === unfinished;
    unfinished = version;
    await (isOld ? finishRules(port) : extendZones(port)).catch((error: unknown) => loop.failed(error));
  };
  const loop: Controller = new Controller(
    { clock: port.clock, monitor },
    { name: "rules", restMs: longRestMs, intervalMs: checkIntervalMs, reconcile },
  );
  let intervalMs = firstZonePassMs;
  const renew = async (): Promise<void> => {
    await renewZones(port, process.versions["tz"] ?? "", () => zones.isClosed);
    intervalMs = zonePassMs;
  };
  const zones: Controller = new Controller(
    { clock: port.clock, monitor },
    { name: "time zones", intervalMs: () => intervalMs, reconcile: renew },
  );
  return () => void Promise.all([loop.close(), zones.close()]);
}

/** Extends the time zone offsets that are stored in rules, years before they run out. */
async function extendZones(port: RulesPort): Promise<void> {
  const nowMs = presentMsOf(port.replica);
  const renewed = (rule: Rule): Rule => {
    const { window: present = null } = rule;
    const window = present === null ? undefined : renewedWindow(present, nowMs);
    return window === undefined ? rule : { ...rule, window };
  };
  const rules = machinesOf(port.replica)[0]?.rules.list.rules ?? [];
  const databases = new Set(rules.filter((rule) => renewed(rule) !== rule).map(({ database }) => database));
  for (const database of databases) {
    await changeRules(port, { database, change: (present) => present.map(renewed), force: true });
  }
}
