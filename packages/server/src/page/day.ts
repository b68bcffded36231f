/**
 * Records a node's last day for its web page: the load, the durations of the stages of writes, the values of some
 * counters, and events.
 */
import type { ClusterStatus, NodeStatus } from "@quipu/cluster";
import type { ClusterEvent } from "@quipu/page";
import type { WriteTimes } from "@quipu/shard";
import { healthOf } from "../admin/node-health.ts";
import { Curve, type Sample } from "./curve.ts";
import { FollowedCounters, type FollowedCountersOptions } from "./followed-counters.ts";

const eventsMax = 100;

const stages = ["queue", "commit", "apply", "reply"] as const;

export interface DayOptions extends FollowedCountersOptions {
  readonly writeTimes: WriteTimes | undefined;
  /** Returns the number of errors that the clients of this node have got. */
  readonly errorCount?: () => number;
}

export class Day {
  readonly #options: DayOptions;
  /** The cluster's commands per second, the mean ms of a write in each stage, errors per second, and p50 and p99 in ms. */
  readonly load: Curve = new Curve((means) => {
    const boundsMs = this.#options.writeTimes?.untilDurable.boundsMs ?? [];
    const shares = means.slice(stages.length + 2);
    return [...means.slice(0, stages.length + 2), ...[0.5, 0.99].map((share) => percentileMs(boundsMs, shares, share))];
  });
  readonly counters: FollowedCounters;
  #events: readonly ClusterEvent[] = [];
  #status: NodeStatus | undefined;
  /** The sums since the node started, as of the last sample. */
  #totals: readonly Sample[] = [];

  constructor(options: DayOptions) {
    this.#options = options;
    this.counters = new FollowedCounters(options);
  }

  /** The recent events, newest first. */
  get events(): readonly ClusterEvent[] {
    return this.#events;
  }

  sample(status: NodeStatus, run: (steps: Generator<void>) => void = (steps) => void [...steps]): void {
    const atMs = this.#options.clock.wallMs();
    if (this.#status?.ready === true && this.#status !== status) {
      const news = eventsBetween(this.#status, status).map((text) => ({ atMs, text }));
      if (news.length > 0) this.#events = [...news, ...this.#events].slice(0, eventsMax);
    }
    this.#status = status;
    const commands = (status.cluster?.shards ?? []).reduce((sum, { commandsPerSecond }) => sum + commandsPerSecond, 0);
    this.load.add(atMs, [[commands, 1], ...this.#sinceLast()]);
    run(this.counters.sample(atMs));
  }

  /** Returns the samples since the last call: of each stage, of errors, and of the writes up to each bucket's bound. */
  #sinceLast(): readonly Sample[] {
    const { writeTimes, errorCount, clock } = this.#options;
    const before = this.#totals;
    const buckets = writeTimes?.untilDurable.cumulative() ?? [];
    this.#totals = [
      ...stages.map((stage): Sample => {
        const histogram = writeTimes?.stages[stage];
        return [histogram?.sumMs ?? 0, histogram?.cumulative().at(-1) ?? 0];
      }),
      [errorCount?.() ?? 0, clock.monotonicMs() / 1_000],
      ...buckets.map((count): Sample => [count, buckets.at(-1) ?? 0]),
    ];
    return this.#totals.map(([sum, count], index) => {
      const [earlierSum, earlierCount] = before[index] ?? [0, 0];
      // CONFIG RESETSTAT sets the errors back.
      return [Math.max(0, sum - earlierSum), count - earlierCount];
    });
  }
}

/** Interpolates a percentile from the shares of the durations up to each bound. Returns null if there were none. */
function percentileMs(boundsMs: readonly number[], shares: readonly (number | null)[], wanted: number): number | null {
  const at = shares.findIndex((share) => share !== null && share >= wanted);
  if (at < 0) return null;
  const [lowMs, below] = [boundsMs[at - 1] ?? 0, shares[at - 1] ?? 0];
  return lowMs + (((boundsMs[at] ?? lowMs) - lowMs) * (wanted - below)) / ((shares[at] ?? 1) - below);
}

// Describes the differences between two statuses of a cluster as events: a leader has changed, a node is gone, a shard
// was split.

export function eventsBetween(before: NodeStatus, after: NodeStatus): readonly string[] {
  const events: string[] = [];
  if (before.cluster !== null && after.cluster !== null) {
    events.push(...nodeEvents(before.cluster, after.cluster), ...shardEvents(before.cluster, after.cluster));
  }
  if (before.engine !== after.engine) events.push(`the log moved from ${before.engine} to ${after.engine}`);
  const [accepted, accepts] = [before, after].map((status) => healthOf(status).acceptsChanges);
  if (accepted !== accepts) events.push(accepts === true ? "writes are accepted again" : "writes are not accepted");
  return events;
}

function nodeEvents({ nodes: before }: ClusterStatus, { nodes: after }: ClusterStatus): readonly string[] {
  const known = new Map(before.map((node) => [node.name, node]));
  const present = new Set(after.map(({ name }) => name));
  return [
    ...after.flatMap(({ name, isReachable }) => {
      const was = known.get(name);
      if (was === undefined) return [`${name} joined`];
      if (was.isReachable === isReachable) return [];
      return [isReachable ? `${name} is back` : `${name} is unreachable`];
    }),
    ...before.filter(({ name }) => !present.has(name)).map(({ name }) => `${name} left`),
  ];
}

function shardEvents({ shards: before }: ClusterStatus, { shards: after }: ClusterStatus): readonly string[] {
  const leaders = new Map(before.map(({ shard, leader }) => [shard, leader]));
  const gained = new Map<string, number[]>();
  const events: string[] = [];
  for (const { shard, leader } of after) {
    const was = leaders.get(shard);
    if (was === undefined) events.push(`shard ${shard} was created`);
    else if (leader !== null && leader !== was) gained.set(leader, [...(gained.get(leader) ?? []), shard]);
  }
  const present = new Set(after.map(({ shard }) => shard));
  for (const { shard } of before)
    if (present.size > 0 && !present.has(shard)) events.push(`shard ${shard} was merged into another shard`);
  for (const [leader, shards] of gained) {
    const what =
      after.length === 1 ? "" : shards.length === 1 ? ` shard ${shards[0]}` : ` ${shards.length} more shards`;
    events.push(`${leader} now leads${what}`);
  }
  return events;
}
