/**
 * Clients send several plain additions and reads of one counter at once, without idempotency keys, and never repeat
 * them. So the nodes alone must keep their order and apply each at most once, also if they forward them. In runs
 * with scripts, some additions are scripts that also name another key. Meanwhile, other connections only read the
 * counter, alone and with other keys, and must never see it go back.
 */
import { QuipuError } from "@quipu/core";
import type { HandlerRequest } from "@quipu/shard";
import type { OutcomeValue, ReadOperation } from "@quipu/state";
import { check } from "../failure.ts";
import { textOf } from "../text.ts";
import { type MixedWorkload, named, numberOf, type ReadState, scriptCall, type WorkloadOptions } from "./workload.ts";

/** The number of counters: enough that every shard has some. */
const countersCount = 8;
const requestsMax = 6;
/** The pipelines of scripts at the end of a run that had none, and by how much the pauses between them grow. */
const lastTriesMax = 4;
const lastPauseUs = 500_000;

/** What all clients together know of a counter. */
interface Counter {
  readonly name: string;
  /** The values that additions have returned. */
  readonly returned: Set<number>;
  /** The highest value that a client has seen. */
  least: number;
  /** The number of additions that were sent and not definitely refused. */
  most: number;
}

export class PipelineWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #counters = Array.from({ length: countersCount }, (_, number): Counter => {
    return { name: `pipelined ${number}`, returned: new Set(), least: 0, most: 0 };
  });

  readonly #hasScripts: boolean;

  constructor(options: WorkloadOptions, hasScripts: boolean) {
    this.#hasScripts = hasScripts;
    this.#options = options;
  }

  step(): Promise<void> {
    return this.#send(this.#hasScripts && this.#options.random.chance(1, 2));
  }

  async finish(): Promise<void> {
    const { asker, effects } = this.#options;
    // A node may still refuse writes, after a switchover or a shortage.
    for (let tries = 0; this.#hasScripts && tries < lastTriesMax; tries++) {
      if (effects.get("scripts pipelined over shards") > 0) return;
      await asker.pause(tries * lastPauseUs + 1);
      await this.#send(true);
    }
  }

  async #send(usesScripts: boolean): Promise<void> {
    const { asker, random, effects } = this.#options;
    const counter = this.#counters[random.below(countersCount)] as Counter;
    const { database, key } = named(counter.name);
    const add: HandlerRequest = { type: "add", database, bytes: key, start: 0, end: key.length, delta: 1 };
    const read: HandlerRequest = { type: "readInOrder", operation: { type: "get", database, key } };
    const script = (): HandlerRequest => {
      // Mostly a key of another shard, even if that shard has few slots.
      const others = Array.from({ length: random.chance(1, 8) ? 1 : 32 }, () => `beside ${random.below(64)}`);
      const other = others.find((each) => asker.shardOf(named(each).key) !== asker.shardOf(key));
      const keys = [counter.name, other ?? "beside"];
      return { type: "write", command: scriptCall("return redis.call('INCR', KEYS[1])", keys) };
    };
    const requests = Array.from({ length: usesScripts ? 2 * requestsMax : 1 + random.below(requestsMax) }, () => {
      if (usesScripts && random.chance(5, 6)) return script();
      return random.chance(4, 5) ? add : read;
    });
    counter.most += requests.filter((request) => request !== read).length;
    let seen = counter.least;
    const [answers] = await Promise.all([
      asker.pipeline(requests),
      random.chance(1, 2) ? this.#read(counter) : undefined,
    ]);
    for (const [at, answer] of answers.entries()) {
      const isAddition = requests[at] !== read;
      if (answer instanceof QuipuError || answer.type === "error") {
        if (isAddition && !(answer instanceof QuipuError && answer.outcome === "unknown")) counter.most -= 1;
        continue;
      }
      const value = answer.type === "bytes" ? Number(textOf(answer.value).slice(1)) : numberOf(answer);
      const text = `request ${at} of a pipeline finds ${counter.name} at ${value}, after ${seen}`;
      if (isAddition) {
        check(value > seen && !counter.returned.has(value), "reply-differs", () => text);
        counter.returned.add(value);
        effects.count("pipelined addition");
        // The second script waits for the first, and the third joins it.
        const before = requests
          .slice(Math.max(0, at - 2), at)
          .filter((each) => each.type === "write" && asker.isOverShards(each.command));
        if (before.length === 2 && requests[at] !== add) effects.count("scripts pipelined over shards");
      } else check(value >= seen, "read-stale", () => text);
      seen = value;
    }
    counter.least = Math.max(counter.least, seen);
  }

  async #read(counter: Counter): Promise<void> {
    const { asker, random, effects } = this.#options;
    const { database, key } = named(counter.name);
    const reads = Array.from({ length: requestsMax }, (): ReadOperation => {
      if (random.chance(1, 2)) return { type: "get", database, key };
      return { type: "getMany", database, keys: [key, named(`beside ${random.below(64)}`).key] };
    });
    let seen = counter.least;
    const answers = await asker.pipeline(reads.map((operation) => ({ type: "read", operation })));
    for (const [at, answer] of answers.entries()) {
      if (answer instanceof QuipuError || answer.type === "error") continue;
      const value = numberOf(answer.type === "array" ? (answer.items[0] as OutcomeValue) : answer);
      check(
        value >= seen,
        "read-stale",
        () => `read ${at} of a pipeline finds ${counter.name} at ${value}, after ${seen}`,
      );
      seen = value;
      if (asker.isOverShards(reads[at] as ReadOperation)) effects.count("reads pipelined over shards");
    }
  }

  checkState(read: ReadState): void {
    for (const { name, least, most } of this.#counters) {
      const value = numberOf(read({ type: "get", ...named(name) }));
      check(value >= least, "acknowledged-lost", () => `${name} is ${value}, and was ${least}`);
      check(value <= most, "applied-too-often", () => `${name} is ${value} after ${most} additions`);
    }
  }
}
