/** Q.BATCH: one numbered batch of a session, applied at most once (RIFL). */
import { ByteReader, ByteWriter, type ErrorCode } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { viewOutcome, writeOutcome } from "@quipu/tables/common/codec-outcome";
import { positionText } from "@quipu/tables/common/keys";
import { array, bytes, failure, one, type OutcomeValue, textOutcome, zero } from "@quipu/tables/common/outcome";
import { overUserLimit, ownerBytesOf, ownerOf, resourceBits, type StateResource } from "@quipu/tables/common/owners";
import { type BatchReply, joinReplies, noSlot, readReply } from "@quipu/tables/sessions/batch-reply";
import { revoked } from "@quipu/tables/sessions/session-store";
import type { State } from "@quipu/tables/state";
import { applyOperation, eachKey, opcodeOf, type Operation } from "../operations/operations.ts";
import { type SessionCommand, stepsToStore } from "../record/command.ts";
import { hasShareOfSessionReplies, hasShareOfSessions } from "../users/shares.ts";

export function applySession(state: State, command: SessionCommand): OutcomeValue {
  const before = state.index;
  const outcome = admit(state, command);
  state.index = before + command.operations.length; // The next index does not depend on the outcome.
  return outcome;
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
    return hasImported ? repeatBySlot(state, command, found, reply) : repeatReply(reply, command.operations);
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
  const outcomes = command.operations.map((operation) => applyOperation(state, inBatch(operation)));
  state.sessions.acknowledge(session, command.lowestOpen);
  const reply = encodeReply(position.value, command.operations, outcomes);
  state.sessions.addReply(session, command.number, reply);
  state.budget.worked(stepsToStore(reply.length));
  return array([position, zero, array(outcomes)]);
}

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
  outcomes: readonly OutcomeValue[],
): Uint8Array {
  writer.reset();
  writer.bytesWithLength(position);
  writer.varint(outcomes.length);
  for (const [at, outcome] of outcomes.entries()) {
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
 * Like {@link repeatReply}, after a merge. The batch may have had a share for each of the two shards, of which only one was
 * applied, or which come one after the other. So the operations of a slot are applied if it has no outcomes.
 */
function repeatBySlot(state: State, command: SessionCommand, session: number, reply: Uint8Array): OutcomeValue {
  const bySlot = new Map<number, BatchReply["outcomes"][number][]>();
  for (const each of readReply(reply).outcomes.toReversed()) {
    if (bySlot.get(each.slot)?.push(each) === undefined) bySlot.set(each.slot, [each]);
  }
  const { operations } = command;
  const stored = operations.map((operation) => bySlot.get(slotOf(operation))?.pop());
  const fits = operations.every((operation, at) => {
    const left = bySlot.get(slotOf(operation));
    return left === undefined || (left.length === 0 && stored[at]?.opcode === opcodeOf(operation));
  });
  state.budget.worked(stepsToStore(reply.length));
  if (!fits) return failure("IDEMPOTENCY_MISMATCH");
  const missing = operations.filter((_, at) => stored[at] === undefined);
  // Only a client that uses one number for ever more slots gets this far.
  if (missing.length > 0 && reply.length > state.limits.sessionReplyBytesMax) return failure("INDOUBT");
  // The stored position may be of the other log. This one is later than both.
  const position = textOutcome(positionText(state.lsn, state.index + 1));
  const outcomes = operations.map((operation, at) => stored[at]?.outcome ?? applyOperation(state, inBatch(operation)));
  const added = encodeReply(
    position.value,
    missing,
    outcomes.filter((_, at) => stored[at] === undefined),
  );
  if (missing.length > 0) state.sessions.addReply(session, command.number, joinReplies(reply, added));
  return array([position, missing.length < operations.length ? one : zero, array(outcomes)]);
}
