/**
 * Plans the placement of replicas. First each shard needs enough replicas on nodes that stay, then they should be in
 * different zones, and then the load should be even.
 *
 * A step only names the new nodes. The controllers keep the old replicas until the new ones have the data, so a shard
 * never has fewer than before.
 */
import {
  type Draft,
  type DraftNode,
  type DraftShard,
  isServing,
  isSettled,
  relativeLoad,
  replicaWork,
  smallest,
  sum,
} from "./draft.ts";
import { awaitsRelief, bytesIn, fullnessOf, isNearlyFull, upperBytes } from "./memory.ts";
import { systemShard } from "./planner-input.ts";
import { isFirstShardLeaving, isFree, maySplit, shardsToSplit, splitOff } from "./splits.ts";

/** The load counts as balanced if every node is within this share of the average. */
const unevenMin = 0.1;
/** A move must reduce the load of the busier of its two nodes by at least this share of the average. */
const gainMin = 0.05;
const farLess = 0.6;
/** A move for memory must make the fuller of its two nodes emptier by this share. The figures vary by about as much. */
const reliefMin = 0.04;

/** A new replica needs this multiple of its files on the disk. The rest is for its log and its compactions. */
const diskFactor = 1.5;

const remarkMs = 30_000;

/** Replaces replicas that are lost, missing or on a draining node, and removes surplus ones. */
export function repairReplicas(draft: Draft): void {
  const toSplit = shardsToSplit(draft);
  for (const shard of placed(draft)) {
    // A shard that all nodes have is split first. Its parts can then go to any of them without a copy.
    // On full nodes it waits only until all replicas serve, so that it can leave the fullest ones.
    const waits =
      shard.placement === undefined &&
      (shard.nodes.some((node) => isNearlyFull(draft, node))
        ? shard.isJustSplit === true && !isSettled(draft, shard)
        : isSettled(draft, shard) && (shard.isJustSplit === true || toSplit.includes(shard)));
    if (waits || isOnEveryNode(draft, shard)) continue;
    if (shard.placement === undefined) placeOnFew(draft, shard);
    else if (shard.nodes.length === 0)
      draft.remarks.push(
        `shard ${shard.shard} is not being served because no node has enough memory for it; add a node, or raise a node's memory limit`,
      );
    else if (hasMajority(draft, shard)) repair(draft, shard);
    else
      draft.remarks.push(
        `shard ${shard.shard}: nothing can be moved because at least half of its replicas are unavailable`,
      );
  }
}

/** Spreads each shard's replicas over zones, unless a node is down but expected back. */
export function spreadOverZones(draft: Draft): void {
  const away = draft.nodes.find(isAway);
  if (away !== undefined) {
    // A node that is only joining or restarting needs no remark.
    if (away.sinceMs >= remarkMs) draft.remarks.push(`rebalancing is paused while ${away.name} is unavailable`);
    return;
  }
  for (const shard of placed(draft))
    if (shard.placement !== undefined && isSettled(draft, shard)) addZone(draft, shard);
}

/** Plans up to `movesMax` moves that balance the load, unless a node is away. Returns their number. */
export function balanceReplicas(draft: Draft, movesMax: number): number {
  if (draft.nodes.some(isAway) || isFirstShardLeaving(draft) || awaitsRelief(draft)) return 0;
  const toSplit = shardsToSplit(draft);
  let moves = 0;
  // This terminates: each move uses up a shard, which gets no second step.
  while (moves < movesMax && evenOut(draft, toSplit)) moves++;
  return moves;
}

function isAway({ availability }: DraftNode): boolean {
  return availability === "away";
}

/**
 * Moves shards from nodes that are nearly full to emptier ones, because the fullest node decides when keys are refused.
 * If no whole shard helps, splits off a piece that does.
 */
export function relieveFullNodes(draft: Draft): void {
  // The pieces of the first shard need memory on every node, so meanwhile only a node with much room gets a replica.
  const isLeaving = isFirstShardLeaving(draft);
  const fullnessMax = isLeaving ? draft.settings.memoryShareMax : 1;
  const members = draft.nodes.filter(({ availability }) => availability === "healthy");
  for (const source of members.toSorted((left, right) => fullnessOf(right) - fullnessOf(left))) {
    // A node that is loading a replica does not know yet how much it can hold.
    if (!isNearlyFull(draft, source.node) || source.copies > 0) continue;
    const own = draft.shards.filter(({ nodes }) => nodes.includes(source.node));
    const moves = own
      .filter((shard) => mayMove(draft, shard))
      .flatMap((shard) => members.map((target) => ({ shard, target })))
      .filter(({ shard, target }) => !shard.nodes.includes(target.node) && keepsZones(draft, shard, source, target));
    const fitting = moves.filter(({ shard, target }) => canTake(draft, target, shard, fullnessMax));
    if (moveForRoom(draft, source, fitting) || isLeaving || !maySplit(draft)) continue;
    if (own.every((shard) => shard.shard === systemShard || isFree(draft, shard))) splitForRoom(draft, source, moves);
  }
}

