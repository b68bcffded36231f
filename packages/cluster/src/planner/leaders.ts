/**
 * Who leads which shard: a node that stays, and every node about as much work for its size. Shards that all nodes have are not planned
 * here: their leaders are spread by a rule that each node follows by itself (leader-spread.ts).
 */
import { type Draft, type DraftNode, type DraftShard, isServing, isSettled } from "./draft.ts";
import { smallest, sum } from "./smallest.ts";
import { leaderWork } from "./work.ts";

/** Leading costs less than having a replica, and another leader costs clients an election: this may be less even. */
const unevenMin = 0.2;
const gainMin = 0.1;
/** Not all clients should wait for an election at the same time. */
const shareAtOnce = 8;

export function planLeaders(draft: Draft): void {
  for (const shard of draft.shards) if (!shard.isTaken && shard.placement !== undefined) leaveDraining(draft, shard);
  const atOnce = Math.ceil(draft.shards.length / shareAtOnce);
  for (let handed = 0; handed < atOnce && evenOut(draft); handed++);
}

/** Also of shards whose replica cannot leave yet: its clients should not notice when the node is switched off. */
function leaveDraining(draft: Draft, shard: DraftShard): void {
  if (shard.leader === undefined || draft.standingOf(shard.leader) !== "draining") return;
  const taker = smallest(heirsOf(draft, shard), (node) => [(node.leading + leaderWork(shard)) / node.size]);
  if (taker === undefined) return;
  handOver(draft, shard, taker, `${draft.nameOf(shard.leader)} is drained`);
}

function evenOut(draft: Draft): boolean {
  const members = draft.nodes.filter(({ standing }) => standing === "well");
  const average = sum(members, ({ leading }) => leading) / sum(members, ({ size }) => size);
  if (members.every((node) => Math.abs(share(node) - average) <= unevenMin * average)) return false;
  for (const giver of members.toSorted((left, right) => share(right) - share(left))) {
    const most = share(giver) - gainMin * average;
    const options = draft.shards.flatMap((shard) => {
      if (shard.leader !== giver.node || !mayHandOver(draft, shard)) return [];
      return heirsOf(draft, shard).map((taker) => ({ shard, taker, busier: busierAfter(shard, giver, taker) }));
    });
    const best = smallest(options, ({ busier }) => [busier]);
    if (best === undefined || best.busier >= most) continue;
    const percent = (node: DraftNode): string => `${Math.round((100 * share(node)) / average)} %`;
    const why = `${giver.name} leads ${percent(giver)} of the average load, ${best.taker.name} ${percent(best.taker)}`;
    handOver(draft, best.shard, best.taker, why);
    return true;
  }
  return false;
}

function busierAfter(shard: DraftShard, giver: DraftNode, taker: DraftNode): number {
  const work = leaderWork(shard);
  return Math.max((giver.leading - work) / giver.size, (taker.leading + work) / taker.size);
}

function share({ leading, size }: DraftNode): number {
  return leading / size;
}

function mayHandOver(draft: Draft, shard: DraftShard): boolean {
  if (shard.isTaken || shard.placement === undefined) return false;
  return shard.ledAgoMs >= draft.settings.leaderRestMs && isSettled(draft, shard);
}

/** Nodes that can lead the shard next. */
function heirsOf(draft: Draft, shard: DraftShard): readonly DraftNode[] {
  return draft.nodes.filter(
    ({ node, standing }) =>
      standing === "well" && node !== shard.leader && shard.nodes.includes(node) && isServing(shard, node),
  );
}

function handOver(draft: Draft, shard: DraftShard, { node, name }: DraftNode, why: string): void {
  draft.lead(shard, node);
  draft.add(shard, { type: "lead", shard: shard.shard, node, reason: `${why}; ${name} leads it next` });
}
