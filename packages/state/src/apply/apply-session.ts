/**
 * Q.BATCH: one numbered batch of a session, applied at most once (RIFL).
 *
 * Its operations are unrelated calls, so none may fail because the others have used the steps. That operation and the later
 * ones of its slot are put off until the batch is repeated. Other slots go on, so an operation that needs no steps depends
 * only on its own slot.
 */
import { ByteReader, ByteWriter, type ErrorCode } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { viewOutcome, writeOutcome } from "@quipu/tables/common/codec-outcome";
import { version2Level } from "@quipu/tables/common/feature-level";
import { positionText } from "@quipu/tables/common/keys";
import { array, bytes, failure, one, type OutcomeValue, textOutcome, zero } from "@quipu/tables/common/outcome";
import { overUserLimit, ownerBytesOf, ownerOf, resourceBits, type StateResource } from "@quipu/tables/common/owners";
import {
  type BatchReply,
  isUnfinished,
  noPosition,
  noSlot,
  readReply,
  writeReply,
} from "@quipu/tables/sessions/batch-reply";
import { revoked } from "@quipu/tables/sessions/session-store";
import type { State } from "@quipu/tables/state";
import { applyOperation, eachKey, isRead, opcodeOf, type Operation, returnsValues } from "../operations/operations.ts";
import { type SessionCommand, stepsToStore } from "../record/command.ts";
import { hasShareOfSessionReplies, hasShareOfSessions } from "../users/shares.ts";

export function applySession(state: State, command: SessionCommand): OutcomeValue {
  const before = state.index;
  if (state.onlySlot !== undefined) assumeWorstOfOtherSlots(state, command);
  const outcome = admit(state, command);
  state.index = before + command.operations.length; // The next index does not depend on the outcome.
  return outcome;
}

/** A replay of one slot cannot know what the operations in other slots have used, so it leaves nothing that they might. */
function assumeWorstOfOtherSlots(state: State, { operations, session, expiresAtMs, number }: SessionCommand): void {
  const others = operations.filter((each) => slotOf(each) !== state.onlySlot);
  if (others.length > 0) state.budget.take(Infinity);
  if (!others.some((each) => isRead(each) || returnsValues(each) || each.type === "runScript")) return;
  state.context.outcomeBytesLeft = 0;
  // A batch may be repeated because long replies had filled its session.
  const found = state.sessions.find(session, expiresAtMs);
  if (found >= 0 && state.sessions.reply(found, number) !== undefined) state.needsOtherSlots = true;
}

/** Notes if that assumption may have decided the outcome of an operation that matters to the replay. */
function noteAssumed(state: State, operation: Operation, outcome: OutcomeValue): void {
  const isOwn = [state.onlySlot, noSlot].includes(slotOf(operation));
  const lacksRoom = outcome.type === "error" && outcome.code === "VALUE_TOO_LARGE" && !isRead(operation);
  if (isOwn && (lacksSteps(outcome) || lacksRoom)) state.needsOtherSlots = true;
}

function admit(state: State, command: SessionCommand): OutcomeValue {
  const { sessions, limits } = state;
  const refusal = refusalOfSession(state, command);
  if (refusal !== null) return failure(refusal);
  const found = sessions.find(command.session, command.expiresAtMs);
  const owner = ownerOf(command.session);
  if (found < 0) {
    if (!hasShareOfSessions(state, owner) || state.context.isExhausted("sessions")) return noRoom(owner, "sessions");
    if (!hasRoomForReply(state, owner)) return noRoom(owner, "replyBytes");
    return execute(state, command, sessions.add(command.session, command.expiresAtMs));
  }
  if (sessions.lowestOpen(found) === revoked) return failure("SESSION_EXPIRED");
  if (command.number < sessions.lowestOpen(found)) return failure("SESSION_NUMBER_USED");
  const reply = sessions.reply(found, command.number);
  if (reply !== undefined) {
    const { hasImported } = state.merge.progress;
    return hasImported || isUnfinished(reply)
      ? repeatBySlot(state, command, found, reply)
      : repeatReply(reply, command.operations);
  }
  // Acknowledge even if the batch is then refused, because only acknowledging replies makes room.
  sessions.acknowledge(found, command.lowestOpen);
  if (!sessions.hasRoom(found, limits.sessionRepliesMax, limits.sessionReplyBytesMax)) return failure("OVERLOADED");
  return hasRoomForReply(state, owner) ? execute(state, command, found) : noRoom(owner, "replyBytes");
}

