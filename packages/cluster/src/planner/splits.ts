/**
 * Chooses the next shard to split: one that takes too long to copy, or that is too large a share of a node's load to be
 * balanced. If half of its commands are for one slot, that slot, with the hottest counter, gets a shard of its own.
 *
 * In a large cluster, the first shard gives away all slots but one. Every node has a replica of it, so its keys are a
 * cost on all nodes.
 *
 * Shards are split only if the cluster has more nodes than a shard has replicas. Otherwise every node has all data
 * anyway, and one log is faster.
 */
import { type Draft, type DraftShard, isSettled, replicaWork, smallest, sum } from "./draft.ts";
import { type SlotSpan, systemShard } from "./planner-input.ts";

/**
 * A shard with more than this share of a node's average load may be split. Nodes can then be balanced to about this
 * share.
 */
const shareMax = 0.2;
/** A slot with at least this share of its shard's commands is split off alone. */
const hotShareMin = 0.5;

interface Cause {
  readonly text: string;
  /** The quantity that the split should divide evenly. */
  readonly of: "keys" | "commands";
}

/** Plans at most one split, because the resulting load is known only afterwards. */
export function planSplit(draft: Draft): void {
  const { nodes, replicas, shards, settings } = draft;
  if (nodes.length <= replicas || shards.length >= settings.shardsPerNodeMax * nodes.length) return;
  if (nodes.some(({ availability }) => availability === "away")) return;
  const average = sum(nodes, ({ work }) => work) / sum(nodes, ({ size }) => size);
  const isFree = (shard: DraftShard): boolean =>
    !shard.hasStepOrIsBusy && shard.isJustSplit !== true && isSettled(draft, shard);
  const able = shards.filter((shard) => isFree(shard) && slotsIn(shard.slots) > 1);
  const tooLarge = able.filter((shard) => causeOf(draft, shard, average) !== undefined);
  const shard = smallest(tooLarge, (each) => [-replicaWork(each)]);
  const cause = shard === undefined ? undefined : causeOf(draft, shard, average);
  if (shard === undefined || cause === undefined) return spareFirstShard(draft, able);
  const hottest = hottestSlot(draft, shard);
  const slots = hottest === undefined ? upperHalf(shard, cause.of) : [{ first: hottest, last: hottest }];
  const how = hottest === undefined ? "half of them leave it" : `most of them are for slot ${hottest}, which leaves it`;
  draft.add(shard, { type: "split", shard: shard.shard, slots, reason: `${cause.text}; ${how}` });
}

/**
 * Splits all slots but one off the first shard, if most nodes would not need its keys and the wasted effort justifies a
 * new shard.
 */
function spareFirstShard(draft: Draft, able: readonly DraftShard[]): void {
  const { nodes, replicas, settings } = draft;
  const first = able.find(({ shard }) => shard === systemShard);
  const needless = (nodes.length - replicas) / replicas;
  if (first === undefined || needless <= 1) return;
  const isBusy = needless * first.commandsPerSecond >= settings.splitCommandsMin;
  if (!isBusy && needless * first.bytes < settings.splitBytesMin) return;
  const numbers = numbersOf(first.slots);
  const staying = numbers.find((slot) => first.busiestSlots.every((busy) => busy.slot !== slot)) ?? numbers[0] ?? 0;
  const slots = first.slots
    .flatMap((span) => [
      { first: span.first, last: Math.min(span.last, staying - 1) },
      { first: Math.max(span.first, staying + 1), last: span.last },
    ])
    .filter((span) => span.first <= span.last);
  const reason = `all ${nodes.length} nodes have its keys, and ${replicas} are enough; all its slots but one leave it`;
  draft.add(first, { type: "split", shard: first.shard, slots, reason });
}

function causeOf({ settings }: Draft, shard: DraftShard, average: number): Cause | undefined {
  const { bytes, commandsPerSecond } = shard;
  const size = `${Math.round(bytes / 1024 ** 2)} MiB`;
  if (bytes > settings.shardBytesMax) return { of: "keys", text: `it has keys of ${size}, too much to copy quickly` };
  if (replicaWork(shard) <= shareMax * average) return undefined;
  const share = `${Math.round((100 * replicaWork(shard)) / average)} % of what a node does on average`;
  if (commandsPerSecond >= settings.splitCommandsMin) {
    return { of: "commands", text: `it is ${share}, and gets ${Math.round(commandsPerSecond)} commands/s` };
  }
  return bytes < settings.splitBytesMin ? undefined : { of: "keys", text: `it is ${share}, and has keys of ${size}` };
}

function hottestSlot({ settings }: Draft, { busiestSlots, commandsPerSecond }: DraftShard): number | undefined {
  const hottest = smallest(busiestSlots, (each) => [-each.commandsPerSecond]);
  if (hottest === undefined || hottest.commandsPerSecond < settings.splitCommandsMin) return undefined;
  return hottest.commandsPerSecond >= hotShareMin * commandsPerSecond ? hottest.slot : undefined;
}

/**
 * Returns the upper slots of a shard that have half of its keys (assumed to be spread evenly), or half of its commands
 * (as far as their slots are known). At least one slot leaves and one stays. If the shard has only one slot, returns
 * that.
 */
export function upperHalf(
  { slots, busiestSlots, commandsPerSecond }: Pick<DraftShard, "slots" | "busiestSlots" | "commandsPerSecond">,
  of: "keys" | "commands",
): readonly SlotSpan[] {
  const busiest = new Map(of === "keys" ? [] : busiestSlots.map((each) => [each.slot, each.commandsPerSecond]));
  const count = slotsIn(slots);
  const others = Math.max(1, commandsPerSecond - sum([...busiest.values()], (each) => each));
  const weightOf = (slot: number): number => busiest.get(slot) ?? others / Math.max(1, count - busiest.size);
  const numbers = numbersOf(slots);
  const half = sum(numbers, weightOf) / 2;
  let staying = 1;
  for (let weight = weightOf(numbers[0] as number); staying < count - 1; staying++) {
    const next = weightOf(numbers[staying] as number);
    // If the midpoint falls within a slot, cut at the nearer side of it.
    if (weight + next / 2 > half) break;
    weight += next;
  }
  const from = numbers[Math.min(staying, count - 1)] as number;
  return slots.flatMap(({ first, last }) => (last < from ? [] : [{ first: Math.max(first, from), last }]));
}

function numbersOf(slots: readonly SlotSpan[]): readonly number[] {
  return slots.flatMap(({ first, last }) => Array.from({ length: last - first + 1 }, (_, at) => first + at));
}

function slotsIn(slots: readonly SlotSpan[]): number {
  return sum(slots, ({ first, last }) => last - first + 1);
}
