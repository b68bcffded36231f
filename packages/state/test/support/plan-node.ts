/** Does a node's part in a decision under shared limits, for a test that has one machine. */
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { CounterMachine } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import { needsShared } from "../../src/plans/head.ts";
import { decideShared, recoverShared, type SharedSteps } from "../../src/plans/shared-steps.ts";
import { bytes } from "../bench.ts";

export interface Shard {
  readonly machine: CounterMachine;
  /** Applies an operation in a record of its own. */
  send(operation: Operation): OutcomeValue;
}

const ticketMs = 3_000;

export class PlanNode {
  readonly #shard: Shard;
  #ids = 0;

  constructor(shard: Shard) {
    this.#shard = shard;
  }

  /** Returns the client's answer to an operation with this outcome, or undefined if the node dies after `stepsMax` steps. */
  complete(operation: Operation, outcome: OutcomeValue, stepsMax: number = Infinity): OutcomeValue | undefined {
    if ((operation.type !== "admit" && operation.type !== "report") || !needsShared(outcome)) return outcome;
    const node = {
      uniqueId: () => bytes(`node-${++this.#ids}`),
      untilMs: () => this.#shard.machine.logTimeMs + ticketMs,
    };
    return this.#run(decideShared(operation, node, outcome), stepsMax);
  }

  /** Brings the overdue tickets and parts up to date, and returns their number. */
  recover(): number {
    const overdue = [...this.#shard.machine.overdueHoldParts];
    for (const { name, primary } of overdue) this.#run(recoverShared(name, primary.key.slice()), Infinity);
    return overdue.length;
  }

  #run<Result>(steps: SharedSteps<Result>, stepsMax: number): Result | undefined {
    let step = steps.next();
    for (let count = 0; step.done !== true; count++) {
      if (count === stepsMax) return undefined;
      step = steps.next(this.#shard.send(step.value));
    }
    return step.value;
  }
}