function noRoom(owner: string | undefined, resource: StateResource): OutcomeValue {
  return owner === undefined ? failure("OVERLOADED") : overUserLimit(resourceBits[resource]);
}

function hasRoomForReply(state: State, owner: string | undefined): boolean {
  return hasShareOfSessionReplies(state, owner) && !state.context.isExhausted("replyBytes");
}

function refusalOfSession(state: State, command: SessionCommand): ErrorCode | null {
  const { limits } = state;
  const lifetimeMs = command.expiresAtMs - state.logTimeMs;
  // The session id alone decides this, so an expired session stays refused, with or without an entry.
  if (lifetimeMs <= 0) return "SESSION_EXPIRED";
  if (command.expiresAtMs - state.clockMs > limits.sessionLifetimeMaxMs) return "INVALID_ARGUMENT";
  const givenLength = command.session.length - ownerBytesOf(command.session, 0, command.session.length);
  if (givenLength === 0 || givenLength > limits.sessionIdBytesMax || command.number >= revoked)
    return "INVALID_ARGUMENT";
  // The client already has the reply to this number, so it would not be stored.
  return command.lowestOpen > command.number ? "INVALID_ARGUMENT" : null;
}

/** Applies the operations and stores the reply under the batch's number. */
function execute(state: State, command: SessionCommand, session: number): OutcomeValue {
  const position = textOutcome(positionText(state.lsn, state.index + 1));
  const outcomes = applyWhileStepsLast(state, command.operations);
  const isFinished = hasAll(outcomes);
  state.sessions.acknowledge(session, command.lowestOpen);
  const reply = encodeReply(isFinished ? position.value : noPosition, command.operations, outcomes);
  state.sessions.addReply(session, command.number, reply);
  state.budget.worked(stepsToStore(reply.length));
  return isFinished ? array([position, zero, array(outcomes)]) : unfinished;
}

const unfinished = failure("INDOUBT", { type: "unfinishedBatch" });

/** Returns the outcome of each operation, or undefined if it is put off. */
function applyWhileStepsLast(state: State, operations: readonly Operation[]): readonly (OutcomeValue | undefined)[] {
  const { budget } = state;
  let stoppedSlots: Set<number> | undefined;
  return operations.map((operation) => {
    if (stoppedSlots?.has(slotOf(operation)) === true) {
      state.index++; // The versions of keys in other slots do not depend on what is put off.
      return undefined;
    }
    const hasAllSteps = budget.left === budget.stepsMax;
    const outcome = applyOperation(state, inBatch(operation));
    if (state.onlySlot !== undefined) noteAssumed(state, operation, outcome);
    if (!lacksSteps(outcome) || hasAllSteps || state.featureLevel < version2Level) return outcome;
    (stoppedSlots ??= new Set()).add(slotOf(operation));
    return undefined;
  });
}

const lacksSteps = (outcome: OutcomeValue): boolean => outcome.type === "error" && outcome.code === "TOO_MANY_STEPS";

const hasAll = (outcomes: readonly (OutcomeValue | undefined)[]): outcomes is readonly OutcomeValue[] =>
  !outcomes.includes(undefined);

function inBatch(operation: Operation): Operation {
  const { type } = operation;
  return type === "settle" || type === "release" || type === "extend" ? { ...operation, isInBatch: true } : operation;
}

const writer = new ByteWriter(256);
const reader = new ByteReader();

/**
 * Returns the slot of the operation's first key. In a cluster with several shards, this slot routes a repeated request
 * to the stored reply.
 */
function slotOf(operation: Operation): number {
  if ("key" in operation) return keySlot(operation.key);
  let slot: number | undefined;
  eachKey(operation, (_, key) => void (slot ??= keySlot(key)));
  return slot ?? noSlot;
}

/** Returns the stored form of a reply: see batch-reply.ts. */
function encodeReply(
  position: Uint8Array,
  operations: readonly Operation[],
  outcomes: readonly (OutcomeValue | undefined)[],
): Uint8Array {
  writer.reset();
  writer.bytesWithLength(position);
  writer.varint(outcomes.reduce((count, outcome) => (outcome === undefined ? count : count + 1), 0));
  for (const [at, outcome] of outcomes.entries()) {
    if (outcome === undefined) continue;
    const operation = operations[at] as Operation;
    writer.u16(slotOf(operation));
    writer.u8(opcodeOf(operation));
    writeOutcome(writer, outcome);
  }
  return writer.copy();
}

