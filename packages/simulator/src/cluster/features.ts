/**
 * Draws the features of a simulated cluster, and lists the effects that each must have. For a series of runs, it counts
 * in how many each effect was possible and in how many it happened.
 */
import type { Random } from "@quipu/core";
import type { Effect, Effects } from "../effects.ts";
import type { ClusterSwarm, Features, WorkloadName } from "./swarm.ts";

/** All workloads except "budgets", "books", "passes", "leases", "sets", "users", "pipelines", "scans" and "sdk", which are drawn later (draw-settings.ts). */
export const workloadNames: readonly WorkloadName[] = [
  "bank",
  "sale",
  "registers",
  "tallies",
  "locks",
  "scripts",
  "hashes",
  "quotas",
  "renames",
  "repeats",
];

/** Draws the features that `fixed` leaves open, so that they fit those that it sets. */
export function drawFeatures(
  random: Random,
  fixed: Partial<ClusterSwarm>,
): Omit<
  Features,
  | "archives"
  | "forwardingLimits"
  | "sickness"
  | "recovers"
  | "separatesHashes"
  | "tidyMs"
  | "keysPerTurn"
  | "badBlocks"
  | "standbyLoadMs"
  | "portsRefuse"
  | "merges"
  | "disturbsBootstrap"
  | "adminRequests"
  | "resolvesTransactions"
  | "shortages"
  | "minorityStaysFull"
  | "upgrades"
  | "rollbacks"
> {
  const percent = (chance: number): boolean => random.chance(chance, 100);
  const pick = (...values: readonly number[]): number => values[random.below(values.length)] as number;
  const isAlone = fixed.nodes === 1;
  // Fewer runs are in a datastore, so each of them has more features.
  const bonus = fixed.isInDatastore === true ? 20 : 0;
  const needsMix =
    (fixed.shards ?? 1) > 1 ||
    (fixed.splits ?? 0) + (fixed.merges ?? 0) + (fixed.placements ?? 0) > 0 ||
    [fixed.grows, fixed.plansShards, fixed.backsUp, fixed.archives, fixed.isFollowed].includes(true);
  const isMixed =
    fixed.workloads === undefined ? needsMix || percent(isAlone ? 35 : 70 + bonus) : fixed.workloads.length > 0;
  const mayMove = isMixed && !isAlone && fixed.shards !== 1 && fixed.losesBatches !== true;
  // Moves choose their own number of nodes.
  const grows = fixed.grows ?? (mayMove && (fixed.nodes ?? fixed.placements) === undefined && percent(10 + bonus / 4));
  const moves = grows || fixed.plansShards === true || (mayMove && fixed.nodes === undefined && percent(25 + bonus));
  const placements = fixed.placements ?? (moves ? pick(300, 1_000, 3_000) : 0);
  const backsUp = fixed.backsUp ?? (isMixed && percent(30));
  const isFollowed = fixed.isFollowed ?? (isMixed && percent(25));
  const drawn = workloadNames.filter((name) => percent(45) || (name === "bank" && (backsUp || isFollowed)));
  // Repetitions need requests of another workload.
  const workloads: readonly WorkloadName[] = drawn.some((name) => name !== "repeats") ? drawn : workloadNames;
  return {
    ...{ grows, placements, backsUp, isFollowed },
    workloads: fixed.workloads ?? (isMixed ? workloads : []),
    splits: fixed.splits ?? (isMixed && percent(50 + bonus) ? pick(3_000, 6_000) : 0),
    losesBatches: fixed.losesBatches ?? false,
    changesRules: fixed.changesRules ?? (!isMixed && percent(40)),
    usesHashes: fixed.usesHashes ?? (!isMixed && percent(40)),
  };
}

const runs = (name: WorkloadName) => (swarm: ClusterSwarm) => swarm.workloads.includes(name);
const hasShards = ({ shards, splits }: ClusterSwarm): boolean => shards > 1 || splits > 0;
const keepsDatastore = ({ isInDatastore, losesBatches }: ClusterSwarm): boolean => isInDatastore && !losesBatches;
const hasShortages = ({ shortages }: ClusterSwarm): boolean => shortages > 0;
const hasFullNode = (swarm: ClusterSwarm): boolean => swarm.minorityStaysFull && !swarm.losesBatches;
/** True if operators send requests, and the cluster serves long enough during the faults to get several. */
const hasRequests = ({
  adminRequests,
  disturbsBootstrap,
  losesBatches,
  chaosEveryUs,
  thinkUs,
}: ClusterSwarm): boolean =>
  adminRequests > 0 && !disturbsBootstrap && !losesBatches && chaosEveryUs <= 100_000 && thinkUs >= 20_000;

