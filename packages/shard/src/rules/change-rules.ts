/**
 * Changes the rules of a cluster (docs/design/state-machine.md#rules). The first shard has the authoritative list: a
 * change replaces the version that it has read, or starts over. Then every shard adopts the new list, and the change is
 * acknowledged when all have it.
 */
import { type Clock, QuipuError, sleep } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import {
  conflictOf,
  type CounterMachine,
  decodeRules,
  firstBreaches,
  isTimeInDoubt,
  type Operation,
  refuseHarmToPlans,
  type Rule,
  type RuleList,
  RuleSet,
  rulesMax,
  systemDatabase,
} from "@quipu/state";
import { machinesOf, type RequestHandler, summariesOf } from "../requests/caller.ts";
import { readNow, submit } from "../requests/promise-caller.ts";
import { searchElsewhere, type SearchResult, searchShard, type ShardSearch } from "../requests/shard-search.ts";

export interface RuleChange {
  readonly database: number;
  /** Returns the new rules of the database, or the same array if nothing changes. */
  readonly change: (rules: readonly Rule[]) => readonly Rule[];
  readonly force: boolean;
  /** If true, everything is checked, but nothing is changed. */
  readonly dryRun?: boolean;
  /** If true, the change may take plans away. */
  readonly removesPlans?: boolean;
}

/** The number of attempts at a change while others change the rules concurrently. */
const attemptsMax = 16;
/**
 * The time limit for all shards to adopt the rules. It is longer than a leader election, or a transaction that a shard
 * waits for.
 */
const finishMsMax = 15_000;
/** The limit while the time is in doubt. If the voters do not confirm the clock by then, the doubt lasts for a minute. */
const inDoubtMsMax = 3_000;
const pauseMs = 100;

const none = new Uint8Array(0);

/**
 * Changes the rules of a database, and resolves to false if there was nothing to change. Unless `force` is set, it
 * rejects with BOUND_EXCLUDES_VALUE if counters would break the new rules.
 */
export async function changeRules(
  port: RulesPort,
  { database, change, force, dryRun = false, removesPlans = false }: RuleChange,
): Promise<boolean> {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const newest = newestOf((await searchEveryShard(port, { type: "rules" })).map(({ rules }) => rules));
    const present = await readRules(port.replica);
    if (newest !== undefined && present.version < newest.version) {
      // After a restore or a recovery, the first shard must catch up, or two lists would get the same version.
      await finishRules(port, newest).catch(() => sleep(port.clock, pauseMs));
      continue;
    }
    const own = present.rules.filter((rule) => rule.database === database);
    const changed = change(own);
    if (changed === own && !dryRun) {
      // Perhaps the same change was interrupted before all shards had it.
      await finish(port);
      return false;
    }
    const next = {
      version: present.version + 1,
      rules: [...present.rules.filter((rule) => rule.database !== database), ...changed],
    };
    if (!removesPlans) refuseHarmToPlans(own, changed);
    refuseUnusable(next);
    if (!force) await refuseOutside(port, database, present, next);
    if (dryRun) return changed !== own;
    const { outcome } = await submit(port.replica, { type: "adoptRules", database: systemDatabase, list: next });
    if (outcome.type === "integer" && outcome.value === 0) continue;
    if (isTimeInDoubt(outcome)) throw timeInDoubt();
    if (outcome.type !== "error") return await finish(port).then(() => true);
    if (outcome.code !== "OVERLOADED")
      throw new QuipuError(outcome.code, "the first shard did not accept the rules; retry");
    // The windows of an earlier change have to be settled first, and those that have just ended have to be closed.
    await finishRules(port).catch(() => undefined);
    await sleep(port.clock, pauseMs);
  }
  if (machinesOf(port.replica).some((machine) => machine.isTimeInDoubt)) throw timeInDoubt();
  throw new QuipuError(
    "OVERLOADED",
    "other requests are changing the rules, a large number of windows are closing, or two shards are merging; retry in a few seconds, or see quipu status",
  );
}

