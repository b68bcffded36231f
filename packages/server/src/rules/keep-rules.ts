/**
 * What nodes do for the rules besides changing them: give them to shards that do not have them yet, put counters that are older than a
 * rule into its windows, and renew the offsets of time zones.
 *
 * The node that changes the rules does the first two at once. Every node looks whether something is left, because that node may have
 * stopped; it does no harm if several act.
 */
import { machinesOf } from "@quipu/shard";
import { finishRules, missingRules, type RulesPort } from "./finish-rules.ts";
import { renewZones } from "./renew-zones.ts";

/** A change takes less, unless there are very many counters. So nodes act only if it was given up. */
const lookMs = 1_000;

/** Returns what ends it. */
export function keepRules(port: RulesPort): () => void {
  let unfinished = 0;
  let isWorking = false;
  const look = (): void => {
    cancel = port.clock.setTimer(lookMs, look);
    if (isWorking) return;
    const version = missingRules(machinesOf(port.replica))?.version ?? 0;
    const isOld = version !== 0 && version === unfinished;
    unfinished = version;
    isWorking = true;
    // If a shard cannot be reached, the next look tries again.
    void (isOld ? finishRules(port) : renewZones(port)).catch(() => undefined).finally(() => (isWorking = false));
  };
  let cancel = port.clock.setTimer(lookMs, look);
  return () => cancel();
}
