/** A machine on a test bench: commands in, outcomes as plain values out. */
import type { Lsn } from "@quipu/core";
import { featureLevelMax } from "@quipu/tables/common/feature-level";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { commandWaits, commandWasRun, type CounterMachine, type MachineOptions } from "../src/machine/machine.ts";
import { checkedMachine } from "./support/checked-machine.ts";
import type { ReadOperation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { RecordBuilder } from "../src/record/record.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function bytes(text: string): Uint8Array {
  return encoder.encode(text);
}

export type Plain = string | null | readonly Plain[];

/** Integers and bytes as text, nil as null, ok as "OK", errors as their code. */
export function plain(outcome: OutcomeValue): Plain {
  switch (outcome.type) {
    case "ok":
      return "OK";
    case "nil":
      return null;
    case "integer":
      return outcome.value.toString();
    case "bytes":
      return decoder.decode(outcome.value);
    case "error":
      return outcome.code;
    case "array":
      return outcome.items.map(plain);
  }
}

export class Bench {
  readonly machine: CounterMachine;
  readonly builder: RecordBuilder = new RecordBuilder();
  lsn = 0;
  number = 0;
  timeMs = 1_000;
  /** The feature level of the next records. */
  level: number = featureLevelMax;

  constructor(options: MachineOptions = {}, machine: CounterMachine = checkedMachine(options)) {
    this.machine = machine;
  }

  finish(): Uint8Array {
    const { epoch } = this.machine;
    return this.builder.finish({ node: 1, incarnation: 1, number: ++this.number, epoch }, this.timeMs, this.level);
  }

  begin(): void {
    const admission = this.machine.beginRecord(++this.lsn as Lsn, this.finish());
    if (admission !== "apply") throw new Error(`record ${this.lsn} is ${admission}`);
  }

  /** Applies what is in the builder. */
  applyAll(): Plain[] {
    this.begin();
    return this.rest();
  }

  /** Outcomes of the commands left in the record; a run of n gives n. */
  rest(): Plain[] {
    const outcomes: Plain[] = [];
    const { machine } = this;
    while (machine.remainingCommands > 0) {
      const where = machine.applyNext();
      if (where !== commandWasRun) {
        outcomes.push(where === commandWaits ? "waits" : plain(machine.outcome));
        continue;
      }
      const { first, delta, count, admitted, rejection } = machine.run;
      for (let index = 0; index < count; index++) {
        outcomes.push(index < admitted ? (BigInt(first) + BigInt(delta) * BigInt(index)).toString() : rejection);
      }
    }
    this.behindRecord();
    machine.endRecord();
    return outcomes;
  }

  /** A hook that runs between the last command of a record and its end. */
  protected behindRecord(): void {}

  /** One command in a record of its own. */
  run(command: Command): Plain {
    this.builder.command(command);
    return this.applyAll()[0] as Plain;
  }

  /** Applies an empty record, to advance log time. */
  tick(ms: number): void {
    this.timeMs += ms;
    this.applyAll();
  }

  read(operation: ReadOperation): Plain {
    return plain(this.machine.read(operation));
  }

  get(key: string): Plain {
    return this.read({ type: "get", database: 0, key: bytes(key) });
  }
}
