/** The state of a shard, as its forwarding service last reported it. */
import type { Clock } from "@quipu/core";
import { firstFeatureLevel } from "@quipu/state";
import { firstEpoch } from "@quipu/routing";
import type { ShardReport } from "./requests.ts";

/** A report of overload expires after this time, because the service may have recovered. */
const overloadMs = 100;

export class RemoteState {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #word: ShardReport | undefined;
  #heardMs = 0;
  #logTimeMs = 0;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  heard(word: ShardReport): void {
    this.#word = word;
    this.#heardMs = this.#clock.monotonicMs();
    this.#logTimeMs = Math.max(this.#logTimeMs, word.logTimeMs);
  }

  /** The highest log time in all replies that this node has received. */
  get logTimeMs(): number {
    return this.#logTimeMs;
  }

  get featureLevel(): number {
    return this.#word?.featureLevel ?? firstFeatureLevel;
  }

  get epoch(): number {
    return this.#word?.epoch ?? firstEpoch;
  }

  /** True if the log has no leader, or if no service has replied yet, which means that none is reachable. */
  get isLeaderless(): boolean {
    return this.#word?.isLeaderless !== false;
  }

  get isOverloaded(): boolean {
    return this.#word?.isOverloaded === true && this.#clock.monotonicMs() - this.#heardMs < overloadMs;
  }
}
