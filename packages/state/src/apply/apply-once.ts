/**
 * Applies commands under an idempotency key (Q.ONCE, Idempotency-Key). A repeated request gets the outcome of the
 * first.
 */
import { type ByteReader, ByteWriter, DecodeError, type ErrorCode } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";
import { ContentHash } from "@quipu/tables/common/hash";
import type { KeyName } from "@quipu/tables/common/keys";
import { readTerms, termDescribes, termForgetsRefusals, termsOf } from "@quipu/tables/common/once-terms";
import {
  array,
  failure,
  integer,
  nil,
  one,
  outcomeBytes,
  type OutcomeValue,
  RunOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { overUserLimit, ownerBytesOf, ownerOf, resourceBits } from "@quipu/tables/common/owners";
import { opcodeRun, readRun } from "@quipu/tables/common/run-layout";
import type { TransactionOnce } from "@quipu/tables/common/transaction-id";
import { shortageBits } from "@quipu/tables/common/shortage";
import type { State } from "@quipu/tables/state";
import { applyEncodedRun } from "../access/apply-run.ts";
import { removeOverdueOfRun } from "../access/overdue.ts";
import { isStillErasing } from "../operations/erase.ts";
import {
  applyOperation,
  eachKey,
  evaluateRead,
  isOnCustomer,
  isRead,
  type Operation,
} from "../operations/operations.ts";
import { readOnceCommand, writeCommand } from "../record/codec.ts";
import { type OnceCommand, operationsOf, stepsToStore } from "../record/command.ts";
import { applyTransaction, isRefusedTransaction } from "./apply-transaction.ts";
import { heldKeys, namedKeys, retentionOf } from "./retention.ts";

/** Kind of the content hash of a request. */
const fingerprintKind = 0x66; // f

const unstoredCodes: readonly ErrorCode[] = ["OVERLOADED", "FENCED", "NO_SCRIPT"];

/** The resources that a stored reply takes. */
const ofStoring = resourceBits.idempotencyKeys | resourceBits.replyBytes;

/** The answer to a repetition of a transaction over shards that is not complete. The request has to wait for the reply. */
export const replyIsPending: OutcomeValue = { type: "error", code: "INDOUBT" };

/** The request whose fingerprint is being computed. */
const encoded = new ByteWriter();
const innerRun = new RunOutcome();

/**
 * Applies the `once` command whose opcode was just read. For a single addition it allocates only one object, the
 * outcome.
 */
export function applyEncodedOnce(state: State, reader: ByteReader): OutcomeValue {
  const head = state.context.once;
  const idLength = reader.skipBytes();
  head.idEnd = reader.position;
  head.idStart = head.idEnd - idLength;
  const { retentionMs, bornAtMs, terms } = readTerms(reader);
  setTerms(state, retentionMs, bornAtMs, terms);
  const commandStart = reader.position;
  return reader.source[commandStart] === opcodeRun && reader.remaining > 0 && (terms & termDescribes) === 0
    ? onceAroundAdd(state, reader, commandStart)
    : onceAroundCommand(state, reader, commandStart);
}

function setTerms(state: State, retentionMs: number, bornAtMs: number, terms: number): void {
  const head = state.context.once;
  head.retentionMs = retentionMs;
  head.ageMsMax = retentionMs;
  head.givenMs = retentionMs;
  head.refusalMs = state.limits.idempotencyRefusalRetentionMs;
  head.bornAtMs = bornAtMs;
  head.terms = terms;
}

/** Rules do not apply to requests of SDK sessions, which end with their session. */
function followsRules(state: State): boolean {
  return state.counters.rules.hasRetention && (state.context.once.terms & termForgetsRefusals) !== 0;
}

/** Does what {@link retentionOf} does, for a single key and without allocating. */
function followRule(state: State, database: number, bytes: Uint8Array, start: number, end: number): void {
  const head = state.context.once;
  if (!followsRules(state)) return;
  const { retentionMs, refusalRetentionMs } = state.counters.rules.inherited(database, bytes, start, end);
  if (retentionMs !== null) head.retentionMs = head.ageMsMax = retentionMs;
  if (refusalRetentionMs !== null) head.refusalMs = refusalRetentionMs;
}

function onceAroundAdd(state: State, reader: ByteReader, commandStart: number): OutcomeValue {
  reader.u8();
  const { database, count, start, end } = readRun(reader);
  if (count !== 1) throw new DecodeError("a run under an idempotency key");
  const slot = keySlot(reader.source, start, end);
  followRule(state, database, reader.source, start, end);
  takeFingerprint(state, reader.source, commandStart, end);
  const answer = answerWithoutApplying(state, reader.source, slot);
  if (answer !== null) {
    state.index++;
    return answer;
  }
  reader.reset(reader.source, commandStart + 1, reader.end);
  if (state.hasOverdue) removeOverdueOfRun(state, reader);
  applyEncodedRun(state, reader, innerRun);
  const isDone = innerRun.admitted === 1;
  const outcome = isDone ? integer(innerRun.first) : failure(innerRun.rejection, innerRun.detail);
  storeOutcome(state, reader.source, slot, outcome, !isDone);
  return outcome;
}

function onceAroundCommand(state: State, reader: ByteReader, commandStart: number): OutcomeValue {
  const head = state.context.once;
  const command = readOnceCommand(reader);
  const scope = scopeOf(command);
  const slot = scope === undefined ? 0 : keySlot(scope.key);
  if (followsRules(state)) {
    const operations = operationsOf(command);
    const keys = { named: namedKeys(operations), held: heldKeys(state, operations), isPartial: false };
    Object.assign(head, retentionOf(state, keys, head.givenMs));
  }
  if (hasIgnoredParts(command)) setFingerprint(state, fingerprintOf(command));
  else takeFingerprint(state, reader.source, commandStart, reader.position);
  // A user at its limit can still end its holds. Each ends only once, and no error is stored, so that takes little.
  const isExempt =
    (command.type === "settle" || command.type === "release") && (state.context.exhausted & ofStoring) !== 0;
  const answer = isExempt
    ? state.context.exempt(ofStoring, () => answerWithoutApplying(state, reader.source, slot))
    : answerWithoutApplying(state, reader.source, slot);
  if (answer !== null) {
    state.index += operationsOf(command).length;
    return repeated(state, answer, firstKeyOf(command));
  }
  state.context.hasEffects = false;
  const outcome = command.type === "transaction" ? applyTransaction(state, command) : applyOperation(state, command);
  if (isExempt && outcome.type === "error") return refusalOfLimit(state, reader.source);
  if (command.type === "erase" && isStillErasing(command, outcome)) return outcome;
  // This error asks for a retry, which must not get it again.
  const isConflict = outcome.type === "error" && outcome.code === "ABORTED";
  if (isConflict && command.type !== "transaction" && isOnCustomer(command)) return outcome;
  const description = takesDescription(state, outcome) ? describe(state, firstKeyOf(command)) : undefined;
  // A read has no effects, but its reply counts for the whole retention, unless it is an error.
  const isRefused =
    command.type === "transaction"
      ? isRefusedTransaction(outcome)
      : isRead(command)
        ? outcome.type === "error"
        : !state.context.hasEffects;
  storeOutcome(state, reader.source, slot, outcome, isRefused, description);
  return description === undefined ? outcome : array([outcome, description, zero]);
}

/** Returns the reply to a repeated request, with a description if the request asks for one. */
function repeated(state: State, answer: OutcomeValue, name: KeyName | undefined): OutcomeValue {
  if (!takesDescription(state, answer)) return answer;
  // If the first request stored no description (over the Redis protocol, for example), describe the counter's current
  // state.
  return array([answer, state.context.once.description ?? describe(state, name), one]);
}

/** True if the reply includes a description. Refusals have none. */
function takesDescription(state: State, outcome: OutcomeValue): boolean {
  return (state.context.once.terms & termDescribes) !== 0 && outcome.type !== "error" && outcome.type !== "nil";
}

/** Describes the first key of the command as it is now. */
function describe(state: State, name: KeyName | undefined): OutcomeValue {
  return name === undefined ? nil : evaluateRead(state, { type: "describe", ...name }, state.context.outcomeBytesLeft);
}

/** Returns the scope of the idempotency key: the command's first key in its lowest slot. */
export function scopeOf(command: OnceCommand["command"]): KeyName | undefined {
  let scope: KeyName | undefined;
  let lowest: number = slotCount;
  for (const operation of operationsOf(command)) {
    eachKey(operation, (database, key) => {
      const slot = keySlot(key);
      if (slot >= lowest) return;
      lowest = slot;
      scope = { database, key };
    });
  }
  return scope;
}

/** Returns the key that a `once` command describes: its first key. */
export function firstKeyOf(command: OnceCommand["command"]): KeyName | undefined {
  let first: KeyName | undefined;
  for (const operation of operationsOf(command)) {
    eachKey(operation, (database, key) => {
      // A field comes after its hash, which has no description.
      if (database === operation.database) first ??= { database, key };
    });
  }
  return first;
}

function takeFingerprint(state: State, bytes: Uint8Array, start: number, end: number): void {
  const { fingerprint } = state.context.once;
  fingerprint.start(fingerprintKind);
  fingerprint.bytes(bytes, start, end);
  fingerprint.finish();
}

function setFingerprint(state: State, { low, high }: TransactionOnce["fingerprint"]): void {
  const { fingerprint } = state.context.once;
  fingerprint.low = low | 0;
  fingerprint.high = high | 0;
}

/** Returns the stored outcome or a refusal, or null if the command must be applied. */
function answerWithoutApplying(state: State, bytes: Uint8Array, slot: number): OutcomeValue | null {
  const head = state.context.once;
  const { idempotency, limits, logTimeMs, clockMs } = state;
  const { idStart, idEnd, retentionMs, bornAtMs, fingerprint } = head;
  const length = idEnd - idStart;
  const givenLength = length - ownerBytesOf(bytes, idStart, idEnd);
  if (givenLength === 0 || givenLength > limits.idempotencyIdBytesMax) return failure("INVALID_ARGUMENT");
  // The retention counts from the later of the clock and the request's own time, and its end must be a safe integer.
  if (!Number.isSafeInteger(Math.max(clockMs, bornAtMs) + retentionMs)) return failure("INVALID_ARGUMENT");
  const pending = state.pendingReplies.get(slot, bytes, idStart, idEnd);
  if (pending !== undefined) {
    // An incomplete cross-shard transaction uses this idempotency key. The same request can need only one shard now
    // if it names another lock, or if the shards were merged while the first one ran.
    const { low, high } = pending.once.fingerprint;
    return low === fingerprint.low && high === fingerprint.high ? replyIsPending : failure("IDEMPOTENCY_MISMATCH");
  }
  const found = idempotency.find(slot, bytes, idStart, idEnd);
  if (found !== undefined) {
    head.description = found.description;
    const { low, high } = found.fingerprint;
    return low === fingerprint.low && high === fingerprint.high ? found.outcome : failure("IDEMPOTENCY_MISMATCH");
  }
  if (bornAtMs >= 0) {
    const isRuled = (head.terms & termForgetsRefusals) !== 0;
    const madeAtMs = isRuled ? bornAtMs + lagOfClients(state) : bornAtMs;
    const isForgotten = isRuled && state.counters.rules.mayBeForgotten(madeAtMs, logTimeMs, head.givenMs);
    // `<=`: the entry of a request of exactly this age has just expired.
    if (madeAtMs <= logTimeMs - head.ageMsMax || isForgotten) return failure("IDEMPOTENCY_EXPIRED");
    if (bornAtMs > clockMs + limits.idempotencyBornAheadMaxMs) return failure("INVALID_ARGUMENT");
  }
  return (state.context.exhausted & ofStoring) === 0 ? null : refusalOfLimit(state, bytes);
}

/** True if the command would get {@link replyIsPending}. */
export function awaitsReply(state: State, { id, command }: OnceCommand): boolean {
  const scope = scopeOf(command);
  const first = state.pendingReplies.get(scope === undefined ? 0 : keySlot(scope.key), id)?.once.fingerprint;
  const own = first && fingerprintOf(command);
  return own !== undefined && (own.low | 0) === first?.low && (own.high | 0) === first.high;
}

function refusalOfLimit(state: State, bytes: Uint8Array): OutcomeValue {
  const head = state.context.once;
  const lacking = state.context.exhausted & ofStoring;
  if ((state.context.exhausted & shortageBits.disk) !== 0) return overUserLimit(shortageBits.disk);
  return ownerOf(bytes, head.idStart, head.idEnd) === undefined ? failure("OVERLOADED") : overUserLimit(lacking);
}

/**
 * The smallest clock lag that is corrected for. Below it, the clocks count as right, and the time in a key is used
 * unchanged.
 */
const lagMsMin = 60_000;

/**
 * Returns the ms to add to the time in a client's key to get log time, if log time started from a clock that was ahead
 * (docs/design/state-machine.md#at-the-first-start). The writer's clock alone is not trusted, since it may be wrong
 * too. Every stored key was at least `keyLagMs` behind the log time at which it was stored, so if no more than that is
 * added, a key whose entry has expired is still too old.
 */
function lagOfClients({ context, keyLagMs }: State): number {
  const lagMs = Math.min(context.clockLagMs, keyLagMs);
  return lagMs < lagMsMin ? 0 : lagMs;
}

/** `isRefused` is true if the request was refused and had no effects, so that it may soon be tried again. */
function storeOutcome(
  state: State,
  bytes: Uint8Array,
  slot: number,
  outcome: OutcomeValue,
  isRefused: boolean,
  description?: OutcomeValue,
): void {
  const head = state.context.once;
  if (state.failpoint === "once-entry-not-stored") return;
  // These errors are not stored, because every retry would then get them: even a retry by the next holder of the lock,
  // or one that brings the missing script.
  if (outcome.type === "error" && unstoredCodes.includes(outcome.code)) return;
  const { idStart, idEnd, retentionMs, bornAtMs, fingerprint } = head;
  // The times of sessions come from the log, not from clients.
  if (bornAtMs >= 0 && (head.terms & termForgetsRefusals) !== 0) {
    state.keyLagMs = Math.min(state.keyLagMs, Math.max(0, state.logTimeMs - bornAtMs));
  }
  const isForgotten = isRefused && (head.terms & termForgetsRefusals) !== 0;
  const expiresAtMs = isForgotten
    ? state.clockMs + Math.min(retentionMs, head.refusalMs)
    : // If the request's time is ahead of log time, the entry stays until that time is older than the retention. Otherwise a late retry would be applied again.
      Math.max(state.clockMs, bornAtMs) + retentionMs;
  state.idempotency.add(slot, bytes, idStart, idEnd, expiresAtMs, { fingerprint, outcome, description });
  state.budget.worked(stepsToStore(outcomeBytes(outcome)));
}

/**
 * Checks the idempotency key of a cross-shard transaction. Returns the stored reply or a refusal, or null if the
 * transaction must run.
 */
export function answerOnce(state: State, slot: number, once: TransactionOnce): OutcomeValue | null {
  takeHead(state, once);
  const answer = answerWithoutApplying(state, once.id, slot);
  return answer === null ? null : repeated(state, answer, once.first);
}

/** Stores the reply to a cross-shard transaction, unless one is stored already. */
export function storeOnce(
  state: State,
  slot: number,
  once: TransactionOnce,
  reply: OutcomeValue,
  isRefused: boolean,
  description?: OutcomeValue,
): void {
  takeHead(state, once);
  if (state.idempotency.find(slot, once.id, 0, once.id.length) !== undefined) return;
  storeOutcome(state, once.id, slot, reply, isRefused, description);
}

function takeHead(state: State, once: TransactionOnce): void {
  const head = state.context.once;
  const { id, retentionMs, bornAtMs, keys, refusalMs } = once;
  head.idStart = 0;
  head.idEnd = id.length;
  setTerms(state, retentionMs, bornAtMs ?? -1, termsOf(once));
  if (refusalMs !== undefined) head.refusalMs = refusalMs;
  if (keys !== undefined && followsRules(state)) Object.assign(head, retentionOf(state, keys, retentionMs));
  setFingerprint(state, once.fingerprint);
}

// Computes the fingerprint of a request, by which an idempotency key tells a repeated request from a different one. It
// never changes.

const noLock = { type: "locked", database: 0, key: new Uint8Array(0), value: 0 } as const;

/** True if the fingerprint ignores parts of the command, so that it cannot be computed from the encoded bytes. */
function hasIgnoredParts(command: OnceCommand["command"]): boolean {
  return isFenced(command) || operationsOf(command).some((operation) => asAsked(operation) !== operation);
}

/**
 * A request stays the same when its user's rights change. EVAL and EVALSHA of one script are the same request too, and so
 * are all steps of erasing a customer.
 */
function asAsked(operation: Operation): Operation {
  if (operation.type === "erase" && operation.step !== undefined) return { ...operation, step: undefined };
  const asked =
    "writable" in operation && operation.writable !== undefined ? { ...operation, writable: undefined } : operation;
  const isScript = asked.type === "runScript" || asked.type === "readScript";
  return isScript && asked.source !== null ? { ...asked, source: null } : asked;
}

function commandAsAsked(command: OnceCommand["command"]): OnceCommand["command"] {
  if (command.type !== "transaction") return asAsked(command);
  return { ...command, operations: command.operations.map(asAsked) };
}

function isFenced(command: OnceCommand["command"]): boolean {
  return command.type === "transaction" && command.conditions.some(({ type }) => type === "locked");
}

/**
 * Replaces lock conditions with a constant. The next holder of a lock may repeat a request of the previous holder,
 * which failed before it got the reply, so the request must be the same under another token. It must also be the same
 * under another lock: the name of a lock can identify the database that stores the requests, and a restored database is
 * in a different place.
 */
function withoutLocks(command: OnceCommand["command"]): OnceCommand["command"] {
  if (command.type !== "transaction" || !isFenced(command)) return command;
  const conditions = command.conditions.map((each) => (each.type === "locked" ? noLock : each));
  return { ...command, conditions };
}

/**
 * Returns the fingerprint that the state machine computes for this command inside a `once`. A single addition is the
 * exception.
 */
export function fingerprintOf(command: OnceCommand["command"]): TransactionOnce["fingerprint"] {
  encoded.reset();
  writeCommand(encoded, commandAsAsked(withoutLocks(command)));
  const hash = new ContentHash();
  hash.start(fingerprintKind);
  hash.bytes(encoded.buffer, 0, encoded.length);
  encoded.truncate(0);
  hash.finish();
  return { low: hash.low >>> 0, high: hash.high >>> 0 };
}
