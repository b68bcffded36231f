/** Decides whether a command finds its keys free, and otherwise for which transactions it would wait. */
import { type ByteReader, type Int64, int64Saturate } from "@quipu/core";
import { refusalOfAdd } from "../access/apply-run.ts";
import { firstFieldDatabase } from "../common/field-name.ts";
import type { KeyName } from "../common/keys.ts";
import { readTerms } from "../common/once-terms.ts";
import { opcodeRun, readRun } from "../common/run-layout.ts";
import { type Age, isOlder, oldestOf } from "../common/transaction-age.ts";
import type { TransactionStep } from "../record/step-commands.ts";
import type { IntentMode, KeyIntents, Need, Needs, Waiting } from "../storage/intents.ts";
import type { State } from "../tables/state.ts";
import { needsOfBytes, needsOfRun } from "./needs.ts";

/** The command cannot run now. */
export class Stall {
  readonly needs: Needs;
  /** The oldest of all transactions for which it would wait, also indirectly. */
  readonly oldest: Age | null;

  constructor(needs: Needs, oldest: Age | null) {
    this.needs = needs;
    this.oldest = oldest;
  }

  /** Wait-die: a transaction waits only for younger ones. Other commands claim nothing, so they may wait for any. */
  lets(age: Age): boolean {
    return this.oldest === null || isOlder(age, this.oldest);
  }
}

/** Undefined: all keys are free. Does not check commands that are in line already. */
export function stallOf(state: State, needs: Needs): Stall | undefined {
  const { intents, line, failpoint } = state;
  if (intents.size === 0 || line.running !== undefined) return undefined;
  const { everything } = intents;
  let isStalled = everything.first !== undefined || needs.everything;
  let oldest = everything.first === undefined ? null : everything.oldest;
  if (needs.everything) for (const intent of intents.all()) oldest = oldestOf(oldest, intent.oldest);
  const check = ({ database, key }: KeyName, mode: IntentMode): void => {
    const intent = intents.find(database, key);
    if (intent === undefined) return;
    const isBehind = intent.first !== undefined && failpoint !== "line-overtaken";
    isStalled ||= isBehind || !intent.admits(mode) || isOverdue(state, intent);
    // Also if this key is free for it now: when its turn comes, an addition may have to wait for these owners.
    oldest = oldestOf(oldest, intent.oldest);
  };
  for (const need of needs.keys) check(need, need.mode);
  for (const name of needs.implied ?? []) check(name, "add");
  return isStalled || dependsOnOutcomes(state, needs.keys) ? new Stall(needs, oldest) : undefined;
}

/** True if a command that is the first in all its lines, and whose claims allow it, has to wait all the same. */
export function mustStillWait(state: State, { places, fields }: Waiting): boolean {
  if (!places.some(({ intent }) => intent.isOwned)) return false;
  return (
    places.some(({ intent }) => isOverdue(state, intent)) || dependsOnOutcomes(state, needsOfBytes(fields.bytes).keys)
  );
}

/**
 * True if an addition does not fit into a counter to which open transactions add. It may fit when they have ended, so it waits
 * for them: a refusal must not rest on a transaction that then fails, nor miss one that is decided.
 */
function dependsOnOutcomes(state: State, needs: readonly Need[]): boolean {
  if (state.failpoint === "reservation-refuses-addition") return false;
  const sums = new Map<KeyIntents, { up: bigint; down: bigint }>();
  return needs.some(({ database, key, mode, delta, count = 1 }) => {
    if (mode !== "add" || delta === undefined) return false;
    const intent = state.intents.find(database, key);
    if (intent?.isOwned !== true) return false;
    const sum = sums.get(intent) ?? { up: 0n, down: 0n };
    sums.set(intent, sum);
    const direction = delta > 0 ? "up" : "down";
    sum[direction] += BigInt(delta) * BigInt(count);
    // The first addition to a new counter can be too small.
    return !fits(state, intent, delta) || !fits(state, intent, int64Saturate(sum[direction]));
  });
}

function fits(state: State, { database, key }: KeyIntents, delta: Int64): boolean {
  const refusal = refusalOfAdd(state, state.counters.lookup(database, key, 0, key.length), { database, key, delta });
  return refusal !== "OUT_OF_BOUNDS" && refusal !== "OVERFLOW";
}

/**
 * The key has expired, and stays only because transactions claim it. If others could still join them, a busy key would
 * never end, and their reservations might not fit the new counter.
 */
function isOverdue({ counters, logTimeMs }: State, { isOwned, database, key }: KeyIntents): boolean {
  if (!isOwned || counters.expiry.size === 0) return false;
  const id = counters.find(database, key);
  const expiresAtMs = id < 0 ? -1 : counters.expiresAt(id);
  return expiresAtMs >= 0 && expiresAtMs <= logTimeMs;
}

/** The same for a run whose opcode was just read. Moves the reader behind the run only if the run has to wait. */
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

/** True if the once whose opcode was just read contains a single addition to a free key. */
export function isAddFree(state: State, reader: ByteReader): boolean {
  const start = reader.position;
  reader.skipBytes();
  readTerms(reader);
  const isFree = reader.u8() === opcodeRun && stallOfRun(state, reader, undefined) === undefined;
  reader.reset(reader.source, start, reader.end);
  return isFree;
}

/** Puts a command in line: `bytes`, the `command`-th of its record. False: too many commands wait. */
export function standInLine(
  state: State,
  stall: Stall,
  command: number,
  bytes: Uint8Array,
  step: TransactionStep | null,
): boolean {
  const { line, limits, lsn, logTimeMs, exhausted } = state;
  if (line.size >= limits.waitingCommandsMax || line.byteLength >= limits.waitingBytesMax) return false;
  const transaction = step !== null && "transaction" in step ? step.transaction : null;
  const startedAtMs = step !== null && "startedAtMs" in step ? step.startedAtMs : 0;
  // A transaction that may wait is older than all for which it waits.
  const oldest = transaction === null ? stall.oldest : { startedAtMs, transaction };
  const implied = (stall.needs.implied ?? []).map(({ database, key }) => ({ database, key: key.slice() }));
  const dueMs = logTimeMs + limits.waitingMsMax;
  line.add({ lsn, command, dueMs, oldest, transaction, bytes, implied, exhausted }, stall.needs);
  return true;
}
