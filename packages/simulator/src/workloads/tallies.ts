/**
 * Clients raise counters by one under idempotency keys, and read them. No read may be older than what was acknowledged
 * before it began, and at the end every counter is the number of its acknowledged additions.
 */
import { QuipuError } from "@quipu/core";
import { check } from "../failure.ts";
import { outcomeText } from "../text.ts";
import { type MixedWorkload, named, numberOf, type ReadState, type WorkloadOptions } from "./workload.ts";

/** The number of counters: enough that every shard has some. */
const talliesCount = 9;

/** A counter that only grows by one, as its clients know it. */
export class Tally {
  readonly key: string;
  /** The number of additions that clients have begun. */
  begun = 0;
  acknowledged = 0;

  constructor(key: string) {
    this.key = key;
  }

  /** Records an addition that was acknowledged with this value. */
  raisedTo(value: number): void {
    check(value <= this.begun, "applied-too-often", () => `${this.key} is ${value} after ${this.begun} additions`);
    this.acknowledged += 1;
  }

  checkState(read: ReadState): void {
    const { key, acknowledged } = this;
    const value = numberOf(read({ type: "get", ...named(key) }));
    const name = value < acknowledged ? "acknowledged-lost" : "applied-too-often";
    check(value === acknowledged, name, () => `${key} is ${value}, and ${acknowledged} additions were acknowledged`);
  }
}

export class TallyWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #tallies = Array.from({ length: talliesCount }, (_, number) => new Tally(`tally ${number}`));
  #requests = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
  }

  step(): Promise<void> {
    const { random } = this.#options;
    const tally = this.#tallies[random.below(talliesCount)] as Tally;
    return random.chance(3, 4) ? this.#add(tally) : this.#read(tally);
  }

  async #add(tally: Tally): Promise<void> {
    const { asker, effects } = this.#options;
    tally.begun += 1;
    const outcome = await asker.askUntilKnown(`add${this.#requests++}`, { type: "add", ...named(tally.key), delta: 1 });
    check(outcome.type === "integer", "reply-differs", () => `${tally.key} answered ${outcomeText(outcome)}`);
    tally.raisedTo(numberOf(outcome));
    effects.count("tally raised");
  }

  async #read(tally: Tally): Promise<void> {
    const { key, acknowledged } = tally;
    const answer = await this.#options.asker.read({ type: "get", ...named(key) });
    if (answer instanceof QuipuError) return;
    const value = numberOf(answer);
    check(
      value >= acknowledged && value <= tally.begun,
      "read-stale",
      () => `${key} is read as ${value}; ${acknowledged} additions were acknowledged, and ${tally.begun} begun`,
    );
  }

  checkState(read: ReadState): void {
    for (const tally of this.#tallies) tally.checkState(read);
  }
}
