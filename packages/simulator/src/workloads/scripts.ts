/**
 * Clients call a script by its hash and take tokens of rate limiters, and others read the events of what the script
 * changes ({@link EventFollower}).
 *
 * A script that was loaded once must be known for ever, on each node and in each shard. At the end each counter is the
 * number of its calls, and each limiter has let through exactly as many requests as it has tokens, also in transactions.
 */
import { QuipuError } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import type { ClusterHost } from "../cluster/host.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { wallOriginMs } from "../clock.ts";
import { check } from "../failure.ts";
import { bytesOf, outcomeText, textOf } from "../text.ts";
import { EventFollower } from "./event-follower.ts";
import { Tally } from "./tallies.ts";
import {
  itemsOf,
  type MixedWorkload,
  named,
  type ReadState,
  scriptCall,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const counterPrefix = "counter ";
const retryUsMax = 50_000;
/** The number of calls during the last move, and the longest pause between two. The cluster may refuse that move. */
const movingCallsMax = 20;
const movingUsMax = 300_000;

const tokens = 5;
/** The time after which a limiter regains a token: longer than any clock advances in a run. */
const tokenSeconds = 100_000_000;
/** The number of requests after which a new limiter is used. */
const requestsPerLimiter = 12;

const increment = "return redis.call('INCR', KEYS[1])";

/** Takes an eighth of the steps of a request, and little time. */
const costlyIncrement = `string.rep('a', 16e6) ${increment}`;
const costlyCalls = 10;
const costlyBatchesMax = 2;
/** The expiry of sessions: later than any clock gets in a run. */
const expiresAtMs = wallOriginMs + 3 * 86_400_000;

interface Limiter {
  /** The transactions that have committed their addition. */
  committed: number;
  begun: number;
  admitted: number;
}

export class ScriptWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #load: LoadOptions;
  readonly #counters: Tally[];
  readonly #limiters: Limiter[] = [];
  #turns = 0;
  #requests = 0;
  #costlyBatches = 0;
  #isMoving = false;

  constructor(options: WorkloadOptions, load: LoadOptions) {
    this.#load = load;
    this.#options = options;
    this.#counters = Array.from({ length: load.swarm.coldKeys }, (_, number) => new Tally(`${counterPrefix}${number}`));
  }

  async open(): Promise<void> {
    const { asker } = this.#options;
    const { hash, source } = scriptCall(increment, []);
    for (;;) {
      const answer = await asker.ask({ type: "loadScript", database: null, script: { hash, source } });
      if (!(answer instanceof QuipuError) && answer.type === "ok") return;
      await asker.pause(retryUsMax);
    }
  }

  /** Reads events until it has seen the last value of each counter. */
  follow(hosts: readonly ClusterHost[], staysAway: boolean): Promise<void> {
    const { asker, isOver } = this.#options;
    const isFinal = (): boolean =>
      isOver() && !this.#isMoving && this.#counters.every((each) => each.begun === each.acknowledged);
    const values = (): ReadonlyMap<string, number> =>
      new Map(this.#counters.filter(({ begun }) => begun > 0).map(({ key, begun }) => [key, begun]));
    return new EventFollower({
      ...{ ...this.#options, hosts, staysAway, prefix: counterPrefix },
      pause: (usMax) => asker.pause(usMax),
      last: () => (isFinal() ? values() : undefined),
    }).run();
  }

  async finish(): Promise<void> {
    const { merges, placements } = this.#load.swarm;
    if (merges > 0) await this.#readAfterMerge();
    if (placements > 0) await this.#readDuringMove();
  }

  /** Reads the events of one more change of each counter. Many merges end only after the clients. */
  async #readAfterMerge(): Promise<void> {
    await Promise.all([this.#call(this.#counters), this.follow(this.#load.hosts, false)]);
  }

  /**
   * Reads events on a node that lacks a shard, or loses it meanwhile. During the faults, few moves get that far before the
   * clients end.
   */
  async #readDuringMove(): Promise<void> {
    const { asker } = this.#options;
    // Shard 0 is on every node.
    const keys = Array.from({ length: 64 }, (_, number) => `${counterPrefix}moved ${number}`);
    const key = keys.find((each) => asker.shardOf(bytesOf(each)) !== 0);
    if (key === undefined) return;
    const [counter, shard] = [new Tally(key), asker.shardOf(bytesOf(key))];
    const hasShard = ({ process }: ClusterHost): boolean => process?.serves(shard) === true;
    const hosts = this.#load.hosts.filter(({ isReachable, isRetired }) => isReachable && !isRetired);
    const reader = hosts.find((host) => !hasShard(host)) ?? hosts.at(-1);
    if (reader === undefined) return;
    const to = hosts.filter((host) => host !== reader).map(({ name }) => name);
    if (hasShard(reader)) reader.operate("move of a shard", { type: "moveShard", shard, to });
    this.#counters.push(counter);
    this.#isMoving = true;
    const write = async (): Promise<void> => {
      for (let calls = 0; calls < movingCallsMax && hasShard(reader); calls++) {
        await this.#call([counter]);
        await asker.pause(movingUsMax);
      }
      await this.#call([counter]);
      this.#isMoving = false;
    };
    await Promise.all([this.follow([reader], false), write()]);
  }

  step(): Promise<void> {
    const { random } = this.#options;
    // Beside other workloads there are few turns, so the rare ones come first.
    const turn = this.#turns++;
    if (turn === 0) return Promise.all([this.#exhaustLimiter(), this.#callInBatch()]).then(() => undefined);
    if (turn === 1) return this.#callInBatch();
    if (random.chance(1, 4)) return this.#takeToken();
    if (this.#costlyBatches < costlyBatchesMax && random.chance(1, 20)) return this.#callInBatch();
    const draw = (): Tally => this.#counters[random.below(this.#counters.length)] as Tally;
    return this.#call([...new Set(Array.from({ length: 1 + random.below(3) }, draw))]);
  }

  /** One call, or several as one transaction. */
  async #call(counters: readonly Tally[]): Promise<void> {
    const { asker } = this.#options;
    for (const counter of counters) counter.begun += 1;
    const calls = counters.map(({ key }) => ({ ...scriptCall(increment, [key]), source: null }));
    const outcome = await asker.askUntilKnown(`call${this.#requests++}`, transaction("all", calls));
    for (const [at, counter] of counters.entries()) this.#called(counter, itemsOf(outcome)[at] ?? outcome);
  }

  #called(counter: Tally, outcome: OutcomeValue): void {
    const reply = outcome.type === "bytes" ? textOf(outcome.value) : outcomeText(outcome);
    check(
      !/NO_?SCRIPT/.test(reply),
      "script-forgotten",
      () => `the script for ${counter.key} was loaded, and is unknown`,
    );
    const value = Number(/^:(\d+)\r\n$/.exec(reply)?.[1]);
    check(value > 0, "reply-differs", () => `a script on ${counter.key} answered ${reply}`);
    counter.raisedTo(value);
    this.#options.effects.count("script called by its hash");
  }

  /** Repeats a batch that needs more steps than a request has. Each of its calls must run once, in order. */
  async #callInBatch(): Promise<void> {
    const { asker, effects } = this.#options;
    const name = `costly ${this.#costlyBatches++}`;
    const operations = Array.from({ length: costlyCalls }, () => scriptCall(costlyIncrement, [name]));
    const batch = {
      type: "session",
      session: bytesOf(name),
      expiresAtMs,
      number: 1,
      lowestOpen: 1,
      operations,
    } as const;
    let answer = await asker.ask(batch);
    for (; answer instanceof QuipuError || answer.type === "error"; answer = await asker.ask(batch)) {
      if (answer.code === "SESSION_EXPIRED") return;
      if ("detail" in answer && answer.detail?.type === "unfinishedBatch") effects.count("batch continued");
      await asker.pause(retryUsMax);
    }
    let count = 0;
    for (const outcome of itemsOf(itemsOf(answer)[2] as OutcomeValue)) {
      const mayFail =
        outcomeText(outcome) === "e:TOO_MANY_STEPS" ? this.#load.swarm.upgrades : outcome.type === "error";
      const isNext = mayFail || (outcome.type === "bytes" && textOf(outcome.value) === `:${++count}\r\n`);
      check(isNext, "reply-differs", () => `call ${count} of ${name} answered ${outcomeText(outcome)}`);
    }
  }

  /** Takes all tokens at once, and then asks for another in a transaction. */
  async #exhaustLimiter(): Promise<void> {
    await Promise.all(Array.from({ length: tokens }, () => this.#takeToken()));
    await this.#takeToken(true);
  }

  async #takeToken(isInTransaction: boolean = this.#options.random.chance(1, 2)): Promise<void> {
    if ((this.#limiters.at(-1)?.begun ?? Infinity) >= requestsPerLimiter)
      this.#limiters.push({ committed: 0, begun: 0, admitted: 0 });
    const number = this.#limiters.length - 1;
    const limiter = this.#limiters[number] as Limiter;
    limiter.begun += 1;
    const { asker, effects } = this.#options;
    // A token takes no whole number of nanoseconds.
    const rate = { maxBurst: tokens - 1, count: 3, periodSeconds: 3 * tokenSeconds + 1, quantity: 1 } as const;
    const take = { type: "throttle", ...named(`limiter ${number}`), ...rate } as const;
    const counted = transaction("all", [take, { type: "add", ...named(`served ${number}`), delta: 1 }]);
    const command = isInTransaction ? counted : take;
    const reply = await asker.askUntilKnown(`take${this.#requests++}`, command);
    if (command === counted && outcomeText(reply) === "e:OUT_OF_BOUNDS")
      return effects.count("transaction refused by a bucket");
    const outcome = command === take ? reply : (itemsOf(reply)[0] ?? reply);
    const [isLimited] = itemsOf(outcome);
    check(isLimited?.type === "integer", "reply-differs", () => `a limiter answered ${outcomeText(outcome)}`);
    if (isLimited.value === 0) limiter.admitted += 1;
    if (command === take) return;
    check(
      isLimited.value === 0 || this.#load.swarm.upgrades,
      "bounds",
      () => `limiter ${number} let a transaction commit`,
    );
    limiter.committed += 1;
  }

  checkState(read: ReadState): void {
    for (const counter of this.#counters) counter.checkState(read);
    for (const [number, { begun, admitted, committed }] of this.#limiters.entries()) {
      const served = read({ type: "get", ...named(`served ${number}`) });
      const isRight = (served.type === "integer" ? served.value : 0) === committed;
      check(isRight, "bounds", () => `limiter ${number} served ${committed}, and counted ${outcomeText(served)}`);
      const expected = Math.min(tokens, begun);
      check(admitted === expected, "bounds", () => `limiter ${number} let ${admitted} of ${begun} requests through`);
    }
  }
}
