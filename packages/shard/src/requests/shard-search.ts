/**
 * Scans every entry of a shard, when rules change (docs/design/state-machine.md#rules) or for the limits of users
 * (docs/design/security.md#user-isolation). The search runs on a node with a replica, in slices, outside the log. Other
 * nodes ask such a node to run it.
 */
import { type Clock, sleep } from "@quipu/core";
import {
  type Breach,
  BreachSearch,
  type Census,
  type CensusRequest,
  type CountedUser,
  type CounterMachine,
  CustomerSearch,
  HoldSearch,
  type KeyName,
  type Operation,
  type RuleList,
  type Usage,
  UsageSearch,
  WindowSearch,
} from "@quipu/state";

export type ShardSearch =
  /** Returns the shard's rules, without a scan. */
  | { readonly type: "rules" }
  /** Counts the counters of a database that would break the new rules. */
  | { readonly type: "breaches"; readonly database: number; readonly present: RuleList; readonly next: RuleList }
  /** Puts counters into the windows of their rules. */
  | { readonly type: "windows" }
  /** Counts the resources that these users use. `resources` has the `resourceBits` of those to count. */
  | { readonly type: "usage"; readonly users: readonly CountedUser[]; readonly resources: number }
  /** Finds some open holds whose ids have these prefixes, and that were opened by `untilMs`. */
  | { readonly type: "holds"; readonly prefixes: readonly Uint8Array[]; readonly untilMs: number }
  /** Counts the customers of the plans under a prefix. */
  | ({ readonly type: "customers" } & CensusRequest);

export interface SearchResult {
  readonly count: number;
  readonly examples: readonly Breach[];
  /** For a `usage` search: the usage of each user, followed by the total of the shard. */
  readonly usage: readonly Usage[];
  /** For a `holds` search: the ids of the holds found. */
  readonly holds: readonly KeyName[];
  /** For a `rules` search: the shard's list. */
  readonly rules: RuleList | null;
  /** Only for a `customers` search. */
  readonly census?: Census;
}

const nothing: SearchResult = { count: 0, examples: [], usage: [], holds: [], rules: null };

export interface SearchPort {
  readonly machine: CounterMachine;
  readonly clock: Pick<Clock, "setTimer">;
  /** Executes an operation on the shard. Rejects if it fails. */
  readonly run: (operation: Operation) => Promise<unknown>;
}

/** Runs a search on the local machine, which must be up to date. */
export async function searchShard({ machine, clock, run }: SearchPort, search: ShardSearch): Promise<SearchResult> {
  const pause = (): Promise<void> => sleep(clock, 0);
  if (search.type === "rules") return { ...nothing, rules: machine.rules.list };
  if (search.type === "breaches") {
    const breaches = new BreachSearch(search.database, search.present, search.next);
    while (machine.search(breaches)) await pause();
    return { ...nothing, count: breaches.count, examples: breaches.examples };
  }
  if (search.type === "usage") {
    const counted = new UsageSearch(search.users, search.resources);
    while (machine.search(counted)) await pause();
    return { ...nothing, usage: counted.usage };
  }
  if (search.type === "holds") {
    const holds = new HoldSearch(search.prefixes, search.untilMs);
    while (machine.search(holds)) await pause();
    return { ...nothing, holds: holds.found };
  }
  if (search.type === "customers") {
    const customers = new CustomerSearch(search);
    while (machine.search(customers)) await pause();
    return { ...nothing, census: customers.census };
  }
  const windows = new WindowSearch();
  let count = 0;
  for (let isMore = true; isMore;) {
    isMore = machine.search(windows);
    const found = windows.take();
    count += found.length;
    for (const database of new Set(found.map((name) => name.database))) {
      const keys = found.filter((name) => name.database === database).map(({ key }) => key);
      await run({ type: "enterWindows", database, keys });
    }
    if (isMore) await pause();
  }
  return { ...nothing, count };
}

/** A request handler, some of whose shards may have no replica on this node. */
interface SearchingHandler {
  searchElsewhere?(search: ShardSearch): Promise<readonly SearchResult[]>;
}

/** Runs a search in the shards whose replicas are on other nodes. */
export async function searchElsewhere(
  handler: SearchingHandler,
  search: ShardSearch,
): Promise<readonly SearchResult[]> {
  return (await handler.searchElsewhere?.(search)) ?? [];
}