/**
 * The reply to a repetition of the batch, with `replayed` 1. IDEMPOTENCY_MISMATCH if the repetition differs in the
 * number, the kinds or the slots of its operations: the stored outcomes would not fit them. Arguments are not compared,
 * because a fingerprint of each operation would slow down every batch.
 */
function repeatReply(reply: Uint8Array, operations: readonly Operation[]): OutcomeValue {
  reader.reset(reply);
  const position = reader.bytes();
  if (reader.varint() !== operations.length) return failure("IDEMPOTENCY_MISMATCH");
  const outcomes: OutcomeValue[] = [];
  for (const operation of operations) {
    // Compare before decoding, so that a cheap operation cannot ask for the work of a long outcome.
    if (reader.u16() !== slotOf(operation) || reader.u8() !== opcodeOf(operation))
      return failure("IDEMPOTENCY_MISMATCH");
    outcomes.push(viewOutcome(reader));
  }
  return array([bytes(position), one, array(outcomes)]);
}

/**
 * Like {@link repeatReply}, but applies the operations that have no outcome yet. Besides an unfinished batch, that happens
 * after a merge: the batch may have had a share for each of the two shards, of which only one was applied, or which come
 * one after the other.
 */
function repeatBySlot(state: State, command: SessionCommand, session: number, reply: Uint8Array): OutcomeValue {
  const before = readReply(reply);
  const wasFinished = !isUnfinished(reply);
  const bySlot = new Map<number, BatchReply["outcomes"][number][]>();
  for (const each of before.outcomes.toReversed()) {
    if (bySlot.get(each.slot)?.push(each) === undefined) bySlot.set(each.slot, [each]);
  }
  const { operations } = command;
  const stored = operations.map((operation) => bySlot.get(slotOf(operation))?.pop());
  const fits = operations.every((operation, at) => {
    const [left, own] = [bySlot.get(slotOf(operation)), stored[at]];
    if (own === undefined) return left === undefined || !wasFinished;
    return left?.length === 0 && own.opcode === opcodeOf(operation);
  });
  state.budget.worked(stepsToStore(reply.length));
  if (!fits) return failure("IDEMPOTENCY_MISMATCH");
  const missing = operations.filter((_, at) => stored[at] === undefined);
  const { context, limits, merge } = state;
  // Only a client that uses one number for ever more operations gets this far.
  const bytesMax = (wasFinished ? 1 : 2) * limits.sessionReplyBytesMax;
  if (missing.length > 0 && reply.length > bytesMax) return failure("INDOUBT");
  if (!wasFinished) context.outcomeBytesLeft = Math.max(0, context.outcomeBytesLeft - reply.length);
  // The stored position may be of the other log. This one is later than both.
  const position = textOutcome(positionText(state.lsn, state.index + 1));
  const applied = applyWhileStepsLast(state, missing).map((outcome, at) => {
    const operation = missing[at] as Operation;
    return outcome && { slot: slotOf(operation), opcode: opcodeOf(operation), outcome };
  });
  const added = applied.filter((each) => each !== undefined);
  const isFinished = added.length === missing.length;
  let next = 0;
  const own = stored.map((each) => each ?? applied[next++]).filter((each) => each !== undefined);
  // After a merge, the other share may be the unfinished one.
  const kept = !isFinished ? noPosition : wasFinished || merge.progress.hasImported ? before.position : position.value;
  // `repeatReply` needs the outcomes in the order of the operations. Only those of another share are left in `bySlot`.
  const outcomes = wasFinished
    ? [...before.outcomes, ...added]
    : [...before.outcomes.filter(({ slot }) => bySlot.get(slot)?.length !== 0), ...own];
  if (added.length > 0 || kept !== before.position)
    state.sessions.addReply(session, command.number, writeReply({ position: kept, outcomes }));
  if (!isFinished) return unfinished;
  return array([position, missing.length < operations.length ? one : zero, array(own.map(({ outcome }) => outcome))]);
}
