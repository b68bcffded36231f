/**
 * The connection from a coordinator to the shards, with all possible faults: a step arrives late, twice, or never; its
 * answer is lost; the shard refuses for a while; the coordinator's node is dead and neither receives nor sends.
 */
import { type Clock, type Lsn, QuipuError, type Random } from "@quipu/core";
import type { Caller, HandlerRequest, ShardHandler, ShardSet } from "../../src/mod.ts";
import { SentBack } from "../../src/requests/caller.ts";

/** For each set of shards and each transaction: the times of its commit that any node has sent in a `finish`. */
export const commitTimes = new WeakMap<ShardSet, Map<string, Set<number>>>();

export class FaultyShards implements ShardSet {
  isDead = false;
  /** Faults per thousand steps; 0 ends all faults. */
  perThousand: number;
  readonly #shards: ShardSet;
  readonly #clock: Clock;
  readonly #random: Random;
  /** Until when each shard is unavailable, on the monotonic clock. */
  readonly #refusesUntilMs = new Map<number, number>();
  /** The node dies right after this many more commands; then nothing is sent or received. */
  commandsLeft = Infinity;

  constructor(shards: ShardSet, clock: Clock, random: Random, perThousand: number) {
    this.#shards = shards;
    this.#clock = clock;
    this.#random = random;
    this.perThousand = perThousand;
  }

  get map(): ShardSet["map"] {
    return this.#shards.map;
  }

  handler(shard: number): ShardHandler {
    const handler = this.#fenced(shard, this.#shards.handler(shard));
    return {
      submit: (caller, tag, request) => this.#submit(shard, handler, caller, tag, request),
      get machine() {
        return handler.machine;
      },
      stampNowMs: () => handler.stampNowMs(),
    } as ShardHandler;
  }

  /** A step that arrives after a split of its shard is not done, however late it comes. */
  #fenced(shard: number, handler: ShardHandler): ShardHandler {
    const epoch = this.map.epochOf(shard);
    const submit: ShardHandler["submit"] = (caller, tag, request) => {
      if (this.map.epochOf(shard) === epoch) handler.submit(caller, tag, request);
      else caller.fail(tag, new SentBack());
    };
    return {
      submit,
      get machine() {
        return handler.machine;
      },
      stampNowMs: () => handler.stampNowMs(),
    } as ShardHandler;
  }

  #submit(shard: number, handler: ShardHandler, caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (this.commandsLeft-- <= 0) this.isDead = true;
    if (this.isDead) return;
    if (request.type === "write" && request.command.type === "finish" && request.command.commit) {
      const all = commitTimes.get(this.#shards) ?? new Map<string, Set<number>>();
      const name = JSON.stringify(request.command.transaction, ["node", "incarnation", "number"]);
      commitTimes.set(this.#shards, all.set(name, (all.get(name) ?? new Set()).add(request.command.decidedAtMs)));
    }
    const random = this.#random;
    const fail = (code: "OVERLOADED" | "INDOUBT", afterMs: number): void =>
      this.#later(afterMs, () => this.isDead || caller.fail(tag, new QuipuError(code, "a fault")));
    const latencyMs = (): number => random.below(4);
    const nowMs = this.#clock.monotonicMs();
    if ((this.#refusesUntilMs.get(shard) ?? 0) > nowMs && this.perThousand > 0) return fail("OVERLOADED", 1);
    if (!random.chance(this.perThousand, 1_000)) {
      return this.#later(latencyMs(), () => handler.submit(this.#hearing(caller, latencyMs()), tag, request));
    }
    switch (random.below(6)) {
      case 0: // The step is lost, and the coordinator does not know this.
        return fail("INDOUBT", random.below(1_000));
      case 1: // The step is executed, but the answer is lost.
        handler.submit(ignoringCaller, 0, request);
        return fail("INDOUBT", random.below(1_000));
      case 2: // The step is not executed yet when the coordinator stops waiting.
        this.#later(random.below(4_000), () => handler.submit(ignoringCaller, 0, request));
        return fail("INDOUBT", random.below(1_000));
      case 3: // The step is repeated, perhaps much later.
        this.#later(random.below(6_000), () => handler.submit(ignoringCaller, 0, request));
        return this.#later(latencyMs(), () => handler.submit(this.#hearing(caller, latencyMs()), tag, request));
      case 4: // The step is slow.
        return this.#later(random.below(3_000), () => handler.submit(this.#hearing(caller, latencyMs()), tag, request));
      default: // The shard has no leader.
        this.#refusesUntilMs.set(shard, nowMs + random.below(1_500));
        return fail("OVERLOADED", 1);
    }
  }

  #later(ms: number, callback: () => void): void {
    if (ms === 0) callback();
    else this.#clock.setTimer(ms, callback);
  }

  #hearing(caller: Caller, latencyMs: number): Caller {
    const later = (tell: () => void): void => this.#later(latencyMs, () => this.isDead || tell());
    return {
      deliverInteger: (tag, value) => later(() => caller.deliverInteger(tag, value)),
      deliver: (tag, outcome) => later(() => caller.deliver(tag, outcome)),
      fail: (tag, error) => later(() => caller.fail(tag, error)),
      localReply: () => {},
      flush: () => {},
    };
  }
}

const ignoringCaller: Caller = { deliverInteger() {}, deliver() {}, fail() {}, localReply() {}, flush() {} };
