/**
 * Two shards and a naive model of them, with plain commands and transactions in any order, repeated steps, restarts and
 * passing time. Every answer and read of a shard is compared with the model. A transaction must be applied whole or not
 * at all, never pass a bound, never change its decision, and leave no key reserved forever.
 */
import { int64FromBigInt, type Int64 } from "@quipu/core";
import type { TransactionId } from "@quipu/tables/common/transaction-id";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import type { MachineOptions } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import type { TransactionStep } from "../../src/record/step-commands.ts";
import { bytes } from "../bench.ts";
import { must } from "./rule.ts";
import { workOf } from "./shard-bench.ts";
import { type Entry, type Planned, ShardPicture } from "./shard-picture.ts";
import { TwinShard } from "./twin-shard.ts";

const shardCount = 2;
const lifetimeMs = 2_000;

export interface Plan {
  /** On the primary and on the other shard. */
  readonly branches: readonly [readonly Planned[], readonly Planned[]];
}

export interface Action {
  readonly type: "advance" | "again" | "abort" | "plain" | "restart" | "wait";
  readonly transaction: number;
  readonly shard: number;
  readonly operation: Planned;
  readonly ms: number;
}

interface Running {
  readonly plan: Plan;
  readonly id: TransactionId;
  readonly startedAtMs: number;
  readonly deadlineMs: number;
  vote: "none" | "waits" | "yes" | "no" | "over";
  decision: "committed" | "aborted" | undefined;
  decidedAtMs: number;
  /** The entries that the participant has promised in its vote. */
  promised: ReadonlyMap<string, Entry | undefined>;
  readonly steps: { readonly shard: number; readonly step: TransactionStep }[];
}

export class World {
  readonly shards: readonly TwinShard[];
  readonly pictures: readonly ShardPicture[];
  readonly #running = new Map<number, Running>();
  #nowMs = 1_000;

  constructor(options: MachineOptions) {
    this.shards = Array.from({ length: shardCount }, () => new TwinShard(options));
    this.pictures = this.shards.map(() => new ShardPicture());
    for (const shard of [0, 1]) {
      this.#plain(shard, { type: "add", key: "a", amount: 5 });
      this.#tell(shard, { type: "setKeyRule", database: 0, key: bytes("a"), change: { minimum: 0, maximum: 10 } });
    }
  }

  act(action: Action, plans: readonly Plan[]): void {
    const number = action.transaction % plans.length;
    const running = this.#running.get(number);
    switch (action.type) {
      case "advance":
        if (running === undefined) this.#begin(number, plans[number] as Plan);
        else this.#advance(running);
        break;
      case "again": {
        const again = running?.steps[action.ms % running.steps.length];
        if (running !== undefined && again !== undefined) this.#repeat(running, again);
        break;
      }
      case "abort":
        if (running?.decision === undefined && running !== undefined) this.#resolve(running);
        break;
      case "plain":
        this.#plain(action.shard, action.operation);
        break;
      case "restart":
        this.shards[action.shard]?.restart();
        break;
      default:
        this.#wait(action.ms);
    }
    this.#compare();
  }

  /** Runs every transaction to its end. Afterwards no key may be reserved, and no transaction half applied. */
  end(): void {
    for (let turn = 0; turn < 3; turn++) {
      for (const running of this.#running.values()) {
        if (running.decision === undefined) this.#resolve(running);
        this.#advance(running);
      }
      this.#wait(6_000);
      this.#compare();
    }
    for (const shard of this.shards) must(shard.machine.keysWithIntents === 0, "something is held for ever");
    for (const shard of this.shards) must(shard.machine.nextDueMs === Infinity, "time has to go on for nothing");
  }

  #begin(number: number, plan: Plan): void {
    const id = { primarySlot: 1, node: 1, incarnation: 1, number };
    const times = { startedAtMs: this.#nowMs, deadlineMs: this.#nowMs + lifetimeMs };
    const running: Running = {
      plan,
      id,
      ...times,
      vote: "none",
      decision: undefined,
      decidedAtMs: 0,
      promised: new Map(),
      steps: [],
    };
    this.#running.set(number, running);
    this.#advance(running);
  }

