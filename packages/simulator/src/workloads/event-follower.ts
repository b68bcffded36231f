/**
 * A client that reads the events of counters which only grow. It resumes from its position at another node when its
 * node dies, when the stream ends, or at random. The values of each counter must come in order, and the last one must
 * be the counter's final value.
 */
import { QuipuError, type Random } from "@quipu/core";
import { type EventReader, parsePositions, type ReadEvent } from "@quipu/shard";
import type { ClusterHost } from "../cluster/host.ts";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import { bytesOf, textOf } from "../text.ts";

const readUsMax = 40_000;
const retryUsMax = 100_000;
const awayUsMax = 3_000_000;
/**
 * The time after the last request within which all events must arrive. Nodes may have to elect a leader first, and to
 * copy their state.
 */
const lateUsMax = 30_000_000;

export interface EventFollowerOptions {
  readonly hosts: readonly ClusterHost[];
  readonly random: Random;
  readonly effects: Effects;
  readonly prefix: string;
  /** True if the follower sometimes waits so long before it resumes that shards can end meanwhile. */
  readonly staysAway: boolean;
  readonly nowUs: () => number;
  readonly pause: (usMax: number) => Promise<void>;
  /** Returns the final values of the counters, or undefined if they may still change. */
  readonly last: () => ReadonlyMap<string, number> | undefined;
}

interface Seen {
  readonly value: number;
  readonly position: number;
}

export class EventFollower {
  readonly #options: EventFollowerOptions;
  readonly #seen = new Map<string, Seen>();
  /** The position from which to resume. */
  #position: string | undefined;
  #finalSinceUs: number | undefined;

  constructor(options: EventFollowerOptions) {
    this.#options = options;
  }

  async run(): Promise<void> {
    const { hosts, random, pause } = this.#options;
    while (!this.#isComplete()) {
      const serving = hosts.filter((host) => host.isReachable && !host.isPaused);
      const host = serving[random.below(Math.max(1, serving.length))];
      const reader = host && this.#open(host);
      if (host === undefined || reader === undefined) await pause(retryUsMax);
      else await this.#follow(host, reader);
    }
  }

  /** Opens a reader on a node. Returns undefined if the node cannot serve events at present. */
  #open({ process }: ClusterHost): EventReader | undefined {
    const query = { database: 0, key: bytesOf(this.#options.prefix), isPrefix: true } as const;
    try {
      // From the beginning of the log, so that no change is missed before the first position.
      return process?.events.open(query, parsePositions(this.#position ?? "0:0"));
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      return undefined;
    }
  }

  async #follow(host: ClusterHost, reader: EventReader): Promise<void> {
    const { random, pause } = this.#options;
    const { incarnation } = host;
    for (;;) {
      await pause(readUsMax);
      // Events that were not read before the node died are lost with it.
      if (!incarnation.alive || reader.endedBecause !== undefined) return;
      if (host.isPaused) continue;
      for (const event of reader.take(1 + random.below(4))) this.#read(event, host);
      if (random.chance(1, 10)) this.#position = reader.position;
      if (!this.#isComplete() && !random.chance(1, 30)) continue;
      reader.close();
      if (this.#options.staysAway && this.#finalSinceUs === undefined && random.chance(1, 2)) await pause(awayUsMax);
      return;
    }
  }

  #read({ event, resumeAt }: ReadEvent, { process }: ClusterHost): void {
    if (event.type === "change") {
      this.#options.effects.count("event read");
      if (process?.serves(event.shard) === false) this.#options.effects.count("event read from another node");
      if (process?.wasMergedInto(event.shard, event.key)) this.#options.effects.count("event read after a merge");
      const key = textOf(event.key);
      const value = Number(event.value ?? 0);
      const before = this.#seen.get(key) ?? { value: 0, position: 0 };
      // A record whose events were read only in part is delivered again.
      const isAgain = value === before.value && event.position === before.position;
      check(
        value > before.value || isAgain,
        "events",
        () => `${key} is ${value} at ${event.position}, after ${before.value} at ${before.position}`,
      );
      this.#seen.set(key, { value, position: event.position });
    }
    // Nothing is deleted here, so a gap may only be about deleted keys.
    const isLost = event.type === "gap" && event.reason !== "removals";
    check(!isLost, "events", () => "the node has lost changes of a few keys");
    this.#position = resumeAt ?? this.#position;
  }

  /** True if the follower has seen the last value of each counter. */
  #isComplete(): boolean {
    const { nowUs, last } = this.#options;
    const counters = last();
    if (counters === undefined) return false;
    this.#finalSinceUs ??= nowUs();
    const missing = [...counters].find(([key, value]) => this.#seen.get(key)?.value !== value);
    check(
      missing === undefined || nowUs() - this.#finalSinceUs < lateUsMax,
      "events",
      () => `the last event of ${missing?.[0]} has ${this.#seen.get(missing?.[0] ?? "")?.value}, it is ${missing?.[1]}`,
    );
    return missing === undefined;
  }
}
