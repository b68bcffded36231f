/**
 * Checks the replies to one client. Each must match the history, replies must keep the order of the client's requests,
 * and a read must see every write that was acknowledged before it began.
 */
import type { ReadOperation } from "@quipu/state";
import { counterName } from "@quipu/state/testing";
import { check } from "../failure.ts";
import type { History } from "./history.ts";
import { boundedMaximum } from "./workload.ts";

export class ReplyChecker {
  readonly #history: History;
  /** The record of the client's last reply. Within it, the client's next read must see all steps up to `#floor`. */
  #lsn = 0;
  #floor = 0;
  /** The lowest step that explains the client's last read in this record. Its later writes must be above it. */
  #readStep = -1;

  constructor(history: History) {
    this.#history = history;
  }

  /** Called when the client has lost its connection, which ends the order of its replies. */
  reset(): void {
    this.#lsn = 0;
  }

  /** Checks the reply to a write. Returns the step of the record at which the write took effect. */
  write(lsn: number, text: string, reply: string): number {
    this.#moveTo(lsn);
    const expected = this.#history.takeReply(lsn, text, reply, this.#readStep);
    check(
      expected !== undefined,
      "reply-differs",
      () => `${text} was answered ${reply} from record ${lsn}, which has it not`,
    );
    check(
      expected.reply === reply,
      "reply-differs",
      () => `${text} in record ${lsn} was answered ${reply} instead of ${expected.reply}`,
    );
    check(
      expected.step > this.#readStep,
      "reply-order",
      () => `${text} took effect at ${lsn}.${expected.step}, before a read that it follows (${this.#readStep})`,
    );
    this.#floor = Math.max(this.#floor, expected.step);
    return expected.step;
  }

  /** Checks a pipelined read, which must come after the client's earlier writes. */
  readInOrder(lsn: number, operation: ReadOperation, reply: string): void {
    this.#moveTo(lsn);
    const key = keyOf(operation);
    const { model } = this.#history;
    const points = [this.#floor, ...model.stepsWithin(key, lsn, this.#floor)];
    const found = points.find((step) => model.valueAt(key, { lsn, step }) === reply);
    check(
      found !== undefined,
      "read-differs",
      () => `${key} read ${reply} behind step ${this.#floor} of record ${lsn}, which never was so`,
    );
    this.#floor = found;
    this.#readStep = Math.max(this.#readStep, found);
    this.#bounds(key, reply);
  }

  /** Checks a read of the state after record `appliedLsn`. `sinceLsn` was acknowledged when the read began. */
  read(appliedLsn: number, sinceLsn: number, operation: ReadOperation, reply: string): void {
    const key = keyOf(operation);
    check(
      appliedLsn >= sinceLsn,
      "read-stale",
      () => `${key} was read at ${appliedLsn}, though a write at ${sinceLsn} had been acknowledged before`,
    );
    const expected = this.#history.model.valueAt(key, this.#history.endOf(appliedLsn));
    check(expected === reply, "read-differs", () => `${key} read ${reply} at ${appliedLsn} instead of ${expected}`);
    this.#bounds(key, reply);
  }

  /**
   * Checks a read that was refused in or after record `lsn` because the time is in doubt. The reason is the clock of the
   * node, or that of the record.
   */
  refusedInDoubt(lsn: number, operation: ReadOperation, isNodeInDoubt: boolean): void {
    const key = keyOf(operation);
    const { model } = this.#history;
    const text = (why: string) => () => `${key} was refused at ${lsn} for a time in doubt, though ${why}`;
    check(isNodeInDoubt || model.isRecordInDoubt(lsn), "read-differs", text("no clock was ahead"));
    check(model.mayDependOnTime(key, lsn), "read-differs", text("it does not depend on the time"));
  }

  #moveTo(lsn: number): void {
    if (lsn === this.#lsn) return;
    check(lsn > this.#lsn, "reply-order", () => `a reply from record ${lsn} after one from ${this.#lsn}`);
    this.#lsn = lsn;
    this.#floor = 0;
    this.#readStep = -1;
  }

  #bounds(key: string, reply: string): void {
    if (!key.startsWith("0/b") || !reply.startsWith("i:")) return;
    const value = BigInt(reply.slice(2));
    check(value >= 0n && value <= BigInt(boundedMaximum), "bounds", () => `${key} is ${value}`);
  }
}

function keyOf(operation: ReadOperation): string {
  check(operation.type === "get", "threw", () => `the workload reads by get, not ${operation.type}`);
  return counterName(operation.database, operation.key);
}
