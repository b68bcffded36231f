/**
 * Records a node's last day for its web page: the load, the durations of the stages of writes, the values of some
 * counters, and events.
 */
import type { NodeStatus } from "@quipu/cluster";
import type { ClusterEvent } from "@quipu/page";
import type { WriteTimes } from "@quipu/shard";
import { eventsBetween } from "./cluster-events.ts";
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

  look(status: NodeStatus): void {
    const atMs = this.#options.clock.wallMs();
    if (this.#status?.ready === true) {
      const news = eventsBetween(this.#status, status).map((text) => ({ atMs, text }));
      if (news.length > 0) this.#events = [...news, ...this.#events].slice(0, eventsMax);
    }
    this.#status = status;
    const commands = (status.cluster?.shards ?? []).reduce((sum, { commandsPerSecond }) => sum + commandsPerSecond, 0);
    this.load.add(atMs, [[commands, 1], ...this.#stageMs()]);
    this.counters.look(atMs);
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
