/**
 * Clients repeat earlier requests of all workloads with their idempotency keys, and must get the first reply again,
 * also after a split. They also call a script on two keys of different slots, which a split may separate before the
 * repetition.
 */
import { check } from "../failure.ts";
import { outcomeText } from "../text.ts";
import { Tally } from "./tallies.ts";
import { type MixedWorkload, type ReadState, scriptCall, type WorkloadOptions } from "./workload.ts";

const pairsCount = 3;
const lastRepeats = 8;
const incrementBoth = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";

export class RepeatWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #pairs = Array.from({ length: pairsCount }, (_, n) => [new Tally(`left${n}`), new Tally(`right${n}`)]);
  #requests = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
  }

  step(): Promise<void> {
    return this.#options.random.chance(1, 3) ? this.#callOnPair() : this.#repeat();
  }

  /** Repeats some last requests, because many splits finish only after the faults have ended. */
  async finish(): Promise<void> {
    await Promise.all(Array.from({ length: lastRepeats }, () => this.#repeat()));
  }

  async #repeat(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const first = asker.answered[random.below(Math.max(1, asker.answered.length))];
    if (first === undefined) return;
    const isAfterMerge = effects.get("shards merged") > first.merges;
    const isAfterSplit = effects.get("shard split") > first.splits;
    const [before, again] = [outcomeText(first.outcome), outcomeText(await asker.repeat(first))];
    check(again === before, "retry-differs", () => `${first.name} answered ${before} at first, and now ${again}`);
    effects.count("request repeated");
    if (isAfterMerge) effects.count("request repeated after a merge");
    if (isAfterSplit) effects.count("request repeated after a split");
  }

  async #callOnPair(): Promise<void> {
    const { asker, random } = this.#options;
    const pair = this.#pairs[random.below(pairsCount)] as readonly Tally[];
    const keys = pair.map(({ key }) => key);
    const outcome = await asker.askUntilKnown(`pair${this.#requests++}`, scriptCall(incrementBoth, keys));
    const reply = outcomeText(outcome);
    check(reply.startsWith('b:":'), "reply-differs", () => `a script on ${keys.join(" and ")} answered ${reply}`);
    for (const tally of pair) tally.acknowledged += 1;
  }

  checkState(read: ReadState): void {
    for (const tally of this.#pairs.flat()) tally.checkState(read);
  }
}
