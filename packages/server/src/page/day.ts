/**
 * Records a node's last day for its web page: the load, the durations of the stages of writes, the values of some
 * counters, and events.
 */
import type { ClusterStatus, NodeStatus } from "@quipu/cluster";
import type { ClusterEvent } from "@quipu/page";
import type { WriteTimes } from "@quipu/shard";
import { healthOf } from "quipudb-client/admin";
import { Curve, type Sample } from "./curve.ts";
import { FollowedCounters, type FollowedCountersOptions } from "./followed-counters.ts";

const eventsMax = 100;

const stages = ["queue", "commit", "apply", "reply"] as const;

export interface DayOptions extends FollowedCountersOptions {
  readonly writeTimes: WriteTimes | undefined;
}

export class Day {
  readonly #options: DayOptions;
  /** The cluster's commands per second, followed by the mean ms of a write in each stage. */
  readonly load: Curve = new Curve();
  readonly counters: FollowedCounters;
  #events: readonly ClusterEvent[] = [];
  #status: NodeStatus | undefined;
  /** The total duration and count of each stage since the node started. */
  #stageSums: readonly Sample[] = [];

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
    if (this.#status?.ready === true) {
      const news = eventsBetween(this.#status, status).map((text) => ({ atMs, text }));
      if (news.length > 0) this.#events = [...news, ...this.#events].slice(0, eventsMax);
    }
    this.#status = status;
    const commands = (status.cluster?.shards ?? []).reduce((sum, { commandsPerSecond }) => sum + commandsPerSecond, 0);
    this.load.add(atMs, [[commands, 1], ...this.#stageMs()]);
    run(this.counters.sample(atMs));
  }

  /** Returns the total duration and count of each stage since the last call. */
  #stageMs(): readonly Sample[] {
    const { writeTimes } = this.#options;
    if (writeTimes === undefined) return stages.map(() => [0, 0]);
    const before = this.#stageSums;
    this.#stageSums = stages.map((stage) => {
      const histogram = writeTimes.stages[stage];
      return [histogram.sumMs, histogram.cumulative().at(-1) ?? 0] as const;
    });
    return this.#stageSums.map(([sumMs, count], index) => {
      const [earlierMs, earlier] = before[index] ?? [0, 0];
      return [sumMs - earlierMs, count - earlier];
    });
  }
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
  if (accepted !== accepts) events.push(accepts === true ? "changes are accepted again" : "changes are not accepted");
  return events;
}

function nodeEvents({ nodes: before }: ClusterStatus, { nodes: after }: ClusterStatus): readonly string[] {
  const known = new Map(before.map((node) => [node.name, node]));
  const present = new Set(after.map(({ name }) => name));
  return [
    ...after.flatMap(({ name, isReachable }) => {
      const was = known.get(name);
      if (was === undefined) return [`${name} has joined`];
      if (was.isReachable === isReachable) return [];
      return [isReachable ? `${name} is back` : `${name} is not reachable`];
    }),
    ...before.filter(({ name }) => !present.has(name)).map(({ name }) => `${name} has left`),
  ];
}

function shardEvents({ shards: before }: ClusterStatus, { shards: after }: ClusterStatus): readonly string[] {
  const leaders = new Map(before.map(({ shard, leader }) => [shard, leader]));
  const gained = new Map<string, number[]>();
  const events: string[] = [];
  for (const { shard, leader } of after) {
    const was = leaders.get(shard);
    if (was === undefined) events.push(`shard ${shard} is new`);
    else if (leader !== null && leader !== was) gained.set(leader, [...(gained.get(leader) ?? []), shard]);
  }
  const present = new Set(after.map(({ shard }) => shard));
  for (const { shard } of before)
    if (present.size > 0 && !present.has(shard)) events.push(`shard ${shard} was merged into another`);
  for (const [leader, shards] of gained) {
    const what =
      after.length === 1 ? "" : shards.length === 1 ? ` shard ${shards[0]}` : ` ${shards.length} more shards`;
    events.push(`${leader} leads${what} now`);
  }
  return events;
}