function moveForRoom(draft: Draft, source: DraftNode, moves: readonly Move[]): boolean {
  const fuller = ({ shard, target }: Move): number =>
    Math.max(fullnessOf(source, -shard.bytes), fullnessOf(target, shard.bytes));
  const best = smallest(moves, (move) => [fuller(move), fullnessOf(move.target, move.shard.bytes)]);
  if (best === undefined || fuller(best) > fullnessOf(source) - reliefMin) return false;
  const { shard, target } = best;
  const why = `${source.name} is nearly full, and ${target.name} has room; the replica moves there`;
  draft.copy(shard, target);
  place(draft, shard, [...without(shard.nodes, source.node), target.node], why, true);
  return true;
}

function splitForRoom(draft: Draft, source: DraftNode, moves: readonly Move[]): void {
  const sourceBytes = source.bytesMax ?? Infinity;
  // With this much, both nodes are equally full.
  const evenBytes = ({ shard, target }: Move): number =>
    Math.min(
      shard.bytes / 2,
      (fullnessOf(source) - fullnessOf(target)) / (1 / sourceBytes + 1 / (target.bytesMax ?? Infinity)),
    );
  const best = smallest(
    moves.filter((move) =>
      canTake(draft, move.target, { bytes: evenBytes(move), diskBytes: move.shard.diskBytes / 2 }),
    ),
    (move) => [-evenBytes(move), -move.shard.bytes],
  );
  if (best === undefined) return;
  const { shard, target } = best;
  const slots = upperBytes(shard, shard.slots, evenBytes(best));
  if (bytesIn(shard, slots) >= 1.25 * reliefMin * sourceBytes)
    splitOff(draft, shard, slots, `${source.name} is nearly full, and ${target.name} has room for part of this shard`);
}

function keepsZones(draft: Draft, { nodes }: DraftShard, source: DraftNode, target: DraftNode): boolean {
  return draft.zoneConflicts([...without(nodes, source.node), target.node]) <= draft.zoneConflicts(nodes);
}

function placed({ shards }: Draft): readonly DraftShard[] {
  return shards.filter(({ shard, hasStepOrIsBusy }) => shard !== systemShard && !hasStepOrIsBusy);
}

/** True if the shard can stay on all nodes, because the cluster has no more nodes than a shard has replicas. */
function isOnEveryNode({ nodes, replicas }: Draft, { placement }: DraftShard): boolean {
  return placement === undefined && nodes.length <= replicas;
}

/**
 * True if the shard has a serving leader or a live majority. The leader suffices because, of two replicas, one may
 * never have got the data, and the other then leads alone.
 */
function hasMajority(draft: Draft, shard: DraftShard): boolean {
  const { nodes, reportedLeader: leader } = shard;
  if (leader !== undefined && isServing(shard, leader) && draft.find(leader)?.isAlive === true) return true;
  return nodes.filter((node) => draft.find(node)?.isAlive === true).length * 2 > nodes.length;
}

/**
 * Places a shard that is on all nodes on only some of them, once the cluster has more nodes than it needs. This copies
 * nothing, so any number of shards can do it at once.
 */
function placeOnFew(draft: Draft, shard: DraftShard): void {
  const stays = (node: number): boolean =>
    draft.find(node)?.isAlive === true && draft.availabilityOf(node) !== "draining";
  const able = shard.nodes.filter((node) => isServing(shard, node) && stays(node));
  if (able.length < draft.replicas) return;
  const why = `${draft.replicas} replicas are enough, and the cluster has ${draft.nodes.length} nodes`;
  place(draft, shard, onlyNeeded(draft, able), why);
}

