/** Decides if a command's keys are free, and otherwise finds the transactions that it would wait for. */
import { type ByteReader, type Int64, int64Saturate } from "@quipu/core";
import { version2Level } from "@quipu/tables/common/feature-level";
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { readTerms } from "@quipu/tables/common/once-terms";
import { opcodeRun, readRun } from "@quipu/tables/common/run-layout";
import { type Age, isOlder, oldestOf } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import type { IntentMode, KeyIntents, Need, Needs, Waiting } from "@quipu/tables/storage/intents";
import { refusalOfAdd } from "../access/apply-run.ts";
import { awaitsReply } from "../apply/apply-once.ts";
import { furtherAmounts } from "../holds/further-amounts.ts";
import type { Operation } from "../operations/operations.ts";
import { opcodes } from "../record/opcodes.ts";
import { commandOf } from "../record/record.ts";
import type { TransactionStep } from "../record/step-commands.ts";
import { type CommandNeeds, needsOfBytes, needsOfRun } from "./needs.ts";

/** The reason why a command has to wait. */
export class Stall {
  readonly needs: Needs;
  /** The oldest of all transactions for which it would wait, also indirectly. */
  readonly oldest: Age | null;

  constructor(needs: Needs, oldest: Age | null) {
    this.needs = needs;
    this.oldest = oldest;
  }

  /**
   * True if a transaction of this age may wait (wait-die): it waits only for younger ones. Other commands have no
   * intents, so they may wait for any.
   */
  lets(age: Age): boolean {
    return this.oldest === null || isOlder(age, this.oldest);
  }
}

/**
 * Returns the stall of a new command, or undefined if all its keys are free. A command that is resumed from the wait
 * queue never stalls. With `mustWait`, the command stalls even if its keys are free.
 */
export function stallOf(state: State, needs: CommandNeeds, mustWait: boolean = false): Stall | undefined {
  const { intents, waitQueue } = state;
  if ((intents.size === 0 && !mustWait) || waitQueue.running !== undefined) return undefined;
  const { everything } = intents;
  let isStalled = mustWait || everything.first !== undefined || needs.everything;
  let oldest = everything.first === undefined ? null : everything.oldest;
  if (needs.everything) for (const intent of intents.all()) oldest = oldestOf(oldest, intent.oldest);
  let isShared = false;
  const check = ({ database, key }: KeyName, mode: IntentMode): void => {
    const intent = intents.find(database, key);
    if (intent === undefined) return;
    isShared ||= intent.isOwned;
    isStalled ||= intent.first !== undefined || !intent.admits(mode) || isOverdue(state, intent);
    // Count these owners even if the key is free for the command: when its turn comes, an addition may have to wait for
    // them.
    oldest = oldestOf(oldest, intent.oldest);
  };
  for (const need of needs.keys) check(need, need.mode);
  for (const name of needs.implied ?? []) check(name, "add");
  return isStalled || (isShared && dependsOnOutcomes(state, needs)) ? new Stall(needs, oldest) : undefined;
}

/** True if the encoded command repeats a transaction over shards that is not complete. */
export function repeatsPending(state: State, bytes: Uint8Array): boolean {
  const command = bytes[0] === opcodes.once ? commandOf(bytes) : undefined;
  return command?.type === "once" && awaitsReply(state, command);
}

/** True if a command must keep waiting although it is first in all its queues and the intents allow it. */
export function mustStillWait(state: State, { tickets, fields }: Waiting): boolean {
  if (repeatsPending(state, fields.bytes)) return true;
  if (!tickets.some(({ intent }) => intent.isOwned)) return false;
  return tickets.some(({ intent }) => isOverdue(state, intent)) || dependsOnOutcomes(state, needsOfBytes(fields.bytes));
}

/**
 * True if an addition or a hold does not fit a counter to which open transactions add. It may fit when they have ended,
 * so it waits for them: a refusal must not depend on a transaction that then fails, nor miss one that is decided.
 */
function dependsOnOutcomes(state: State, { keys, operations = [] }: CommandNeeds): boolean {
  let sums: Map<KeyIntents, { up: bigint; down: bigint }> | undefined;
  const ofHolds = state.featureLevel < version2Level ? [] : additionsOfHolds(state, operations);
  const additions: readonly Addition[] = ofHolds.length === 0 ? keys : [...keys, ...ofHolds];
  return additions.some(({ database, key, mode, delta, count = 1, mayOverdraw }) => {
    if (mode !== "add" || delta === undefined) return false;
    const intent = state.intents.find(database, key);
    if (intent?.isOwned !== true) return false;
    sums ??= new Map();
    const sum = sums.get(intent) ?? { up: 0n, down: 0n };
    sums.set(intent, sum);
    const direction = delta > 0 ? "up" : "down";
    sum[direction] += BigInt(delta) * BigInt(count);
    if (mayOverdraw === true) return false;
    // The first addition to a new counter can be too small.
    return !fits(state, intent, delta) || !fits(state, intent, int64Saturate(sum[direction]));
  });
}

