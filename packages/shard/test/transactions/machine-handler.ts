/**
 * A shard without a log: each command is its own record, applied at once. Implements only the part of a request handler
 * that coordinators need.
 */
import { type Clock, type Lsn, QuipuError } from "@quipu/core";
import {
  type Command,
  commandWaits,
  commandWasRun,
  CounterMachine,
  featureLevelMax,
  type OutcomeValue,
  RecordBuilder,
  type Resumed,
  type RunOutcome,
} from "@quipu/state";
import type { Caller, HandlerRequest, ReplicaHandler } from "../../src/mod.ts";
import { ReturnedError } from "../../src/requests/caller.ts";

export class MachineHandler {
  readonly machine: CounterMachine;
  readonly #clock: Clock;
  readonly #builder = new RecordBuilder();
  /** Waiting callers, by record. */
  readonly #waiting = new Map<number, Answer>();
  #number = 0;
  /** The clock that timestamps its records is ahead by this time. */
  aheadMs = 0;
  /** The shard has no quorum. */
  isAway = false;
  commandBytesMax = 64 * 1024 * 1024;

  constructor(clock: Clock, machine: CounterMachine = new CounterMachine()) {
    this.#clock = clock;
    this.machine = machine;
  }

  get handler(): ReplicaHandler {
    return this as unknown as ReplicaHandler;
  }

  stampNowMs(): number {
    return this.#clock.wallMs() + this.aheadMs;
  }

  submit(caller: Caller, tag: number, request: HandlerRequest): void {
    if (request.type !== "write") throw new Error(`coordinators only write; this is ${request.type}`);
    this.write(caller, tag, request.command);
  }

  write(caller: Caller, tag: number, command: Command): void {
    if (this.isAway) {
      queueMicrotask(() => caller.fail(tag, new QuipuError("NOQUORUM", "the shard is away")));
      return;
    }
    if (this.#builder.command(command, this.commandBytesMax) < 0) {
      queueMicrotask(() => caller.fail(tag, new QuipuError("VALUE_TOO_LARGE", "the command is too long")));
      return;
    }
    this.#append((outcome) => {
      if (outcome instanceof ReturnedError) caller.fail(tag, outcome);
      else caller.deliver(tag, outcome);
    });
  }

  /** Advances the time without commands, as on a real shard: due events happen. */
  tick(): void {
    this.#append(() => {});
  }

  #append(answer: Answer): void {
    const id = { node: 1, incarnation: 1, number: ++this.#number, epoch: this.machine.epoch };
    const record = this.#builder.finish(id, this.stampNowMs(), featureLevelMax).slice();
    queueMicrotask(() => this.#apply(record, answer));
  }

  #apply(record: Uint8Array, answer: Answer): void {
    const { machine } = this;
    const position = machine.appliedLsn + 1;
    const admission = machine.beginRecord(position as Lsn, record);
    if (admission === "void") return answer(new ReturnedError());
    if (admission !== "apply") throw new Error(`record ${position} is ${admission}`);
    const told: (() => void)[] = [];
    if (machine.remainingCommands > 0) {
      const kind = machine.applyNext();
      if (kind === commandWaits) this.#waiting.set(position, answer);
      else {
        const outcome = kind === commandWasRun ? single(machine.run) : machine.outcome;
        told.push(() => answer(outcome));
      }
    }
    for (let resumed = machine.resumeNext(); resumed !== undefined; resumed = machine.resumeNext()) {
      const waiter = this.#waiting.get(resumed.lsn);
      this.#waiting.delete(resumed.lsn);
      const outcome = outcomeOf(resumed);
      told.push(() => waiter?.(outcome));
    }
    machine.endRecord();
    for (const tell of told) tell();
  }
}

type Answer = (outcome: OutcomeValue | ReturnedError) => void;

function outcomeOf(resumed: Resumed): OutcomeValue | ReturnedError {
  if (resumed.type === "returned") return new ReturnedError();
  return resumed.type === "run" ? single(resumed.run) : resumed.outcome;
}

function single({ first, admitted, rejection }: RunOutcome): OutcomeValue {
  return admitted === 1 ? { type: "integer", value: first } : { type: "error", code: rejection };
}
