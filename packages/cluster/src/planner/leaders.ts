/**
 * Plans the leaders of shards that are not on all nodes: moves them off draining nodes, and balances them by load relative to node size.
 * Shards that are on all nodes are not planned here; their leaders are spread by leader-spread.ts.
 */
import {
  type Draft,
  type DraftNode,
  type DraftShard,
  isServing,
  isSettled,
  leaderWork,
  smallest,
  sum,
} from "./draft.ts";

/**
 * The tolerated deviation from the average leader load. It is larger than for replicas, because leading costs less than
 * a replica, and a change costs clients an election.
 */
const unevenMin = 0.2;
const gainMin = 0.1;
/**
 * At most one in this many shards changes its leader for balance in one plan, so that not all clients wait for an
 * election at once.
 */
const shareAtOnce = 8;

/**
 * Moves leaders off draining nodes, even if their replicas cannot leave yet, so that clients do not notice the shutdown.
 */
export function leaveDrainingNodes(draft: Draft): void {
  for (const shard of draft.shards) {
    const { leader, placement, hasStepOrIsBusy } = shard;
    if (hasStepOrIsBusy || placement === undefined) continue;
    if (leader === undefined || draft.availabilityOf(leader) !== "draining") continue;
    const target = smallest(leaderCandidates(draft, shard), (node) => [
      (node.leaderLoad + leaderWork(shard)) / node.size,
    ]);
    if (target !== undefined) handOver(draft, shard, target, `${draft.nameOf(leader)} is draining`);
  }
}

/** Plans up to `changesMax` changes that balance the leaders, and returns their number. A chain counts as one. */
export function balanceLeaders(draft: Draft, changesMax: number): number {
  const atOnce = Math.min(changesMax, Math.ceil(draft.shards.length / shareAtOnce));
  let changes = 0;
  while (changes < atOnce && evenOut(draft)) changes++;
  return changes;
}

function evenOut(draft: Draft): boolean {
  const members = draft.nodes.filter(({ availability }) => availability === "healthy");
  const average = sum(members, ({ leaderLoad }) => leaderLoad) / sum(members, ({ size }) => size);
  if (members.every((node) => Math.abs(share(node) - average) <= unevenMin * average)) return false;
  for (const source of members.toSorted((left, right) => share(right) - share(left))) {
    const most = share(source) - gainMin * average;
    const options = handOversOf(draft, source).map(({ shard, target }) => ({
      shard,
      target,
      busier: busierAfter(shard, source, target),
    }));
    const best = smallest(options, ({ busier }) => [busier]);
    if (best === undefined) continue;
    if (best.busier >= most) {
      if (share(source) > (1 + unevenMin) * average && passOn(draft, source, most)) return true;
      continue;
    }
    const percent = (node: DraftNode): string => `${Math.round((100 * share(node)) / average)}%`;
    const why = `${source.name} leads ${percent(source)} of the average load, ${best.target.name} ${percent(best.target)}`;
    handOver(draft, best.shard, best.target, why);
    return true;
  }
  return false;
}

interface HandOver {
  readonly shard: DraftShard;
  readonly target: DraftNode;
}

function handOversOf(draft: Draft, { node }: DraftNode): readonly HandOver[] {
  return draft.shards
    .filter((shard) => shard.leader === node && mayHandOver(draft, shard))
    .flatMap((shard) => leaderCandidates(draft, shard).map((target) => ({ shard, target })));
}

/**
 * With few shards, the nodes that lead little may have no replica of what `source` leads. Then it gives a shard to a
 * node that passes on one of its own, and so on. Plans the shortest such chain that leaves all its nodes below `most`.
 */
function passOn(draft: Draft, source: DraftNode, most: number): boolean {
  const chains = new Map<DraftNode, readonly HandOver[]>([[source, []]]);
  for (const [node, chain] of chains) {
    const last = chain.at(-1);
    const load = node.leaderLoad + (last === undefined ? 0 : leaderWork(last.shard));
    if (last !== undefined && load / node.size < most) {
      for (const { shard, target } of chain)
        handOver(draft, shard, target, `${source.name} leads much more than ${node.name}`);
      return true;
    }
    for (const next of handOversOf(draft, node)) {
      if (!chains.has(next.target) && (load - leaderWork(next.shard)) / node.size < most)
        chains.set(next.target, [...chain, next]);
    }
  }
  return false;
}

function busierAfter(shard: DraftShard, source: DraftNode, target: DraftNode): number {
  const work = leaderWork(shard);
  return Math.max((source.leaderLoad - work) / source.size, (target.leaderLoad + work) / target.size);
}

function share({ leaderLoad, size }: DraftNode): number {
  return leaderLoad / size;
}

function mayHandOver(draft: Draft, shard: DraftShard): boolean {
  if (shard.hasStepOrIsBusy || shard.placement === undefined) return false;
  return shard.ledAgoMs >= draft.settings.leaderCooldownMs && isSettled(draft, shard);
}

/** Returns the nodes that can take over as the shard's leader. */
function leaderCandidates(draft: Draft, shard: DraftShard): readonly DraftNode[] {
  return draft.nodes.filter(
    ({ node, availability }) =>
      availability === "healthy" && node !== shard.leader && shard.nodes.includes(node) && isServing(shard, node),
  );
}

function handOver(draft: Draft, shard: DraftShard, { node, name }: DraftNode, why: string): void {
  draft.lead(shard, node);
  draft.add(shard, { type: "lead", shard: shard.shard, node, reason: `${why}; ${name} becomes its leader` });
}
