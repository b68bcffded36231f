/**
 * Completes a change of rules that the first shard has stored: gives every shard the rules, and every counter its
 * window.
 */
import { type Clock, QuipuError } from "@quipu/core";
import type { CounterMachine, Operation, RuleList } from "@quipu/state";
import { machinesOf, type RequestHandler, summariesOf } from "../requests/caller.ts";
import { readNow, submit } from "../requests/promise-caller.ts";
import { searchElsewhere, type SearchResult, searchShard, type ShardSearch } from "../requests/shard-search.ts";

/** The parts of a node that changes of rules need. */
export interface RulesPort {
  readonly replica: RequestHandler;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
}

/**
 * Gives every shard the rules of the first one, and all counters their windows. Rejects if a shard does not answer.
 *
 * A version is settled only after all shards have it and have then been searched. So nothing is missed if several nodes
 * do this at the same time.
 */
export async function finishRules(port: RulesPort): Promise<void> {
  for (;;) {
    const shards = summariesOf(port.replica).length;
    const machines = machinesOf(port.replica);
    const list = missingRules(machines);
    if (list === undefined) return;
    const { version } = list;
    if (machines.length > 1) await submitToAll(port.replica, { type: "adoptRules", database: null, list });
    const unsettled = machines.filter(({ rules }) => !rules.areWindowsSettled && rules.list.version === version);
    for (const machine of unsettled) await searchHere(port, machine, { type: "windows" });
    if (unsettled.length === 0) continue;
    // Search the shards that have replicas only on other nodes, because all shards are settled together.
    await searchElsewhere(port.replica, { type: "windows" });
    // Every shard answers this read, even one that has just been split off.
    await readNow(port.replica, { type: "databaseSize", database: 0 });
    // After a split, counters may have left a shard before the search reached them.
    if (summariesOf(port.replica).length !== shards) continue;
    await submitToAll(port.replica, { type: "settleWindows", database: null, version });
  }
}

/**
 * Returns the list of rules that some shard has not adopted or settled yet, if any. A shard accepts no new windows
 * until its last ones are settled, so the oldest version comes first.
 */
export function missingRules(machines: readonly CounterMachine[]): RuleList | undefined {
  const [first, ...others] = machines.map(({ rules }) => rules);
  const unsettled = [first, ...others]
    .filter((rules) => rules?.areWindowsSettled === false)
    .map((rules) => rules?.list);
  const oldest = unsettled.toSorted((left, right) => (left?.version ?? 0) - (right?.version ?? 0))[0];
  const isBehind = others.some(({ list }) => list.version < (first?.list.version ?? 0));
  return oldest ?? (isBehind ? first?.list : undefined);
}

/** Runs a search on one of this node's replicas. */
export function searchHere(port: RulesPort, machine: CounterMachine, search: ShardSearch): Promise<SearchResult> {
  const run = (operation: Operation): Promise<void> => submitToAll(port.replica, operation);
  return searchShard({ machine, clock: port.clock, run }, search);
}

async function submitToAll(replica: RequestHandler, operation: Operation): Promise<void> {
  const { outcome } = await submit(replica, operation);
  if (outcome.type === "error") throw new QuipuError(outcome.code, "a shard did not take the rules");
}
