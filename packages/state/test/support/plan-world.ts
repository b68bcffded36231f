/** Applies the records of a generated test of plans to a machine, its twin, the model and the ledgers, and compares them. */
import { invariant, lsn } from "@quipu/core";
import { type Expected, Model } from "@quipu/state/testing";
import { featureLevelMax } from "@quipu/tables/common/feature-level";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { allWindows } from "../../src/access/window-history.ts";
import { isTimeInDoubt } from "../../src/access/time-in-doubt.ts";
import type { CounterMachine, MachineOptions } from "../../src/machine/machine.ts";
import type { Operation, ReadOperation } from "../../src/operations/operations.ts";
import { headOf, questionOf } from "../../src/plans/head.ts";
import { RecordBuilder } from "../../src/record/record.ts";
import { bytes, type Plain, plain } from "../bench.ts";
import { checkedMachine } from "./checked-machine.ts";
import { textOf } from "./fields.ts";
import { Feed, refusalRetentionMs } from "./harness.ts";
import { exportAndImport, merge, split } from "./moves.ts";
import { answerOf, limits } from "./plan-commands.ts";
import { Ledger } from "./plan-ledger.ts";
import { PlanNode } from "./plan-node.ts";
import { periodsOf, totalsOf } from "./plan-periods.ts";
import { shown } from "./views.ts";

export const customers: readonly string[] = ["a", "b"];

export interface WorldOptions {
  /** True if a record ends only one entry of each table. Holds then come back later than in the model. */
  readonly hasBacklog: boolean;
  readonly hasModel: boolean;
  readonly note: (event: string) => void;
}

const isDecision = ({ type }: Operation): boolean => type === "admit" || type === "report";

export class PlanWorld {
  readonly #options: WorldOptions;
  readonly #limits: MachineOptions;
  #feed: Feed;
  /** Is often loaded from a snapshot, and gets a read in place of each refused decision. */
  #twin: CounterMachine;
  readonly #model: Model | undefined;
  readonly ledgers: ReadonlyMap<string, Ledger>;
  readonly node: PlanNode = new PlanNode(this);
  /** What has happened, for the message of a failure. */
  readonly trace: string[] = [];
  timeMs: number = Date.UTC(2027, 0, 10);
  /** How far the clock of the next records is ahead of log time. */
  aheadMs = 0;
  sender: string | undefined;
  wasFlushed = false;

  constructor(options: WorldOptions) {
    this.#options = options;
    this.#limits = options.hasBacklog ? { expiriesPerRecordMax: 1 } : {};
    this.#feed = new Feed(checkedMachine(this.#limits));
    this.#twin = checkedMachine({ ...this.#limits, seed: 5 });
    this.#model = options.hasModel ? new Model(refusalRetentionMs) : undefined;
    this.ledgers = new Map(customers.map((customer) => [customer, new Ledger(customer, options.note)]));
  }

  get machine(): CounterMachine {
    return this.#feed.machine;
  }

  /** Runs operations as clients see them. With `stepsMax`, the node dies after so many steps on the shared limits. */
  run(operations: readonly Operation[], stepsMax?: number): (OutcomeValue | undefined)[] {
    const outcomes = this.#apply(operations).map((outcome, at) =>
      this.node.complete(operations[at] as Operation, outcome, stepsMax),
    );
    const model = this.#model;
    if (model === undefined) return outcomes;
    model.beginRecord({ lsn: this.#feed.position, stampMs: this.timeMs, clockMs: this.#clockMs });
    for (const [at, operation] of operations.entries()) this.#compare(model, operation, outcomes[at] as OutcomeValue);
    model.endRecord();
    return outcomes;
  }

  send(operation: Operation): OutcomeValue {
    return this.#apply([operation])[0] as OutcomeValue;
  }

  get #clockMs(): number {
    return this.aheadMs && this.timeMs + this.aheadMs;
  }

