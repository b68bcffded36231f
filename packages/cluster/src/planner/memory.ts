/**
 * Estimates the memory of nodes and slots, and sizes splits to fit (docs/design/sharding.md#memory). Each replica of a
 * shard copies the keys that a split takes, and cannot refuse to. So on a full node, a shard is split in pieces, each
 * when earlier ones have freed the room for it.
 */
import { SlotSet } from "@quipu/routing";
import { awaitedNodes, type Draft, type DraftNode, type DraftShard, isServing, sum } from "./draft.ts";
import type { SlotSpan } from "./planner-input.ts";

/** A smaller piece of a shard is not worth a split. A full node has room for more, unless one slot has much of its data. */
const pieceShareMin = 1 / 64;
/** A piece is small below this share of a node's memory for shards. */
const smallPieceShare = 1 / 10;
/** A piece waits until this share of the room for it is freed. */
const worthwhileShare = 3 / 4;
/** A node with this many times the room of the fullest one can keep every piece. */
const largeRoomFactor = 8;

/** Returns the share of its memory for shards that the node will use, with `moreBytes` besides. */
export function fullnessOf({ bytes, bytesMax = Infinity }: DraftNode, moreBytes: number = 0): number {
  return (bytes + moreBytes) / Math.max(1, bytesMax);
}

/** True if the node should give shards away. */
export function isNearlyFull(draft: Draft, number: number): boolean {
  const node = draft.find(number);
  return node !== undefined && fullnessOf(node) > draft.settings.memoryShareMax;
}

/**
 * True if every node has all data, and new keys are about to be refused. Such a cluster prepares for more nodes, so that each
 * of them copies only its share of the data.
 */
export function expectsNodes({ nodes, hasJustEnoughNodes, settings }: Draft): boolean {
  if (!hasJustEnoughNodes || nodes.some(({ availability }) => availability !== "healthy")) return false;
  // The fullest node decides when keys are refused, unless the others have room to go on without it.
  const nearlyFull = nodes.filter(
    (node) => fullnessOf(node) > settings.memoryShareMax && node.bytes >= settings.growthBytesMin,
  );
  return 2 * nearlyFull.length > nodes.length && nearlyFull.some((node) => fullnessOf(node) > settings.growthShare);
}

/**
 * True while a node is nearly full, and a move or a new node is about to change that. Work that only balances the load
 * would delay that.
 */
export function awaitsRelief({ nodes, settings }: Draft): boolean {
  const hasNew = nodes.some(({ availability }) => availability === "new");
  return nodes.some(
    (node) =>
      node.isAlive &&
      (hasNew || node.leavingBytes > 0) &&
      fullnessOf(node, node.leavingBytes) > settings.memoryShareMax,
  );
}

/** Estimates the memory that these slots of a shard take. */
export function bytesIn(shard: DraftShard, slots: readonly SlotSpan[]): number {
  const { bytes, sampledSlots = [] } = shard;
  if (sampledSlots.length === 0) return (bytes * slotsIn(slots)) / Math.max(1, slotsIn(shard.slots));
  const inside = sampledSlots.filter((slot) => slots.some(({ first, last }) => first <= slot && slot <= last));
  return (bytes * inside.length) / sampledSlots.length;
}

/** Returns as many of the highest of `slots` as take at most `bytesMax`. */
export function upperBytes(shard: DraftShard, slots: readonly SlotSpan[], bytesMax: number): readonly SlotSpan[] {
  let [low, high] = [0, (slots.at(-1)?.last ?? 0) + 1];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (bytesIn(shard, slotsFrom(slots, middle)) <= bytesMax) high = middle;
    else low = middle + 1;
  }
  return slotsFrom(slots, low);
}

/** Leaves out the slots that take more than `bytesMax` each, so that they do not hold back the others. */
function withoutLargeSlots(shard: DraftShard, slots: readonly SlotSpan[], bytesMax: number): readonly SlotSpan[] {
  const large = [...new Set(shard.sampledSlots)].filter(
    (slot) => bytesIn(shard, [{ first: slot, last: slot }]) > bytesMax,
  );
  return SlotSet.of(slots.map(({ first, last }) => [first, last]))
    .without(SlotSet.of(large.map((slot) => [slot, slot])))
    .ranges.map(([first, last]) => ({ first, last }));
}

export function slotsFrom(slots: readonly SlotSpan[], from: number): readonly SlotSpan[] {
  return slots.flatMap(({ first, last }) => (last < from ? [] : [{ first: Math.max(first, from), last }]));
}

export function slotsIn(slots: readonly SlotSpan[]): number {
  return sum(slots, ({ first, last }) => last - first + 1);
}

function isArriving(shard: DraftShard, { node }: DraftNode): boolean {
  return shard.nodes.includes(node) && !isServing(shard, node);
}

/** The slots that a split can take now: all that were wanted, a piece of them, or none. */
export interface Piece {
  readonly slots: readonly SlotSpan[];
  /** Names the node that has no room for more, unless waiting may help. */
  readonly lack?: string;
}

/** Returns the part of `wanted` that all awaited nodes of the shard have the memory to copy. */
export function pieceThatFits(draft: Draft, shard: DraftShard, wanted: readonly SlotSpan[]): Piece {
  const nodes = awaitedNodes(draft, shard).flatMap((number) => draft.find(number) ?? []);
  const othersOn = ({ node }: DraftNode): readonly DraftShard[] =>
    draft.shards.filter(
      (other) => other !== shard && (other.nodes.includes(node) || other.replicas.some((each) => each.node === node)),
    );
  // A replica that is on its way takes more memory, and so may a busy shard, for a split or a merge.
  const rooms = nodes.map((node) => {
    const growing = othersOn(node).filter((other) => other.isBusy || isArriving(other, node));
    return (node.splitBytesMax ?? Infinity) - sum(growing, ({ bytes }) => bytes);
  });
  const room = Math.min(...rooms);
  const free = Math.min(...nodes.map(({ unfreedBytes = 0 }, at) => (rooms[at] as number) - unfreedBytes));
  if (bytesIn(shard, wanted) <= free) return { slots: wanted };
  const fitting = (bytesMax: number): readonly SlotSpan[] => {
    const slots = upperBytes(shard, withoutLargeSlots(shard, wanted, bytesMax), bytesMax);
    return bytesIn(shard, slots) >= pieceShareMin * shard.bytes ? slots : [];
  };
  // A piece leaves only some of the nodes, unless enough of them are far larger. A second one at the same time makes room on the others.
  const hasLargeNodes = rooms.filter((each) => each >= largeRoomFactor * room).length >= draft.replicas;
  const pieceBytes = nodes.length > draft.replicas && !hasLargeNodes && fitting(room / 2).length > 0 ? room / 2 : room;
  if (free < Math.min(room, worthwhileShare * pieceBytes)) return { slots: [] };
  // Rather than take a small piece, wait for the room that a move makes.
  const isSmall = nodes.every(({ bytesMax = Infinity }) => room < smallPieceShare * bytesMax);
  const isChanging = (node: DraftNode): boolean =>
    othersOn(node).some(
      (other) => other.hasStepOrIsBusy || isArriving(other, node) || !other.nodes.includes(node.node),
    );
  if (isSmall && nodes.some(isChanging)) return { slots: [] };
  const slots = fitting(Math.min(free, pieceBytes));
  if (slots.length === 0 && free < room) return { slots };
  const why = `${nodes[rooms.indexOf(room)]?.name} does not have enough memory for a copy of the keys that would move`;
  const lack = `shard ${shard.shard} cannot be split because ${why}`;
  return { slots, lack };
}