function newestOf(lists: readonly (RuleList | null | undefined)[]): RuleList | undefined {
  return lists
    .flatMap((list) => list ?? [])
    .sort((left, right) => left.version - right.version)
    .at(-1);
}

function timeInDoubt(): QuipuError {
  return new QuipuError(
    "OVERLOADED",
    "this change depends on the time, and the server does not trust its clock yet; retry within a minute",
  );
}

/** Reads the rules of all databases, linearizably. */
export async function readRules(replica: RequestHandler): Promise<RuleList> {
  const { outcome } = await readNow(replica, { type: "listRules", database: systemDatabase, prefix: none });
  if (outcome.type !== "bytes") throw new QuipuError("OVERLOADED", "the rules cannot be read right now; retry");
  return decodeRules(outcome.value);
}

function refuseUnusable(list: RuleList): void {
  if (list.rules.length > rulesMax) {
    throw new QuipuError(
      "OVERLOADED",
      `the limit of ${rulesMax} rules has been reached; combine some under a shorter prefix`,
    );
  }
  const set = new RuleSet(list);
  for (const { database, prefix } of list.rules) {
    const [one, other] = conflictOf(set.ruleFor(database, prefix)) ?? [];
    if (one === undefined) continue;
    const text = `keys that start with ${decodeUtf8(prefix)} would have both ${one} and ${other}; remove one of them, for example with ${other} NONE`;
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
  const idle = list.rules.find(({ database, prefix, keep }) => keep && set.ruleFor(database, prefix).window === null);
  if (idle !== undefined) {
    const text = `keys that start with ${decodeUtf8(idle.prefix)} would have KEEP, but no windows to keep; add EVERY, or use KEEP NONE`;
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
  const { problem } = set;
  if (problem === undefined) return;
  const prefix = decodeUtf8(problem.prefix);
  throw new QuipuError("INVALID_ARGUMENT", `MIN would be greater than MAX for keys that start with ${prefix}`);
}

/** Searches all shards: this node's replicas, after they have caught up, and those on other nodes. */
export async function searchEveryShard(port: RulesPort, search: ShardSearch): Promise<readonly SearchResult[]> {
  // Every shard answers this read, even one that has just been split off.
  const presentEpoch = async (): Promise<number | undefined> => {
    await readNow(port.replica, { type: "databaseSize", database: 0 });
    return port.replica.mapEpoch;
  };
  for (;;) {
    const epoch = await presentEpoch();
    // All searches begin at one moment, so that none misses a shard that moves to this node.
    const here = Promise.all(machinesOf(port.replica).map((machine) => searchHere(port, machine, search)));
    const shards = summariesOf(port.replica).length;
    const results = (await Promise.all([here, searchElsewhere(port.replica, search)])).flat();
    // After a split or a merge, counters may have left a shard before the search reached them.
    if ((await presentEpoch()) === epoch && results.length === shards) return results;
  }
}

/** Throws BOUND_EXCLUDES_VALUE if existing counters would break the new rules. */
async function refuseOutside(port: RulesPort, database: number, present: RuleList, next: RuleList): Promise<void> {
  const searches = await searchEveryShard(port, { type: "breaches", database, present, next });
  const count = searches.reduce((sum, search) => sum + search.count, 0);
  if (count === 0) return;
  // The counters may belong to a window that has ended.
  if (machinesOf(port.replica).some((machine) => machine.isTimeInDoubt)) throw timeInDoubt();
  const examples = firstBreaches(searches.flatMap((search) => search.examples));
  const names = examples.map(({ key, type, value, held: [down, up], expires, hasGrants }) => {
    const about = [type !== "string" ? type : typeof value === "object" ? "text" : String(value)];
    if (down !== 0) about.push(`${down} held`);
    if (up !== 0) about.push(`+${up} held`);
    if (expires) about.push("expires");
    if (hasGrants) about.push("has grants that expire");
    return `${decodeUtf8(key)} (${about.join(", ")})`;
  });
  const counters = count === 1 ? "1 counter breaks" : `${count} counters break`;
  throw new QuipuError(
    "BOUND_EXCLUDES_VALUE",
    `${counters} the rule: ${names.join(", ")}${count > names.length ? ", …" : ""}; change them first, or retry with FORCE (--force), which keeps their values and lets them move only toward the allowed range`,
  );
}

/**
 * Distributes the rules to all shards. Retries while a shard has no leader, or transactions keep it from adopting them.
 */
async function finish(port: RulesPort): Promise<void> {
  const sinceMs = port.clock.monotonicMs();
  for (;;) {
    const failure = await finishRules(port).then(
      () => undefined,
      (error: unknown) => String(error),
    );
    if (failure === undefined) return;
    const isInDoubt = machinesOf(port.replica).some((machine) => machine.isTimeInDoubt);
    if (port.clock.monotonicMs() - sinceMs >= (isInDoubt ? inDoubtMsMax : finishMsMax)) {
      throw new QuipuError(
        "INDOUBT",
        `the rules were changed, but not all shards have them yet (${failure}${isInDoubt ? "; the server does not trust its clock yet" : ""}); the nodes will keep trying: see Q.RULE SHOW`,
      );
    }
    await sleep(port.clock, pauseMs);
  }
}

// Completes a change of rules that the first shard has stored: gives every shard the rules, and every counter its
// window.

/** The parts of a node that changes of rules need. */
export interface RulesPort {
  readonly replica: RequestHandler;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
}

/**
 * Gives every shard the newest rules, and all counters their windows. `elsewhere` is a list that was found on another
 * node. Rejects if a shard does not answer.
 *
 * A version is settled only after all shards have it and have then been searched. So nothing is missed if several nodes
 * do this at the same time.
 */
export async function finishRules(port: RulesPort, elsewhere?: RuleList): Promise<void> {
  const { replica } = port;
  /** The newest version that all shards are known to have. */
  let adopted = 0;
  for (;;) {
    const machines = machinesOf(replica);
    const shards = summariesOf(replica).length;
    // This node cannot see the rules of shards that have no replica here.
    const newest = shards > machines.length ? newestOf([machines[0]?.rules.list, elsewhere]) : undefined;
    const list = missingRules(machines) ?? (newest !== undefined && newest.version > adopted ? newest : undefined);
    if (list === undefined) return;
    const { version } = list;
    if (shards > 1) await submitToAll(replica, { type: "adoptRules", database: null, list });
    adopted = version;
    if (!machinesOf(replica).some(({ rules }) => !rules.areWindowsSettled && rules.list.version === version)) continue;
    await searchEveryShard(port, { type: "windows" });
    await submitToAll(replica, { type: "settleWindows", database: null, version });
  }
}

/**
 * Returns the list of rules that some shard has not adopted or settled yet, if any. A shard accepts no new windows
 * until its last ones are settled, so the oldest version comes first. After a restore or a recovery, the first shard
 * may be the one that is behind.
 */
export function missingRules(machines: readonly CounterMachine[]): RuleList | undefined {
  const all = machines.map(({ rules }) => rules).sort((left, right) => left.list.version - right.list.version);
  const [oldest, newest] = [all[0]?.list, all.at(-1)?.list];
  const unsettled = all.find(({ areWindowsSettled }) => !areWindowsSettled)?.list;
  return unsettled ?? (oldest?.version === newest?.version ? undefined : newest);
}

/** Runs a search on one of this node's replicas. */
export function searchHere(port: RulesPort, machine: CounterMachine, search: ShardSearch): Promise<SearchResult> {
  const run = (operation: Operation): Promise<void> => submitToAll(port.replica, operation);
  return searchShard({ machine, clock: port.clock, run }, search);
}

async function submitToAll(replica: RequestHandler, operation: Operation): Promise<void> {
  const { outcome } = await submit(replica, operation);
  if (outcome.type === "error") throw new QuipuError(outcome.code, "a shard did not accept the rules");
}
