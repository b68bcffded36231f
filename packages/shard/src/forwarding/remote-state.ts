/** What the host of a shard has said of it last. */
import type { Clock } from "@quipu/core";
import { firstFeatureLevel } from "@quipu/state";
import { firstEpoch } from "@quipu/routing";
import type { ShardReport } from "./requests.ts";

/** A host that was overloaded may have recovered after this time. */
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

  /** Covers all answers that this node has received. */
  get logTimeMs(): number {
    return this.#logTimeMs;
  }

  get featureLevel(): number {
    return this.#word?.featureLevel ?? firstFeatureLevel;
  }

  get epoch(): number {
    return this.#word?.epoch ?? firstEpoch;
  }

  /** Also if no host was heard yet: then none can be reached. */
  get isLeaderless(): boolean {
    return this.#word?.isLeaderless !== false;
  }

  get isOverloaded(): boolean {
    return this.#word?.isOverloaded === true && this.#clock.monotonicMs() - this.#heardMs < overloadMs;
  }
}
