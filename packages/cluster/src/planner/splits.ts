/**
 * Chooses the next shard to split. The aim is one shard for each node to lead, and a few more if the nodes cannot be
 * evenly busy otherwise. If half of a shard's commands are for one slot, that slot gets a shard of its own.
 *
 * The first shard gives away all its slots. Every node has a replica of it, so its keys are a cost on all nodes, and
 * a zone with several nodes has them several times.
 *
 * Shards are split only if the cluster has more nodes than a shard has replicas, or is about to need more. Otherwise
 * every node has all data anyway, and one log is faster.
 */
import { slotCount } from "@quipu/routing";
import {
  type Draft,
  type DraftNode,
  type DraftShard,
  idleWork,
  isSettled,
  replicaWork,
  smallest,
  sum,
} from "./draft.ts";
import { awaitsRelief, expectsNodes, isNearlyFull, pieceThatFits, slotsFrom, slotsIn } from "./memory.ts";
import { type SlotSpan, systemShard } from "./planner-input.ts";

/** A shard with a larger share is split: see {@link sharesOf}. */
const shareMax = 1.45;
/** If moves leave a node further than this from the average work, a shard is cut in two, so that smaller parts can move. */
const unevenMax = 0.17;
/** A slot with at least this share of its shard's commands is split off alone. */
const hotShareMin = 0.5;

/** Returns a function that gives the load of a shard, where 1 is what each node should lead. */
export function sharesOf({ nodes, shards }: Draft): (shard: DraftShard) => number {
  // In an idle cluster, the slots count. So a quiet night changes nothing.
  const loadOf = (shard: DraftShard): number =>
    replicaWork(shard) - idleWork + (idleWork * slotsIn(shard.slots)) / slotCount;
  // The figures of the first shard are too high for a while after it has given its slots away.
  const all = sum(
    shards.filter(({ shard, slots }) => shard !== systemShard || slots.length > 0),
    loadOf,
  );
  const staying = nodes.filter(({ isAlive, isDraining }) => isAlive && !isDraining).length;
  return (shard) => (staying * loadOf(shard)) / all;
}

/** Returns the number of shards above which they are merged, and from which none is split only to even out the nodes. */
export function enoughShards({ nodes }: Draft): number {
  return 1 + Math.ceil(1.5 * nodes.length);
}

export function maySplit(draft: Draft): boolean {
  const { nodes, replicas, shards, settings } = draft;
  const staying = nodes.filter(({ availability }) => availability !== "draining" && availability !== "lost");
  if (staying.length <= replicas && !expectsNodes(draft)) return false;
  if (shards.length >= settings.shardsPerNodeMax * nodes.length) return false;
  return nodes.every(({ availability }) => availability !== "away");
}

/** True if the shard is busy or large enough for two. `factor` multiplies its load. */
function isWorthIt({ settings }: Draft, { slots, commandsPerSecond, bytes }: DraftShard, factor: number = 1): boolean {
  return (
    slotsIn(slots) > 1 &&
    (factor * commandsPerSecond >= settings.splitCommandsMin || factor * bytes >= settings.splitBytesMin)
  );
}

/** Returns the shards that are too large or too busy, and that their nodes can split. */
export function shardsToSplit(draft: Draft): readonly DraftShard[] {
  return overloadedShards(draft).filter((shard) => {
    const { slots, lack } = pieceThatFits(draft, shard, shard.slots);
    return slots.length > 0 || lack === undefined;
  });
}

function overloadedShards(draft: Draft): readonly DraftShard[] {
  const { nodes, replicas, shards, settings } = draft;
  if (!maySplit(draft)) return [];
  if (expectsNodes(draft)) return shards.filter(({ shard, slots }) => shard === systemShard && slots.length > 0);
  const shareOf = sharesOf(draft);
  const sharesZones = draft.zoneConflicts(nodes.map(({ node }) => node)) > 0;
  const isTight = nodes.some(({ node }) => isNearlyFull(draft, node));
  return shards.filter((shard) =>
    shard.shard === systemShard
      ? ((sharesZones || isTight) && shard.slots.length > 0) ||
        isWorthIt(draft, shard, Math.max(1, (nodes.length - replicas) / replicas))
      : isWorthIt(draft, shard) && (shard.bytes > settings.shardBytesMax || shareOf(shard) > shareMax),
  );
}