/** For each effect, the settings under which it can happen. */
export const isPossible: Readonly<Record<Effect, (swarm: ClusterSwarm) => boolean>> = {
  "cluster bootstrapped": ({ nodes, isInDatastore }) => nodes > 1 && !isInDatastore,
  "node joined": ({ nodes, initialMembers, isInDatastore }) => nodes > initialMembers && !isInDatastore,
  // Faults at bad moments and competing switches interrupt most requests to switch.
  "operator switched the engine": (swarm) => hasRequests(swarm) && swarm.opportunism === 0 && swarm.switches <= 500,
  "operator chose the leader": (swarm) => hasRequests(swarm) && swarm.nodes > 1,
  "node rolled back": ({ upgrades, rollbacks }) => upgrades && rollbacks > 0,
  "upgrade finished": (swarm) => swarm.upgrades && !swarm.minorityStaysDead && !swarm.losesBatches,
  "shard split": ({ splits }) => splits > 0,
  "merge announced": hasMerges,
  "shards merged": hasMerges,
  "shard moved": ({ placements }) => placements > 0,
  "work on a shard cancelled": ({ placements }) => placements > 0,
  "drain cancelled": ({ grows, isInDatastore }) => grows && !isInDatastore,
  "planner changed a placement": ({ plans }) => plans,
  "planner split a shard": ({ plansShards }) => plansShards,
  "planner merged shards": ({ plansShards, grows }) => plansShards && grows,
  "node left the cluster": ({ grows }) => grows,
  "machine replaced": (swarm) => swarm.wipes > 0 && swarm.nodes >= 3 && !swarm.isInDatastore && isCalm(swarm),
  // At lower rates, most runs end before a switch is requested.
  "log switched": ({ switches }) => switches >= 500,
  "sync blocked": ({ isInDatastore }) => !isInDatastore,
  "traffic met a resting node": () => true,
  "state files compacted": ({ checkpointIntervalMs }) => checkpointIntervalMs <= 1_000,
  "retained files compacted": (swarm) => runs("repeats")(swarm) && swarm.checkpointIntervalMs <= 1_000,
  "retry found on disk": runs("repeats"),
  "ended hold found on disk": (swarm) => runs("budgets")(swarm) && swarm.checkpointIntervalMs <= 1_000,
  "damaged file repaired": (swarm) => hasBadBlocks(swarm) && !swarm.isInDatastore,
  "backup restored": ({ backsUp }) => backsUp,
  "export imported": ({ backsUp }) => backsUp,
  "missing counter began at a floor": (swarm) => runs("quotas")(swarm) && (swarm.archives || swarm.backsUp),
  "dump adopted": (swarm) => swarm.backsUp && keepsDatastore(swarm),
  "archive complete": ({ archives }) => archives,
  "whole archive restored": ({ archives }) => archives,
  "earlier moment restored": (swarm) => swarm.archives && runs("bank")(swarm),
  "spooled log read": ({ isFollowed, standbyLoadMs }) => isFollowed && standbyLoadMs > 0,
  "restored across a merge": (swarm) => swarm.archives && hasMerges(swarm),
  "history read across a merge": (swarm) => swarm.archives && hasMerges(swarm) && runs("bank")(swarm),
  "scanned across a merge": (swarm) => runs("scans")(swarm) && hasMerges(swarm),
  "keys listed in a MULTI": (swarm) => runs("scans")(swarm) && swarm.shards > 1,
  "database flushed in a MULTI": (swarm) => runs("scans")(swarm) && swarm.shards > 1,
  "standby followed a merge": (swarm) => swarm.isFollowed && hasMerges(swarm),
  "recovered across a merge": (swarm) => swarm.recovers && hasMerges(swarm),
  "standby took over": ({ isFollowed }) => isFollowed,
  "standby switched over": ({ isFollowed }) => isFollowed,
  "lost majority recovered": ({ recovers }) => recovers,
  "healed cluster recovered": ({ recovers }) => recovers,
  "recovery repeated after a power cut": ({ recovers }) => recovers,
  "published checkpoint loaded": keepsDatastore,
  "log trimmed in the datastore": keepsDatastore,
  // Backups, the archive and standbys are checked for a history without gaps.
  "damaged batch repaired": (swarm) =>
    keepsDatastore(swarm) &&
    swarm.outages > 0 &&
    swarm.nodes > 1 &&
    !swarm.backsUp &&
    !swarm.archives &&
    !swarm.isFollowed,
  "evicted node rejoined": (swarm) => keepsDatastore(swarm) && !swarm.minorityStaysDead && swarm.outages > 0,
  "all nodes lost": ({ losesAllNodes }) => losesAllNodes,
  "all nodes lost in a split": ({ losesAllNodes, splits }) => losesAllNodes && splits > 0,
  "all nodes lost in a merge": (swarm) => swarm.losesAllNodes && hasMerges(swarm),
  "all nodes lost in a transaction": (swarm) => swarm.losesAllNodes && swarm.shards > 1,
  "lost batches refused": ({ losesBatches }) => losesBatches,
  "rules changed": (swarm) => swarm.changesRules || runs("quotas")(swarm),
  "counter drained": (swarm) => swarm.changesRules || runs("passes")(swarm),
  "first-use window ended": (swarm) => swarm.changesRules || runs("passes")(swarm),
  "rule refused for a counter": runs("quotas"),
  "addition refused by a rule": runs("quotas"),
  "transaction over shards": hasShards,
  "operator resolved a transaction": (swarm) => swarm.resolvesTransactions && swarm.shards > 1,
  "transfer made": runs("bank"),
  "hold settled": runs("sale"),
  "hold in escrow": (swarm) => runs("sale")(swarm) && swarm.shards > 1,
  "holds shared a counter in escrow": (swarm) => runs("sale")(swarm) && swarm.shards > 1,
  "hold outlived its grant": runs("budgets"),
  "hold outlived its window": runs("budgets"),
  "closed window settled": runs("books"),
  "hold settled past a gone counter": runs("books"),
  "final window read": (swarm) => swarm.changesRules || runs("books")(swarm),
  "window dropped": runs("books"),
  "windows scanned": runs("books"),
  "zone renewed": runs("books"),
  "new period started": runs("books"),
  "customer erased": runs("books"),
  "customer erased in steps": runs("books"),
  "grant waited for its start": runs("books"),
  "grant revoked before it came": runs("books"),
  "held grant revoked": runs("books"),
  "grant charged back": runs("books"),
  "hold streamed over shards": (swarm) => runs("books")(swarm) && hasShards(swarm),
  "pass admitted": runs("passes"),
  "decision written by the leader": (swarm) => runs("passes")(swarm) && swarm.nodes > 1,
  "pass grown": runs("passes"),
  "pass canceled": runs("passes"),
  "lapsed pass reported": runs("passes"),
  "usage reported without an admission": runs("passes"),
  "refused by a plan": runs("passes"),
  "refused by a shared limit": runs("passes"),
  "limit shared over shards": (swarm) => runs("passes")(swarm) && hasShards(swarm),
  "credit paid beyond an allowance": runs("passes"),
  "debt booked": runs("passes"),
  "final period read": runs("passes"),
  "customer changed its plan": runs("passes"),
  "plans changed under passes": runs("passes"),
  "admitted from a lease": runs("leases"),
  "lease under a shared limit": runs("leases"),
  "lease charged": runs("leases"),
  "charge corrected": runs("leases"),
  "limit reached with leases": runs("leases"),
  "register written": runs("registers"),
  "plain read beside transactions": runs("registers"),
  "pipelined addition": runs("pipelines"),
  "reads pipelined over shards": (swarm) => runs("pipelines")(swarm) && hasShards(swarm),
  "scripts pipelined over shards": (swarm) => runs("pipelines")(swarm) && runs("scripts")(swarm) && hasShards(swarm),
  "tally raised": runs("tallies"),
  "fenced write": runs("locks"),
  "fenced write refused": runs("locks"),
  "read by the next holder": runs("locks"),
  "script called by its hash": runs("scripts"),
  "transaction refused by a bucket": runs("scripts"),
  "batch continued": runs("scripts"),
  "script run over shards": (swarm) => runs("scripts")(swarm) && runs("bank")(swarm) && hasShards(swarm),
  "message received": runs("channels"),
  "event read": runs("scripts"),
  "event read after a merge": (swarm) => runs("scripts")(swarm) && hasMerges(swarm),
  "event read from another node": (swarm) => runs("scripts")(swarm) && swarm.placements > 0,
  "hash changed": (swarm) => swarm.usesHashes || runs("hashes")(swarm),
  "hash changed over shards": (swarm) => runs("hashes")(swarm) && hasShards(swarm),
  "script on a hash over shards": (swarm) => runs("hashes")(swarm) && hasShards(swarm),
  "set changed": runs("sets"),
  "set changed over shards": (swarm) => runs("sets")(swarm) && hasShards(swarm),
  "script on a set over shards": (swarm) => runs("sets")(swarm) && hasShards(swarm),
  "set expired": runs("sets"),
  "paged set renamed over shards": (swarm) => runs("sets")(swarm) && swarm.shards > 1,
  "paged set met a split": (swarm) => runs("sets")(swarm) && swarm.splits > 0,
  "paged set met a merge": (swarm) => runs("sets")(swarm) && hasMerges(swarm),
  "set found in a restore": (swarm) => runs("sets")(swarm) && swarm.archives,
  "set found in a standby": (swarm) => runs("sets")(swarm) && swarm.isFollowed,
  "failed script undone": runs("hashes"),
  "refused transaction undone": runs("hashes"),
  "key renamed over shards": (swarm) => runs("renames")(swarm) && hasShards(swarm),
  "request repeated": runs("repeats"),
  "request repeated after a split": (swarm) => runs("repeats")(swarm) && swarm.splits > 0,
  "request repeated after a merge": (swarm) => runs("repeats")(swarm) && hasMerges(swarm),
  "idempotency key of two users": runs("users"),
  "user refused at its limit": runs("users"),
  "refused for lack of memory": hasShortages,
  "refused for lack of disk": hasShortages,
  "refused for a time in doubt": (swarm) => swarm.wallJumps >= 200 && runs("budgets")(swarm),
  "majority served beside a full node": (swarm) => hasFullNode(swarm) && !swarm.minorityStaysDead,
  "shortage met a transaction": (swarm) => hasShortages(swarm) && hasShards(swarm),
  "shortage met a hold": (swarm) => hasShortages(swarm) && runs("sale")(swarm),
  "shortage met a split": (swarm) => hasShortages(swarm) && swarm.splits > 0,
  "sick node stepped aside": ({ sickness, nodes }) => sickness !== "none" && nodes >= 3,
  "stalled shard reported": ({ sickness, isInDatastore }) => sickness === "hung disk" && !isInDatastore,
  "ended session refused": runs("users"),
  "SDK call acknowledged": runs("sdk"),
  "SDK hold settled": runs("sdk"),
  "SDK holds shared": (swarm) => runs("sdk")(swarm) && swarm.nodes > 1,
  "SDK call given up at its own time-out": runs("sdk"),
  "SDK transactions shared": (swarm) => runs("sdk")(swarm) && swarm.nodes > 1,
  "SDK transaction sent again alone": (swarm) => runs("sdk")(swarm) && swarm.nodes > 1,
  "SDK calls in order on two nodes": (swarm) => runs("sdk")(swarm) && swarm.nodes > 3 && swarm.shards > 1,
  "SDK call in doubt applied": runs("sdk"),
};

