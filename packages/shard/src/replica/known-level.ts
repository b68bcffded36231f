/**
 * Tracks the feature level that all members of a cluster are known to support
 * (docs/design/state-machine.md#feature-levels).
 */
import { invariant } from "@quipu/core";
import { type Command, type CounterMachine, featureLevelOf } from "@quipu/state";

export class KnownLevel {
  readonly #machine: CounterMachine;
  /** The level that new records require of their readers, if it is above the level in force. */
  #raised: number;

  /**
   * `awaits` is true if there are other members. Commands that they may not support are then not written before
   * {@link KnownLevel.raise} allows it.
   */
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

  /** True if all members are known to support the command. */
  knows(command: Command): boolean {
    return this.level >= this.#machine.featureLevelMax || featureLevelOf(command) <= this.level;
  }
}
