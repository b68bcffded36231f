/** A machine with plans on a test bench, for directed tests on the customer `acme`. */
import type { PlansFile } from "@quipu/core";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { commandWaits, type CounterMachine, type MachineOptions } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import { bytes, type Plain } from "../bench.ts";
import { ShardBench } from "../transactions/shard-bench.ts";
import { grant } from "./hold-commands.ts";
import * as commands from "./plan-commands.ts";
import { type AdmitWords, type Answer, answerOf, type ReportWords, rowsOf } from "./plan-commands.ts";
import { PlanNode } from "./plan-node.ts";
import { periodsOf } from "./plan-periods.ts";

export const hourMs = 3_600_000;
export const dayMs: number = 24 * hourMs;
/** The time at which each bench starts. */
export const startMs: number = Date.UTC(2027, 0, 10);

export class PlanBench extends ShardBench {
  readonly node: PlanNode = new PlanNode(this);
  /** The sender of the next operations: see `senderOf`. */
  sender: string | undefined;

  constructor(file?: PlansFile, options: MachineOptions = {}, machine?: CounterMachine) {
    super(options, machine);
    this.timeMs = startMs;
    if (file !== undefined) this.apply(file);
  }

  apply(file: PlansFile): void {
    const { rules, version } = this.machine.rules.list;
    const adopted = this.run(commands.adoptPlans(rules, version + 1, file));
    if (adopted !== "1") throw new Error(`the plans got ${JSON.stringify(adopted)}`);
    this.run({ type: "settleWindows", database: null, version: version + 1 });
  }

  send(operation: Operation): OutcomeValue {
    this.builder.command(operation, Infinity, this.sender);
    this.begin();
    if (this.machine.applyNext() === commandWaits) throw new Error(`${operation.type} waits`);
    const outcome = structuredClone(this.machine.outcome);
    this.rest();
    return outcome;
  }

  #decide(operation: Operation): Answer {
    return answerOf(this.node.complete(operation, this.send(operation)) as OutcomeValue);
  }

  admit(words: AdmitWords = {}, customer: string = "acme"): Answer {
    return this.#decide(commands.admit(customer, words));
  }

  report(id: string, words: ReportWords = {}, customer: string = "acme"): Answer {
    return this.#decide(commands.report(customer, id, words));
  }

  /** Returns the verdict on a request with a known number of tokens. */
  use(tokens: number): Plain {
    return this.admit({ use: { tokens } }).verdict;
  }

  /** Returns the verdict on a job with an estimate of tokens. */
  start(id: string, tokens: number, forMs: number = dayMs): Plain {
    return this.admit({ id, estimate: { tokens }, forMs }).verdict;
  }

  end(id: string, tokens: number): Plain {
    return this.report(id, { step: "finish", total: { tokens } }).verdict;
  }

  setPlan(plan: string | null): Plain {
    return this.run(commands.setPlan("acme", plan));
  }

  grant(id: string, amount: number, expiresAtMs: number | null = null): void {
    this.run(grant("api:credit:{acme}", id, amount, expiresAtMs));
  }

  setMaximum(key: string, maximum: number): void {
    this.run({ type: "setKeyRule", database: 0, key: bytes(key), change: { maximum } });
  }

  get credit(): number {
    return Number(this.get("api:credit:{acme}"));
  }

  rows(customer: string = "acme"): Answer["rows"] {
    return rowsOf((this.read(commands.limits(customer)) as Plain[]).slice(2));
  }

  /** Returns each period as `included paid debt`, and then `final` if it is. */
  invoice(limit?: string): string[] {
    return periodsOf(this.machine, "acme", limit).map(
      ({ included, paid, debt, isFinal }) => `${included} ${paid} ${debt}${isFinal ? " final" : ""}`,
    );
  }

  tickTo(timeMs: number): void {
    this.tick(timeMs - this.timeMs);
  }
}
