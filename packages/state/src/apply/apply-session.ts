/** Q.BATCH: one numbered batch of a session, applied at most once (RIFL). */
import type { ErrorCode } from "@quipu/core";
import { positionText } from "@quipu/tables/common/keys";
import { array, failure, type OutcomeValue, textOutcome, zero } from "@quipu/tables/common/outcome";
import { overUserLimit, ownerBytesOf, ownerOf, resourceBits, type StateResource } from "@quipu/tables/common/owners";
import { revoked } from "@quipu/tables/sessions/session-store";
import type { State } from "@quipu/tables/state";
import { applyOperation, type Operation } from "../operations/operations.ts";
import { type SessionCommand, stepsToStore } from "../record/command.ts";
import { hasShareOfSessionReplies, hasShareOfSessions } from "../users/shares.ts";
import { encodeReply, repeatReply } from "./session-reply.ts";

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
    if (!hasShareOfSessions(state, owner) || state.isExhausted("sessions")) return noRoom(owner, "sessions");
    if (!hasRoomForReply(state, owner)) return noRoom(owner, "replyBytes");
    return execute(state, command, sessions.add(command.session, command.expiresAtMs));
  }
  if (sessions.lowestOpen(found) === revoked) {
    if (state.failpoint !== "ended-session-reregistered") return failure("SESSION_EXPIRED");
    sessions.remove(found);
    return admit(state, command);
  }
  if (command.number < sessions.lowestOpen(found)) return failure("SESSION_NUMBER_USED");
  const reply = sessions.reply(found, command.number);
  if (reply !== undefined) return repeatReply(reply, command.operations);
  // Acknowledge even if the batch is then refused, because only acknowledging replies makes room.
  sessions.acknowledge(found, command.lowestOpen);
  if (!sessions.hasRoom(found, limits.sessionRepliesMax, limits.sessionReplyBytesMax)) return failure("OVERLOADED");
  return hasRoomForReply(state, owner) ? execute(state, command, found) : noRoom(owner, "replyBytes");
}

function noRoom(owner: string | undefined, resource: StateResource): OutcomeValue {
  return owner === undefined ? failure("OVERLOADED") : overUserLimit(resourceBits[resource]);
}

function hasRoomForReply(state: State, owner: string | undefined): boolean {
  return hasShareOfSessionReplies(state, owner) && !state.isExhausted("replyBytes");
}

function refusalOfSession(state: State, command: SessionCommand): ErrorCode | null {
  const { limits } = state;
  const lifetimeMs = command.expiresAtMs - state.logTimeMs;
  // The session id alone decides this, so an expired session stays refused, with or without an entry.
  if (lifetimeMs <= 0 && state.failpoint !== "expired-session-reregistered") return "SESSION_EXPIRED";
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
