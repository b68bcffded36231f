/**
 * The background work for rules: gives them to shards that lack them, assigns windows to counters that are older than
 * their rule, and renews the offsets of time zones.
 *
 * The node that changes the rules does the first two at once. Every node also checks for unfinished work, because that
 * node may have stopped. It is harmless if several nodes act.
 */
import { Controller, type ControllerMonitor, machinesOf } from "@quipu/shard";
import { finishRules, missingRules, type RulesPort } from "./finish-rules.ts";
import { renewZones } from "./renew-zones.ts";

/**
 * The interval between checks. A change takes less unless there are very many counters, so a node normally acts only on
 * an abandoned one.
 */
const checkIntervalMs = 1_000;

/** Starts the background work. Returns a function that stops it. */
export function keepRules(port: RulesPort, monitor?: ControllerMonitor): () => void {
  let unfinished = 0;
  const reconcile = async (): Promise<void> => {
    const version = missingRules(machinesOf(port.replica))?.version ?? 0;
    const isOld = version !== 0 && version === unfinished;
    unfinished = version;
    await (isOld ? finishRules(port) : renewZones(port)).catch((error: unknown) => loop.failed(error));
  };
  const loop: Controller = new Controller(
    { clock: port.clock, monitor },
    { name: "rules", intervalMs: checkIntervalMs, reconcile },
  );
  return () => void loop.close();
}
