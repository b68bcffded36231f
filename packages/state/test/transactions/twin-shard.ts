/** Two copies of a shard that must stay equal: one restarts from snapshots now and then, and the other never does. */
import type { Lsn } from "@quipu/core";
import { featureLevelMax } from "@quipu/tables/common/feature-level";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { decodeStepAnswer, type StepAnswer } from "@quipu/tables/transactions/answers";
import { commandWaits, commandWasRun, CounterMachine, type MachineOptions } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command } from "../../src/record/command.ts";
import { RecordBuilder } from "../../src/record/record.ts";
import type { TransactionStep } from "../../src/record/step-commands.ts";
import { intentLines } from "../../src/testing/intent-table.ts";
import { bytes, plain } from "../bench.ts";
import { must } from "./rule.ts";
import { checkedMachine } from "../support/checked-machine.ts";
import { applyFromFiles } from "../support/files-ahead.ts";

export interface ResumedCommand {
  readonly lsn: number;
  readonly outcome: string;
  /** The answer, if the command is a step. */
  readonly answer: StepAnswer | undefined;
}

export class TwinShard {
  machine: CounterMachine;
  readonly #twin: CounterMachine;
  readonly #options: MachineOptions;
  readonly #builder = new RecordBuilder();
  #lsn = 0;
  #resumed: ResumedCommand[] = [];
  /** By the record they came in. */
  readonly waitingSteps = new Map<number, TransactionStep>();

  constructor(options: MachineOptions) {
    this.#options = options;
    this.machine = checkedMachine(options);
    this.#twin = new CounterMachine(options);
  }

  restart(): void {
    const restored = checkedMachine({ ...this.#options, seed: this.#lsn });
    for (const { key, value } of this.machine.snapshot()) restored.loadEntry(key, value);
    restored.finishLoad();
    this.machine = restored;
  }

  /** One record with one command, or with none. */
  #apply(command: Command | undefined, timeMs: number): OutcomeValue | "waits" | "nothing" {
    if (command !== undefined) this.#builder.command(command);
    const lsn = ++this.#lsn as Lsn;
    const record = this.#builder.finish({ node: 1, incarnation: 1, number: lsn }, timeMs, featureLevelMax);
    applyFromFiles(this.#twin, lsn, record);
    const { machine } = this;
    machine.beginRecord(lsn, record);
    const result = machine.remainingCommands === 0 ? undefined : machine.applyNext();
    const outcome = result === undefined ? "nothing" : result === commandWaits ? "waits" : outcomeOf(machine, result);
    for (let resumed = machine.resumeNext(); resumed !== undefined; resumed = machine.resumeNext()) {
      const value = resumed.type === "outcome" ? resumed.outcome : outcomeOf(machine, commandWasRun);
      const answer = this.waitingSteps.has(resumed.lsn) ? decodeStepAnswer(value) : undefined;
      this.#resumed.push({ lsn: resumed.lsn, outcome: String(plain(value)), answer });
    }
    machine.endRecord();
    must(machine.stateHash() === this.#twin.stateHash(), "a restart has changed the state");
    must(intentLines(machine).join() === intentLines(this.#twin).join(), "a restart has changed the intents");
    return outcome;
  }

  step(step: TransactionStep, timeMs: number): StepAnswer | "waits" {
    const outcome = this.#apply(step, timeMs);
    if (typeof outcome !== "string") return decodeStepAnswer(outcome);
    this.waitingSteps.set(this.#lsn, step);
    return "waits";
  }

  plain(operation: Operation, timeMs: number): { readonly lsn: number; readonly outcome: string } {
    const outcome = this.#apply(operation, timeMs);
    return { lsn: this.#lsn, outcome: typeof outcome === "string" ? outcome : String(plain(outcome)) };
  }

  tickTo(timeMs: number): void {
    this.#apply(undefined, timeMs);
  }

  takeResumed(): readonly ResumedCommand[] {
    const resumed = this.#resumed;
    this.#resumed = [];
    return resumed;
  }

  value(key: string): string {
    return String(plain(this.machine.read({ type: "get", database: 0, key: bytes(key) })));
  }
}

function outcomeOf(machine: CounterMachine, result: 0 | 1): OutcomeValue {
  if (result !== commandWasRun) return machine.outcome;
  const { admitted, first, rejection } = machine.run;
  return admitted === 1 ? { type: "integer", value: first } : { type: "error", code: rejection };
}
