/**
 * Changes the rules of a cluster (docs/design/state-machine.md#rules). The first shard has the authoritative list: a
 * change replaces the version that it has read, or starts over. Then every shard adopts the new list, and the change is
 * acknowledged when all have it.
 */
import { QuipuError, sleep } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { decodeRules, firstBreaches, type Rule, type RuleList, RuleSet, rulesMax, systemDatabase } from "@quipu/state";
import { machinesOf, type RequestHandler, summariesOf } from "../requests/caller.ts";
import { readNow, submit } from "../requests/promise-caller.ts";
import { searchElsewhere, type SearchResult, type ShardSearch } from "../requests/shard-search.ts";
import { finishRules, type RulesPort, searchHere } from "./finish-rules.ts";

export interface RuleChange {
  readonly database: number;
  /** Returns the new rules of the database, or the same array if nothing changes. */
  readonly change: (rules: readonly Rule[]) => readonly Rule[];
  readonly force: boolean;
  /** If true, everything is checked, but nothing is changed. */
  readonly dryRun?: boolean;
}

/** The number of attempts at a change while others change the rules concurrently. */
const attemptsMax = 16;
/**
 * The time limit for all shards to adopt the rules. It is longer than a leader election, or a transaction that a shard
 * waits for.
 */
const finishMsMax = 15_000;
const pauseMs = 100;

const none = new Uint8Array(0);

/**
 * Changes the rules of a database, and resolves to false if there was nothing to change. Unless `force` is set, it
 * rejects with BOUND_EXCLUDES_VALUE if counters would break the new rules.
 */
export async function changeRules(
  port: RulesPort,
  { database, change, force, dryRun = false }: RuleChange,
): Promise<boolean> {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const present = await readRules(port.replica);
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
    refuseUnusable(next);
    if (!force) await refuseOutside(port, database, present, next);
    if (dryRun) return changed !== own;
    const { outcome } = await submit(port.replica, { type: "adoptRules", database: systemDatabase, list: next });
    if (outcome.type === "integer" && outcome.value === 0) continue;
    if (outcome.type === "error") throw new QuipuError(outcome.code, "the first shard did not take the rules; retry");
    await finish(port);
    return true;
  }
  throw new QuipuError("OVERLOADED", "others are changing the rules at the same time; retry");
}

/** Reads the rules of all databases, linearizably. */
export async function readRules(replica: RequestHandler): Promise<RuleList> {
  const { outcome } = await readNow(replica, { type: "listRules", database: systemDatabase, prefix: none });
  if (outcome.type !== "bytes") throw new QuipuError("OVERLOADED", "the rules cannot be read now; retry");
  return decodeRules(outcome.value);
}

function refuseUnusable(list: RuleList): void {
  if (list.rules.length > rulesMax) {
    throw new QuipuError("OVERLOADED", `there are ${rulesMax} rules, the maximum; combine some under a shorter prefix`);
  }
  const { problem } = new RuleSet(list);
  if (problem === undefined) return;
  const prefix = decodeUtf8(problem.prefix);
  throw new QuipuError("INVALID_ARGUMENT", `MIN would be greater than MAX for keys that begin with ${prefix}`);
}

/** Searches all shards: this node's replicas, after they have caught up, and those on other nodes. */
async function searchEveryShard(port: RulesPort, search: ShardSearch): Promise<readonly SearchResult[]> {
  // Every shard answers this read, even one that has just been split off.
  const countShards = async (): Promise<number> => {
    await readNow(port.replica, { type: "databaseSize", database: 0 });
    return summariesOf(port.replica).length;
  };
  for (;;) {
    const shards = await countShards();
    const here = machinesOf(port.replica).map((machine) => searchHere(port, machine, search));
    const results = [...(await Promise.all(here)), ...(await searchElsewhere(port.replica, search))];
    // After a split, counters may have left a shard before the search reached them.
    if ((await countShards()) === shards) return results;
  }
}

/** Throws BOUND_EXCLUDES_VALUE if existing counters would break the new rules. */
async function refuseOutside(port: RulesPort, database: number, present: RuleList, next: RuleList): Promise<void> {
  const searches = await searchEveryShard(port, { type: "breaches", database, present, next });
  const count = searches.reduce((sum, search) => sum + search.count, 0);
  if (count === 0) return;
  const examples = firstBreaches(searches.flatMap((search) => search.examples));
  const names = examples.map(({ key, value, held: [down, up], expires }) => {
    const about = [typeof value === "object" ? "text" : String(value)];
    if (down !== 0) about.push(`${down} held`);
    if (up !== 0) about.push(`+${up} held`);
    if (expires) about.push("expires");
    return `${decodeUtf8(key)} (${about.join(", ")})`;
  });
  const counters = count === 1 ? "1 counter breaks" : `${count} counters break`;
  throw new QuipuError(
    "BOUND_EXCLUDES_VALUE",
    `${counters} the rule: ${names.join(", ")}${count > names.length ? ", …" : ""}; change them first, or repeat with FORCE (--force): then they stay as they are, and may only move towards the allowed range`,
  );
}

/**
 * Distributes the rules to all shards. Retries while a shard has no leader, or transactions keep it from adopting them.
 */
async function finish(port: RulesPort): Promise<void> {
  const untilMs = port.clock.monotonicMs() + finishMsMax;
  for (;;) {
    const failure = await finishRules(port).then(
      () => undefined,
      (error: unknown) => String(error),
    );
    if (failure === undefined) return;
    if (port.clock.monotonicMs() >= untilMs) {
      throw new QuipuError(
        "INDOUBT",
        `the rules are changed, but not all shards have them yet (${failure}); the nodes go on trying: see Q.RULE SHOW`,
      );
    }
    await sleep(port.clock, pauseMs);
  }
}