  #recordOf(operations: readonly Operation[]): Uint8Array {
    const builder = new RecordBuilder();
    for (const operation of operations) builder.command(operation, Infinity, this.sender);
    const id = { node: 7, incarnation: 1, number: this.#feed.number, epoch: this.machine.epoch };
    return builder.finish(id, this.timeMs, featureLevelMax, this.#clockMs);
  }

  #apply(operations: readonly Operation[]): OutcomeValue[] {
    const { machine } = this;
    const position = (this.#feed.position = lsn(this.#feed.position + 1));
    this.#feed.number++;
    const isLater = this.timeMs > machine.logTimeMs;
    this.trace.push(`at ${this.timeMs} (+${this.timeMs - machine.logTimeMs}, ahead ${this.aheadMs}, ${this.sender})`);
    invariant(machine.beginRecord(position, this.#recordOf(operations)) === "apply", "a record is not applied");
    if (isLater) for (const ledger of this.ledgers.values()) ledger.check(machine);
    const hadWork: boolean[] = [];
    const outcomes = operations.map((operation) => {
      hadWork.push(hasDueWork(machine));
      this.trace.push(`  ${textOfOperation(operation)}`);
      if (isDecision(operation) && hadWork.at(-1) === true) this.#options.note("a decision in a backlog");
      const outcome = this.#applyNext();
      this.trace.push(`    → ${JSON.stringify(plain(outcome))}`);
      this.#enter(operation, outcome);
      return outcome;
    });
    machine.endRecord();
    const read = { type: "get", database: 0, key: bytes("other") } as const;
    // A refusal may do work that is due anyway: a backlog, or the end of a grant that an earlier command has freed.
    // In a backlog, the size of the record also decides how much of that is done first.
    const forTwin = operations.map((each, at) =>
      !this.#options.hasBacklog && hadWork[at] === false && isRefusal(each, outcomes[at] as OutcomeValue) ? read : each,
    );
    this.#twin.apply(position, this.#recordOf(forTwin));
    invariant(
      this.#twin.stateHash() === machine.stateHash(),
      "a refusal has changed something, or a snapshot lacks something",
    );
    return outcomes;
  }

  #applyNext(): OutcomeValue {
    const { machine } = this;
    if (machine.applyNext() !== 0) return structuredClone(machine.outcome);
    const { admitted, first, rejection } = machine.run;
    return admitted === 1 ? { type: "integer", value: first } : { type: "error", code: rejection };
  }

  #enter(operation: Operation, outcome: OutcomeValue): void {
    const { type } = operation;
    this.wasFlushed ||= type === "flush";
    const keys = "amounts" in operation ? (operation.amounts ?? []).map(({ key }) => key) : [];
    const names = [...keys, ...("key" in operation ? [operation.key] : [])].map(textOf).join();
    for (const [customer, ledger] of this.ledgers) {
      if (names !== "" && !names.includes(`{${customer}}`)) continue;
      const isDone = outcome.type !== "error";
      const isByHand = (type === "add" || type === "settle") && /monthly|credit/.test(names);
      if (isDone && (isByHand || type === "erase" || type === "flush")) {
        ledger.accept(this.machine, operation);
        continue;
      }
      if (type === "grant" && isDone && names.includes("credit") && ledger.granted !== undefined)
        ledger.granted += operation.amount;
      ledger.check(this.machine, operation, outcome);
    }
  }

  #compare(model: Model, operation: Operation, outcome: OutcomeValue): void {
    // The model has no limits of users, and does not know which keys of a decision are in doubt.
    const isOverloaded = outcome.type === "error" && outcome.code === "OVERLOADED";
    if (isOverloaded && (isTimeInDoubt(outcome) ? this.aheadMs > 0 : this.sender !== undefined)) return;
    const ownRows = (reply: Plain): Plain =>
      isDecision(operation) && Array.isArray(reply) ? reply.filter((each) => !String(each).startsWith("all-")) : reply;
    agree(operation, ownRows(plainOf(model.apply(operation))), ownRows(plain(outcome)));
  }

  /** Compares all that a client can read of these customers with the model. */
  compareReads(): void {
    const model = this.#model;
    if (model === undefined) return;
    const keys = new Set([...model.state.counters.keys(), ...model.state.books.keys()].map((name) => name.slice(2)));
    const read = (operation: ReadOperation, view: (reply: Plain) => unknown = (reply) => reply): void =>
      agree(operation, view(plainOf(model.read(operation))), view(plain(this.machine.read(operation))));
    read({ type: "databaseSize", database: 0 });
    for (const customer of [...customers, ":shared"]) read(limits(customer, { key: "k1" }));
    for (const key of keys) {
      // The versions and the holds themselves depend on the steps for the shared limits.
      read({ type: "info", database: 0, key: bytes(key) }, (reply) =>
        (reply as Plain[] | null)?.filter((_, at) => at !== 1 && at !== 9),
      );
      if (model.state.keepOf(0, key) === undefined) continue;
      read({ type: "windows", database: 0, key: bytes(key), range: allWindows }, (reply) =>
        (reply as Plain[][][])[2]?.map((window) => window.slice(0, 5)),
      );
    }
  }

  /** Replaces the twin by a machine that is loaded from a snapshot. */
  reload(): void {
    this.trace.push("reload");
    this.#twin = this.#copy();
  }

  #copy(): CounterMachine {
    const copy = checkedMachine({ ...this.#limits, seed: this.#feed.number });
    for (const { key, value } of this.machine.snapshot()) copy.loadEntry(key, value);
    copy.finishLoad("snapshot");
    return copy;
  }

  /**
   * Returns the totals that a customer would have after these operations. If several periods are open, they share the
   * credit, so only the sum of the paid part and the debt counts.
   */
  totalsAfter(customer: string, operations: readonly Operation[]): string {
    const feed = Object.assign(new Feed(this.#copy()), { number: this.#feed.number, position: this.#feed.position });
    feed.apply(operations, this.timeMs);
    const hasOnePeriod = periodsOf(this.machine, customer).every(
      ({ isFinal, endMs }) => isFinal || endMs > this.timeMs,
    );
    const { included, paid, debt } = totalsOf(periodsOf(feed.machine, customer));
    return [included, paid + debt, hasOnePeriod && debt].join();
  }

  /** Continues on the shard that gets the customers' slots. It can be done once, and not with a backlog. */
  move(how: "split" | "merge" | "export"): void {
    this.trace.push(how);
    this.#feed = { split, merge, export: exportAndImport }[how](this.#feed, []);
    this.reload();
  }
}

function hasDueWork(machine: CounterMachine): boolean {
  const { endings, logTimeMs } = machine["state"];
  return endings.some(({ expiry }) => expiry.nextMs <= logTimeMs);
}

function isRefusal(operation: Operation, outcome: OutcomeValue): boolean {
  if (outcome.type === "error") return isDecision(operation) || operation.type === "setPlan";
  if (isDecision(operation) && questionOf(outcome) !== undefined) return true;
  return operation.type === "admit" && answerOf(headOf(outcome).decision).verdict !== "ALLOWED";
}

const plainOf = (expected: Expected): Plain => plain(expected as OutcomeValue);

function agree(what: Operation, expected: unknown, actual: unknown): void {
  const [left, right] = [JSON.stringify(expected), JSON.stringify(actual)];
  if (left !== right) throw new Error(`${textOfOperation(what)}\n  model   ${left}\n  machine ${right}`);
}

const textOfOperation = (operation: Operation): string =>
  shown(operation)
    .replaceAll(/"\w+":null,?|"database":0,|"/g, "")
    .slice(0, 400);