/** True while the first shard leaves full nodes, or in pieces. Other moves and splits would take the memory that these need. */
export function isFirstShardLeaving(draft: Draft): boolean {
  const isTight = draft.nodes.some(({ node }) => isNearlyFull(draft, node));
  const first = shardsToSplit(draft).find(({ shard }) => shard === systemShard);
  if (first === undefined) return false;
  return isTight || slotsIn(pieceThatFits(draft, first, first.slots).slots) < slotsIn(first.slots);
}

export function isFree(draft: Draft, shard: DraftShard): boolean {
  // On full nodes, the first shard gives away its slots whatever its load is.
  const isUrgent = shard.shard === systemShard && shard.nodes.some((node) => isNearlyFull(draft, node));
  return !shard.hasStepOrIsBusy && (shard.isJustSplit !== true || isUrgent) && isSettled(draft, shard);
}

/** Plans at most one split, because the resulting load is known only afterwards. */
export function planSplit(draft: Draft): void {
  const isUrgent = isFirstShardLeaving(draft) || awaitsRelief(draft);
  const free = overloadedShards(draft).filter(
    (each) => isFree(draft, each) && (!isUrgent || each.shard === systemShard),
  );
  for (const shard of free.toSorted((left, right) => replicaWork(right) - replicaWork(left)))
    if (shard.shard === systemShard ? spareFirstShard(draft, shard) : splitOverloaded(draft, shard)) return;
}

function splitOverloaded(draft: Draft, shard: DraftShard): boolean {
  const share = sharesOf(draft)(shard);
  const figures = `${Math.round(shard.commandsPerSecond)} commands/s and ${Math.round(shard.bytes / 1024 ** 2)} MiB of keys`;
  const why = share > shareMax ? `enough for ${share.toFixed(1)} nodes to lead` : "too much to copy quickly";
  return split(draft, shard, Math.max(2, Math.round(share)), `it has ${figures}, ${why}`);
}

/** Plans a split that takes these slots, or as many as fit into the memory. Returns false if none do at present. */
export function splitOff(draft: Draft, shard: DraftShard, wanted: readonly SlotSpan[], why: string): boolean {
  if (draft.steps.some(({ type }) => type === "split")) return false;
  const { slots, lack } = pieceThatFits(draft, shard, wanted);
  const reason = lack === undefined ? why : `${why}, in pieces that fit in memory`;
  if (slots.length > 0) draft.add(shard, { type: "split", shard: shard.shard, slots, reason });
  else if (lack !== undefined) draft.remarks.push(`${lack}: give that node more memory`);
  return slots.length > 0;
}

/** Halves a shard of the busiest node, if the nodes are uneven and no move is left to make. */
export function planSplitForBalance(draft: Draft): void {
  const { nodes, shards, settings } = draft;
  if (!maySplit(draft) || shards.length >= enoughShards(draft) || !shards.every((shard) => isFree(draft, shard)))
    return;
  if (
    shards.some(
      ({ movedAgoMs, ledAgoMs }) => movedAgoMs < settings.moveCooldownMs || ledAgoMs < settings.leaderCooldownMs,
    )
  )
    return;
  const members = nodes.filter(({ availability }) => availability === "healthy");
  const relative = (of: "work" | "leaderLoad", node: DraftNode): number =>
    (node[of] * sum(members, ({ size }) => size)) / (node.size * sum(members, (each) => each[of]));
  const of = members.some((node) => Math.abs(relative("work", node) - 1) > unevenMax) ? "work" : "leaderLoad";
  const busiest = smallest(members, (node) => [-relative(of, node)]);
  if (busiest === undefined || (of === "leaderLoad" && relative(of, busiest) <= shareMax)) return;
  // The smaller parts could not move for even work anyway.
  if (members.some(({ node }) => isNearlyFull(draft, node)) || isFirstShardLeaving(draft)) return;
  const own = shards.filter((shard) =>
    of === "work" ? shard.nodes.includes(busiest.node) : shard.leader === busiest.node,
  );
  const shard = smallest(
    own.filter((each) => each.shard !== systemShard && isWorthIt(draft, each)),
    (each) => [-replicaWork(each)],
  );
  if (shard !== undefined)
    split(draft, shard, 2, `${busiest.name} has the highest load, and no whole shard can move elsewhere`);
}