export interface EffectRow {
  readonly effect: Effect;
  /** The number of runs whose settings allow the effect. */
  possibleRuns: number;
  /** The number of possible runs in which the effect happened. */
  runs: number;
  total: number;
}

/** The effects of a series of runs. */
export class EffectSummary {
  readonly rows: readonly EffectRow[] = (Object.keys(isPossible) as Effect[]).map((effect) => {
    return { effect, possibleRuns: 0, runs: 0, total: 0 };
  });

  add({ swarm, effects }: { readonly swarm: ClusterSwarm; readonly effects: Effects }): void {
    for (const row of this.rows.filter(({ effect }) => isPossible[effect](swarm))) {
      const count = effects.get(row.effect);
      row.possibleRuns += 1;
      row.runs += Math.min(1, count);
      row.total += count;
    }
  }

  table(): string {
    const line = (name: string, ...columns: readonly (string | number)[]): string =>
      name.padEnd(32) + columns.map((each) => String(each).padStart(18)).join("");
    const lines = this.rows.map((row) => line(row.effect, row.possibleRuns, row.runs, row.total));
    return [line("effect", "possible in runs", "happened in runs", "times"), ...lines].join("\n");
  }
}

/** Only a node that the others can do without gets damage, and only after a checkpoint. Calmer runs get there. */
function hasBadBlocks({ badBlocks, nodes, checkpointIntervalMs, opportunism }: ClusterSwarm): boolean {
  return badBlocks > 0 && opportunism === 0 && nodes >= 3 && checkpointIntervalMs <= 1_000;
}

/** A disk is lost only while all nodes are full members, which they seldom are in other runs. */
function isCalm({ opportunism, memberChanges, disturbsBootstrap }: ClusterSwarm): boolean {
  return opportunism === 0 && memberChanges === 0 && !disturbsBootstrap;
}

function hasMerges({ merges, shards }: ClusterSwarm): boolean {
  return merges > 0 && shards > 1;
}