  /** Takes the next step of the transaction's coordinator. */
  #advance(running: Running): void {
    const { id, startedAtMs, deadlineMs, plan } = running;
    const head = { transaction: id, startedAtMs, deadlineMs, participants: [0, 1], once: null };
    if (running.vote === "waits") return;
    if (running.decision !== undefined) {
      if (running.vote === "over") return;
      const { decidedAtMs } = running;
      const commit = running.decision === "committed";
      this.#finished(
        running,
        this.#step(running, 1, { type: "finish", transaction: id, deadlineMs, commit, decidedAtMs }),
      );
    } else if (running.vote === "none") {
      const work = workOf(plan.branches[1].map(operationOf));
      const step = { type: "prepare", ...head, work, protocol: "two", remembers: false } as const;
      const answer = this.#step(running, 1, step);
      if (answer === "waits") running.vote = "waits";
      else this.#voted(running, answer);
    } else if (running.vote === "no") this.#resolve(running);
    else {
      const step = {
        type: "decide",
        ...head,
        work: workOf(plan.branches[0].map(operationOf)),
        preparedAtMs: 0,
      } as const;
      const answer = this.#step(running, 0, step);
      if (answer !== "waits") this.#decided(running, answer);
    }
  }

  #voted(running: Running, answer: StepAnswer): void {
    const picture = this.pictures[1] as ShardPicture;
    running.vote = answer.type === "prepared" ? "yes" : "no";
    if (answer.type !== "prepared") {
      if (answer.type !== "refused") return;
      must(picture.tryAll(running.plan.branches[1]) === undefined, "refused without a reason");
      return picture.refused();
    }
    const after = picture.tryAll(running.plan.branches[1]);
    must(after !== undefined, "prepared what does not fit");
    running.promised = picture.reserve(running.id.number, running.plan.branches[1], after ?? new Map());
  }

  #decided(running: Running, answer: StepAnswer): void {
    if (answer.type !== "committed") {
      running.decision = "aborted";
      return;
    }
    const picture = this.pictures[0] as ShardPicture;
    if (running.decision === undefined) {
      const after = picture.tryAll(running.plan.branches[0]);
      must(after !== undefined, "committed what does not fit");
      picture.put(after ?? new Map());
    }
    must(running.decision !== "aborted", "a decision was changed");
    running.decision = "committed";
    running.decidedAtMs = answer.decidedAtMs;
  }

  #finished(running: Running, answer: StepAnswer | "waits"): void {
    if (running.vote === "yes") must(answer !== "waits" && answer.type === running.decision, "half a transaction");
    const picture = this.pictures[1] as ShardPicture;
    if (running.vote === "yes") picture.release(running.id.number, running.decision === "committed");
    running.vote = "over";
  }

  #resolve(running: Running): void {
    const { id: transaction, deadlineMs } = running;
    const answer = this.#step(running, 0, { type: "resolve", transaction, deadlineMs });
    must(answer !== "waits" && answer.type !== "committed", "a commitment that nobody has made");
    running.decision = "aborted";
  }

  /** Repeats a step, which must change nothing. */
  #repeat(running: Running, { shard, step }: Running["steps"][number]): void {
    // After the end, a repeated prepare could pass for the first one; its coordinator never sends one twice.
    if (step.type === "prepare" && running.vote !== "yes") return;
    if (step.type === "decide" && running.decision === undefined) return;
    const answer = this.#tellStep(shard, step);
    if (answer === "waits" || step.type !== "decide") return;
    if (running.decision === "aborted") must(answer.type !== "committed", "an abort was changed");
  }

  #step(running: Running, shard: number, step: TransactionStep): StepAnswer | "waits" {
    running.steps.push({ shard, step });
    return this.#tellStep(shard, step);
  }

  #tellStep(shard: number, step: TransactionStep): StepAnswer | "waits" {
    const bench = this.shards[shard] as TwinShard;
    this.#settle();
    this.pictures[shard]?.passTime(this.#nowMs);
    const answer = bench.step(step, this.#nowMs);
    this.#behind.push(() => this.#resumed(shard));
    return answer;
  }

  /** Waiting commands run after the step, so the model applies them after the step too. */
  readonly #behind: (() => void)[] = [];

  #resumed(shard: number): void {
    const picture = this.pictures[shard] as ShardPicture;
    for (const { lsn, outcome, answer } of (this.shards[shard] as TwinShard).takeResumed()) {
      if (answer === undefined) {
        picture.resumed(lsn, outcome);
        continue;
      }
      const running = [...this.#running.values()].find(({ steps }) =>
        steps.some(({ step }) => step === this.#waiting(shard, lsn)),
      );
      if (running === undefined) continue;
      if (shard === 1 && running.vote === "waits") this.#voted(running, answer);
      else if (shard === 0) this.#decided(running, answer);
    }
  }

  #waiting(shard: number, lsn: number): TransactionStep | undefined {
    return this.shards[shard]?.waitingSteps.get(lsn);
  }

  #plain(shard: number, planned: Planned): void {
    const picture = this.pictures[shard] as ShardPicture;
    this.#settle();
    picture.passTime(this.#nowMs);
    const { lsn, outcome } = this.#tell(shard, operationOf(planned));
    picture.plain(lsn, planned, outcome, this.#nowMs);
    this.#behind.push(() => this.#resumed(shard));
    this.#settle();
  }

  #tell(shard: number, operation: Operation): { readonly lsn: number; readonly outcome: string } {
    return (this.shards[shard] as TwinShard).plain(operation, this.#nowMs);
  }

  #wait(ms: number): void {
    this.#settle();
    this.#nowMs += ms;
    for (const [shard, bench] of this.shards.entries()) {
      this.pictures[shard]?.passTime(this.#nowMs);
      bench.tickTo(this.#nowMs);
      this.#behind.push(() => this.#resumed(shard));
    }
  }

  #settle(): void {
    for (const each of this.#behind.splice(0)) each();
  }

  #compare(): void {
    this.#settle();
    for (const [shard, bench] of this.shards.entries()) this.pictures[shard]?.compare((key) => bench.value(key));
  }
}

function operationOf({ type, key, amount }: Planned): Operation {
  const on = { database: 0, key: bytes(key) };
  if (type === "get") return { type, ...on };
  if (type === "add") return { type, ...on, delta: int64FromBigInt(BigInt(amount)) as Int64 };
  const expiry =
    type === "expiring" ? ({ type: "in", ms: Math.abs(amount) * 100 + 1 } as const) : ({ type: "clear" } as const);
  return { type: "set", ...on, value: bytes(String(amount)), condition: "always", returnPrevious: false, expiry };
}
