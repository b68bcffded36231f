/** Shards on a test bench: steps in; answers, and the outcomes of waiting commands, out. */
import type { Int64 } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import type { RunOutcome } from "@quipu/tables/common/outcome";
import type { TransactionId } from "@quipu/tables/common/transaction-id";
import { decodeStepAnswer, type StepAnswer } from "@quipu/tables/transactions/answers";
import type { CounterMachine, MachineOptions } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command } from "../../src/record/command.ts";
import type {
  BranchWork,
  Condition,
  DecideCommand,
  FinishCommand,
  PrepareCommand,
  TransactionStep,
} from "../../src/record/step-commands.ts";
import { Bench, bytes, type Plain, plain } from "../bench.ts";

export const add = (key: string, delta: Int64): Operation => ({ type: "add", database: 0, key: bytes(key), delta });
export const get = (key: string): Operation => ({ type: "get", database: 0, key: bytes(key) });
export const remove = (...keys: string[]): Operation => ({ type: "delete", database: 0, keys: keys.map(bytes) });
export const set = (key: string, value: string, ms?: number): Operation => ({
  type: "set",
  database: 0,
  key: bytes(key),
  value: bytes(value),
  condition: "always",
  returnPrevious: false,
  expiry: ms === undefined ? { type: "clear" } : { type: "in", ms },
});
export const bound = (key: string, minimum: Int64, maximum: Int64): Operation => ({
  type: "setKeyRule",
  database: 0,
  key: bytes(key),
  change: { minimum, maximum },
});

/** Transaction `number`, which is the older the lower its number. */
export const id = (number: number): TransactionId => ({
  primarySlot: keySlot(bytes("a")),
  node: 1,
  incarnation: 1,
  number,
});

export const deadlineMs = 10_000;

export function workOf(operations: readonly Operation[], more: Partial<BranchWork> = {}): BranchWork {
  const indexes = operations.map((_, index) => index);
  return { watches: [], conditions: [], atomicity: "all", operations, indexes, ...more };
}

export function prepare(
  number: number,
  operations: readonly Operation[],
  more: Partial<PrepareCommand> = {},
): PrepareCommand {
  return {
    type: "prepare",
    transaction: id(number),
    startedAtMs: number,
    deadlineMs,
    work: workOf(operations),
    protocol: "two",
    participants: [1, 2],
    remembers: false,
    once: null,
    ...more,
  };
}

export function decide(
  number: number,
  operations: readonly Operation[],
  more: Partial<DecideCommand> = {},
): DecideCommand {
  const work = workOf(operations);
  return {
    type: "decide",
    transaction: id(number),
    startedAtMs: number,
    deadlineMs,
    work,
    participants: [1, 2],
    once: null,
    preparedAtMs: 0,
    ...more,
  };
}

export const finish = (number: number, commit: boolean): FinishCommand => ({
  type: "finish",
  transaction: id(number),
  deadlineMs,
  commit,
  decidedAtMs: 1,
});

export const exists = (key: string, expected: boolean): Condition => ({
  type: "exists",
  database: 0,
  key: bytes(key),
  expected,
});

export class ShardBench extends Bench {
  /** The outcomes of commands that waited, each with the record that it came in. */
  readonly resumed: [number, Plain][] = [];

  constructor(options: MachineOptions = {}, machine?: CounterMachine) {
    super(options, machine);
  }

  protected override behindRecord(): void {
    const { machine } = this;
    for (let resumed = machine.resumeNext(); resumed !== undefined; resumed = machine.resumeNext()) {
      if (resumed.type === "returned") this.resumed.push([resumed.lsn, "returned"]);
      else this.resumed.push([resumed.lsn, resumed.type === "run" ? sums(resumed.run) : plain(resumed.outcome)]);
    }
  }

  step(step: TransactionStep): StepAnswer | "waits" {
    this.builder.command(step);
    this.begin();
    const waits = this.machine.applyNext() === 2;
    const answer = waits ? "waits" : decodeStepAnswer(this.machine.outcome);
    this.rest();
    return answer;
  }

  /** Commands that waited and have their outcome, since the last call. */
  takeResumed(): [number, Plain][] {
    return this.resumed.splice(0);
  }

  /** Returns a bench with the same state, loaded from a snapshot. */
  restored(options: MachineOptions = {}): ShardBench {
    const copy = new ShardBench({ ...options, seed: 5 });
    for (const { key, value } of this.machine.snapshot()) copy.machine.loadEntry(key, value);
    copy.machine.finishLoad("snapshot");
    copy.lsn = this.lsn;
    copy.number = this.number;
    copy.timeMs = this.timeMs;
    copy.level = this.level;
    return copy;
  }

  write(command: Command): Plain {
    return this.run(command);
  }
}

function sums({ first, delta, count, admitted, rejection }: RunOutcome): Plain {
  return Array.from({ length: count }, (_, index) =>
    index < admitted ? (BigInt(first) + BigInt(delta) * BigInt(index)).toString() : rejection,
  );
}
