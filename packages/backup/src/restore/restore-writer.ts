/**
 * Applies a restore's own changes as ordinary records, so that the state machine needs no second way to change state.
 */
import { lsn } from "@quipu/core";
import { type Command, type CounterMachine, RecordBuilder } from "@quipu/state";

/** The maximum number of commands in one record. */
const commandsMax = 1_000;

export class RestoreWriter {
  readonly #machine: CounterMachine;
  readonly #node: number;
  readonly #stampMs: number;
  #number = 0;

  constructor(machine: CounterMachine, node: number, stampMs: number) {
    this.#machine = machine;
    this.#node = node;
    this.#stampMs = stampMs;
  }

  write(commands: readonly Command[]): void {
    for (let from = 0; from < commands.length; from += commandsMax) {
      const builder = new RecordBuilder();
      for (const command of commands.slice(from, from + commandsMax)) builder.command(command);
      const origin = { node: this.#node, incarnation: 1, number: ++this.#number, epoch: this.#machine.epoch };
      this.#machine.apply(lsn(this.#machine.appliedLsn + 1), builder.finish(origin, this.#stampMs));
    }
  }
}
