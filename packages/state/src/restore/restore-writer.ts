/**
 * Applies the changes of a restore, or of the recovery of a shard, as ordinary records. They are in no log: the resulting
 * state is stored, and the log begins above it.
 */
import { invariant, lsn } from "@quipu/core";
import type { CounterMachine } from "../machine/machine.ts";
import type { Command } from "../record/command.ts";
import { RecordBuilder } from "../record/record.ts";

/** The maximum number of commands in one record. */
const commandsMax = 1_000;
/**
 * The time for which a command waits for a key that a transaction has reserved: thirty years. Nobody would repeat it, and
 * log time leaps ahead before the transaction can end.
 */
const waitingMsMax = 1_000_000_000_000;

export class RestoreWriter {
  readonly #machine: CounterMachine;
  readonly #writer: { readonly node: number; readonly incarnation: number };
  #stampMs: number;
  #number = 0;

  constructor(machine: CounterMachine, node: number, stampMs: number) {
    this.#machine = machine;
    this.#writer = { node, incarnation: machine.currentIncarnation(node) + 1 };
    this.#stampMs = stampMs;
  }

  write(commands: readonly Command[]): void {
    for (let from = 0; from < commands.length; from += commandsMax)
      this.#apply(this.#machine.appliedLsn + 1, commands.slice(from, from + commandsMax));
  }

  /** Moves the state to a later position, with an empty record. */
  jumpTo(position: number): void {
    this.#apply(position, []);
  }

  /** Moves log time ahead to `timeMs`, which ends what is due by then. */
  advanceTo(timeMs: number): void {
    this.#stampMs = timeMs;
    this.jumpTo(this.#machine.appliedLsn + 1);
  }

  /** Raises the feature level of the state, with an empty record. */
  raiseLevel(level: number): void {
    this.#apply(this.#machine.appliedLsn + 1, [], level);
  }

  #apply(position: number, commands: readonly Command[], level?: number): void {
    const [machine, builder] = [this.#machine, new RecordBuilder()];
    for (const command of commands) builder.command(command);
    const origin = { ...this.#writer, number: ++this.#number, epoch: machine.epoch };
    const usual = { ...machine.limits };
    Object.assign(machine.limits, { waitingMsMax });
    const admission = machine.apply(lsn(position), builder.finish(origin, this.#stampMs, level));
    Object.assign(machine.limits, usual);
    invariant(admission === "apply", `B4: the restore's own record at ${position} is ${admission}`);
  }
}