type Addition = Need & { readonly mayOverdraw?: boolean };

function additionsOfHolds(state: State, operations: readonly Operation[]): readonly Addition[] {
  const additions: Addition[] = [];
  for (const operation of operations) {
    if (operation.type !== "hold" && operation.type !== "settle") continue;
    const { database, amounts } = operation;
    if (amounts?.some(({ key }) => state.nameHasIntent(database, key)) === false) continue;
    const isBooking = operation.type === "settle" && operation.step !== "grow";
    for (const { key, delta } of furtherAmounts(state, operation)) {
      if (delta === 0) continue;
      const mayOverdraw = isBooking && state.counters.rules.find(database, key).overdraft;
      additions.push({ database, key, mode: "add", delta, mayOverdraw });
    }
  }
  return additions;
}

function fits(state: State, { database, key }: KeyIntents, delta: Int64): boolean {
  const refusal = refusalOfAdd(state, state.counters.lookup(database, key, 0, key.length), { database, key, delta });
  return refusal !== "OUT_OF_BOUNDS" && refusal !== "OVERFLOW";
}

/**
 * True if the key or one of its grants has expired, and stays only because of its intents. If more transactions could join them, a busy key
 * would never expire, and their reservations might not fit the new counter.
 */
function isOverdue({ counters, logTimeMs }: State, { isOwned, database, key }: KeyIntents): boolean {
  if (!isOwned || counters.expiry.size + counters.grants.expiry.size === 0) return false;
  const id = counters.find(database, key);
  if (id >= 0 && counters.grants.isDue(id, logTimeMs)) return true;
  const expiresAtMs = id < 0 ? -1 : counters.expiresAt(id);
  return expiresAtMs >= 0 && expiresAtMs <= logTimeMs;
}

/**
 * Like {@link stallOf}, for a run whose opcode was just read. Moves the reader past the run only if the run has to
 * wait.
 */
export function stallOfRun(state: State, reader: ByteReader, hash: number | undefined): Stall | undefined {
  const start = reader.position;
  const run = readRun(reader);
  const { source } = reader;
  const { intents } = state;
  const intent = intents.find(run.database, source, run.start, run.end, hash);
  if (intent !== undefined || run.database >= firstFieldDatabase || intents.everything.first !== undefined) {
    const key = source.subarray(run.start, run.end);
    const stall = stallOf(state, needsOfRun(run.database, key, run.delta, run.count));
    if (stall !== undefined) return stall;
  }
  reader.reset(source, start, reader.end);
  return undefined;
}

/** True if the `once` whose opcode was just read contains a single addition to a free key. */
export function isAddFree(state: State, reader: ByteReader): boolean {
  const start = reader.position;
  reader.skipBytes();
  readTerms(reader);
  const isFree = reader.u8() === opcodeRun && stallOfRun(state, reader, undefined) === undefined;
  reader.reset(reader.source, start, reader.end);
  return isFree;
}

/**
 * Adds a command to the wait queue. `bytes` is its encoding, and `command` its index in the record. Returns false if
 * too many commands wait.
 */
export function enqueue(
  state: State,
  stall: Stall,
  command: number,
  bytes: Uint8Array,
  step: TransactionStep | null,
): boolean {
  const { waitQueue, limits, lsn, logTimeMs } = state;
  const { exhausted } = state.context;
  if (waitQueue.size >= limits.waitingCommandsMax || waitQueue.byteLength >= limits.waitingBytesMax) return false;
  const transaction = step !== null && "transaction" in step ? step.transaction : null;
  const startedAtMs = step !== null && "startedAtMs" in step ? step.startedAtMs : 0;
  // A transaction that may wait is older than all those that it waits for.
  const oldest = transaction === null ? stall.oldest : { startedAtMs, transaction };
  const implied = (stall.needs.implied ?? []).map(({ database, key }) => ({ database, key: key.slice() }));
  const dueMs = logTimeMs + limits.waitingMsMax;
  waitQueue.add({ lsn, command, dueMs, oldest, transaction, bytes, implied, exhausted }, stall.needs);
  return true;
}