/** Plans the first of the splits that cut a shard into equal `parts`. */
function split(draft: Draft, shard: DraftShard, parts: number, why: string): boolean {
  const hottest = hottestSlot(draft, shard);
  const leaving = Math.floor(parts / 2) / parts;
  const of = shard.commandsPerSecond >= draft.settings.splitCommandsMin ? "commands" : "keys";
  const slots = hottest === undefined ? upperPart(shard, of, leaving) : [{ first: hottest, last: hottest }];
  const how =
    hottest === undefined
      ? `${Math.round(100 * leaving)}% of it moves to the new shard`
      : `most commands are for slot ${hottest}, which moves to the new shard`;
  return splitOff(draft, shard, slots, `${why}; ${how}`);
}

function spareFirstShard(draft: Draft, first: DraftShard): boolean {
  const { nodes, replicas } = draft;
  const why = expectsNodes(draft)
    ? "memory is nearly full, and every new node would have to copy its keys"
    : `all ${nodes.length} nodes have its keys, and ${replicas} are enough`;
  return splitOff(draft, first, first.slots, `${why}; all its slots move to the new shard`);
}

/** Before one more node joins, splits off all slots of the first shard, if they are worth it and fit into the memory at once. */
export function emptyFirstShard(draft: Draft, first: DraftShard, why: string): void {
  const { nodes, shards, settings } = draft;
  if (shards.length >= settings.shardsPerNodeMax * (nodes.length + 1) || !isWorthIt(draft, first)) return;
  if (slotsIn(pieceThatFits(draft, first, first.slots).slots) === slotsIn(first.slots))
    splitOff(draft, first, first.slots, `${why}; all its slots move to the new shard`);
}

function hottestSlot({ settings }: Draft, { busiestSlots, commandsPerSecond }: DraftShard): number | undefined {
  const hottest = smallest(busiestSlots, (each) => [-each.commandsPerSecond]);
  if (hottest === undefined || hottest.commandsPerSecond < settings.splitCommandsMin) return undefined;
  return hottest.commandsPerSecond >= hotShareMin * commandsPerSecond ? hottest.slot : undefined;
}

/**
 * Returns the upper slots of a shard that have the share `part` of its keys (assumed to be spread evenly), or of its commands
 * (as far as their slots are known). At least one slot leaves and one stays. If the shard has only one slot, returns
 * that.
 */
export function upperPart(
  { slots, busiestSlots, commandsPerSecond }: Pick<DraftShard, "slots" | "busiestSlots" | "commandsPerSecond">,
  of: "keys" | "commands",
  part: number = 0.5,
): readonly SlotSpan[] {
  const busiest = new Map(of === "keys" ? [] : busiestSlots.map((each) => [each.slot, each.commandsPerSecond]));
  const count = slotsIn(slots);
  const others = Math.max(1, commandsPerSecond - sum([...busiest.values()], (each) => each));
  const weightOf = (slot: number): number => busiest.get(slot) ?? others / Math.max(1, count - busiest.size);
  const numbers = numbersOf(slots);
  const kept = sum(numbers, weightOf) * (1 - part);
  let staying = 1;
  for (let weight = weightOf(numbers[0] as number); staying < count - 1; staying++) {
    const next = weightOf(numbers[staying] as number);
    // If the cut falls within a slot, cut at the nearer side of it.
    if (weight + next / 2 > kept) break;
    weight += next;
  }
  return slotsFrom(slots, numbers[Math.min(staying, count - 1)] as number);
}

function numbersOf(slots: readonly SlotSpan[]): readonly number[] {
  return slots.flatMap(({ first, last }) => Array.from({ length: last - first + 1 }, (_, at) => first + at));
}
