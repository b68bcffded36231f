/** Which feature level all members of a cluster are known to understand (decision 0012). */
import { invariant } from "@quipu/core";
import { type Command, type CounterMachine, featureLevelOf } from "@quipu/state";

export class KnownLevel {
  readonly #machine: CounterMachine;
  /** Records say that their readers have to know this one, where it is above the level in force. */
  #raised: number;

  /** `awaits`: there are other members, and what they may not know is not written before {@link KnownLevel.raise} says so. */
  constructor(machine: CounterMachine, awaits: boolean) {
    this.#machine = machine;
    this.#raised = awaits ? 0 : machine.featureLevelMax;
  }

  get level(): number {
    return Math.max(this.#machine.featureLevel, this.#raised);
  }

  raise(level: number): void {
    const { featureLevelMax } = this.#machine;
    invariant(level <= featureLevelMax, `feature level ${level} > ${featureLevelMax}`);
    this.#raised = level;
  }

  /** False: some members may not understand the command. */
  knows(command: Command): boolean {
    return this.level >= this.#machine.featureLevelMax || featureLevelOf(command) <= this.level;
  }
}