/** Plans the repair of one replica of the shard. Further repairs follow in later plans. */
function repair(draft: Draft, shard: DraftShard): void {
  const { nodes } = shard;
  const nodesThatAre = (availability: DraftNode["availability"]): readonly number[] =>
    nodes.filter((node) => draft.availabilityOf(node) === availability);
  const away = nodesThatAre("away");
  const draining = nodesThatAre("draining");
  // If the only running replica is about to go, there is no time to wait for the others.
  const isStranded = draining.length === 1 && away.length === nodes.length - 1;
  const lost = nodesThatAre("lost")[0] ?? (isStranded ? away[0] : undefined);
  if (lost === undefined && !isSettled(draft, shard)) {
    // Wait: a replica is being copied, or a node is down and may come back.
    shard.hasStepOrIsBusy = true;
    return;
  }
  const isFull = (node: number): boolean => draft.find(node)?.isFull === true;
  const leaving = lost ?? draining[0] ?? nodes.find(isFull);
  const staying = leaving === undefined ? nodes : without(nodes, leaving);
  const why =
    leaving === undefined
      ? `it has ${nodes.length === 1 ? "1 replica" : `${nodes.length} replicas`} and should have ${draft.replicas}`
      : `${draft.nameOf(leaving)} is ${isFull(leaving) ? "full" : lost === undefined ? "draining" : "lost"}`;
  if (staying.length < draft.replicas) addReplica(draft, shard, staying, why);
  else if (nodes.length > draft.replicas) place(draft, shard, onlyNeeded(draft, staying), why);
}

function onlyNeeded(draft: Draft, nodes: readonly number[]): readonly number[] {
  let needed = nodes;
  while (needed.length > draft.replicas) needed = without(needed, bestToDrop(draft, needed));
  return needed;
}

function addReplica(draft: Draft, shard: DraftShard, staying: readonly number[], why: string): void {
  const target = bestTarget(draft, shard, staying);
  if (target === undefined) {
    // A node that has left the cluster never comes back, so drop it from the placement even without a replacement.
    const hasLeft = shard.nodes.some((node) => !staying.includes(node) && draft.find(node) === undefined);
    return hasLeft && staying.length > 0 ? place(draft, shard, staying, why) : remarkNoTarget(draft, shard, why);
  }
  draft.copy(shard, target);
  place(draft, shard, [...staying, target.node], `${why}; ${target.name} gets a replica`);
}

/** Remarks that no node can take a replica, unless waiting will solve that. */
function remarkNoTarget(draft: Draft, { shard, nodes }: DraftShard, text: string): void {
  const others = draft.nodes.filter(({ node, availability }) => !nodes.includes(node) && mayGetWork(availability));
  if (others.some((node) => node.copies >= draft.settings.copiesPerNodeMax)) return;
  const drained = draft.nodes.find(({ node, isDraining }) => isDraining && !nodes.includes(node));
  const ofNone =
    drained === undefined
      ? "all running nodes already have one; add a node"
      : `add a node, or run quipu cluster drain ${drained.name} --cancel`;
  const why = others.length === 0 ? ofNone : "the others are full; add a node";
  draft.remarks.push(`shard ${shard}: ${text}, but no node can take another replica: ${why}`);
}

function mayGetWork(availability: DraftNode["availability"]): boolean {
  return availability === "healthy" || availability === "new";
}

/** Returns the best node for a new replica: preferably in another zone than the others, with room to spare, and then the least loaded. */
function bestTarget(draft: Draft, shard: DraftShard, others: readonly number[]): DraftNode | undefined {
  const able = draft.nodes.filter((node) => !others.includes(node.node) && canTake(draft, node, shard));
  return smallest(able, (node) => [
    draft.zoneConflicts([...others, node.node]),
    Math.max(draft.settings.memoryShareMax, fullnessOf(node, shard.bytes)),
    loadWith(node, shard),
  ]);
}

type Size = Pick<DraftShard, "bytes" | "diskBytes">;

function canTake(draft: Draft, node: DraftNode, size: Size, fullnessMax: number = 1): boolean {
  const isReady = node.availability === "healthy" && node.copies < draft.settings.copiesPerNodeMax;
  return isReady && hasRoomFor(node, size, fullnessMax);
}

/** True if the node has memory and disk for one more copy of a shard. */
export function hasRoomFor(node: DraftNode, { bytes, diskBytes }: Size, fullnessMax: number): boolean {
  const hasMemory = fullnessOf(node, bytes) <= fullnessMax && fullnessOf(node, node.leavingBytes + bytes) <= 1;
  return hasMemory && diskFactor * (node.copiedBytes + diskBytes) < node.diskRoomBytes;
}

/**
 * Returns the node whose replica is best dropped: a lost one, or else the one whose removal leaves the best spread over
 * zones, then the fullest if any is nearly full, and then the most loaded.
 */
function bestToDrop(draft: Draft, nodes: readonly number[]): number {
  const rank = (number: number): readonly number[] => {
    const node = draft.find(number);
    if (node === undefined || node.availability === "lost") return [-1];
    const fullness = isNearlyFull(draft, number) ? fullnessOf(node) : 0;
    return [draft.zoneConflicts(without(nodes, number)), -fullness, -relativeLoad(node)];
  };
  return smallest(nodes, rank) as number;
}

function addZone(draft: Draft, shard: DraftShard): void {
  const present = draft.zoneConflicts(shard.nodes);
  const target = present === 0 ? undefined : bestTarget(draft, shard, shard.nodes);
  if (target === undefined) return;
  const next = onlyNeeded(draft, [...shard.nodes, target.node]);
  if (draft.zoneConflicts(next) >= present) return;
  draft.copy(shard, target);
  place(draft, shard, next, `${target.name} gets a replica: it is in zone ${target.zone}, which has none yet`);
}

/** Plans one move from a busy node to a less busy one. Returns false if no move is worthwhile. */
function evenOut(draft: Draft, toSplit: readonly DraftShard[]): boolean {
  const members = draft.nodes.filter(({ availability }) => availability === "healthy");
  const average = sum(members, ({ work }) => work) / sum(members, ({ size }) => size);
  const isEven = members.every((node) => Math.abs(relativeLoad(node) - average) <= unevenMin * average);
  if (isEven) return false;
  const busiestFirst = members.toSorted((left, right) => relativeLoad(right) - relativeLoad(left));
  const targets = busiestFirst.toReversed().filter(({ cpuShare }) => cpuShare < draft.settings.cpuShareMax);
  for (const source of busiestFirst) {
    const busierAfter = ({ shard, target }: Move): number =>
      Math.max((source.work - replicaWork(shard)) / source.size, loadWith(target, shard));
    const worthwhile = movesFrom(draft, source, targets).filter(
      (move) =>
        busierAfter(move) < relativeLoad(source) - gainMin * average &&
        // Its parts will fit. If it moved whole, some of them would be copied again.
        !(toSplit.includes(move.shard) && loadWith(move.target, move.shard) > (1 + unevenMin) * average),
    );
    // A leader's replica moves last, because that costs clients an election or two.
    const best = smallest(worthwhile, (move) => [Number(move.shard.leader === source.node), busierAfter(move)]);
    if (best === undefined) continue;
    const { shard, target } = best;
    const percent = (node: DraftNode): string => `${Math.round((100 * relativeLoad(node)) / average)}%`;
    const why = `${source.name} has ${percent(source)} of the average load, ${target.name} ${percent(target)}`;
    draft.copy(shard, target);
    place(draft, shard, [...without(shard.nodes, source.node), target.node], `${why}; the replica moves there`, true);
    return true;
  }
  return false;
}

interface Move {
  readonly shard: DraftShard;
  readonly target: DraftNode;
}

/** Returns the possible move of each replica on `source`, to the first of `targets` that may take it. */
function movesFrom(draft: Draft, source: DraftNode, targets: readonly DraftNode[]): readonly Move[] {
  const { moveCooldownMs, memoryShareMax } = draft.settings;
  return draft.shards.flatMap((shard) => {
    if (!shard.nodes.includes(source.node) || !mayMove(draft, shard)) return [];
    const target = targets.find(
      (node) =>
        !shard.nodes.includes(node.node) &&
        // The pause after a move does not apply to a node that has come up since, because nodes often join one after
        // another. Nor does it to one with far less work, which no noise explains.
        (shard.movedAgoMs >= Math.min(moveCooldownMs, node.sinceMs + 1) ||
          relativeLoad(node) < farLess * relativeLoad(source)) &&
        keepsZones(draft, shard, source, node) &&
        canTake(draft, node, shard, memoryShareMax),
    );
    return target === undefined ? [] : { shard, target };
  });
}

function loadWith(node: DraftNode, shard: DraftShard): number {
  return (node.work + replicaWork(shard)) / node.size;
}

function mayMove(draft: Draft, shard: DraftShard): boolean {
  if (shard.shard === systemShard || shard.hasStepOrIsBusy || shard.placement === undefined) return false;
  return isSettled(draft, shard);
}

export function place(
  draft: Draft,
  shard: DraftShard,
  nodes: readonly number[],
  reason: string,
  isForBalance: boolean = false,
): void {
  draft.place(shard, nodes);
  draft.add(shard, { type: "place", shard: shard.shard, nodes, expectedNodes: shard.placement, isForBalance, reason });
}

function without(nodes: readonly number[], node: number): readonly number[] {
  return nodes.filter((each) => each !== node);
}
