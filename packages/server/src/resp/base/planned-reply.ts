/**
 * Replies for which a format number is not enough: commands that write their own (STRLEN, OBJECT), and several replies
 * in one.
 */
import type { RespWriter } from "@quipu/protocol";
import type { OutcomeValue } from "@quipu/state";
import { formatByContext, type Plan, type ReplyFormat, type ShowOutcome } from "@quipu/state/redis";
import type { ReplyContext } from "./plan.ts";
import { writeOutcome } from "./reply-format.ts";

export type Show = ShowOutcome<RespWriter>;

/**
 * One of several replies. A format or a context builds it from the next outcome. The other variants need no outcome:
 * finished bytes, or a function that returns them when the reply is written.
 */
export type PlannedReply = ReplyFormat | ReplyContext | Uint8Array | (() => Uint8Array);

/** Returns a context in which `show` writes the reply, unless the outcome is an error. */
export function contextOf(show: Show): ReplyContext {
  return {
    write(reply, outcome) {
      if (outcome.type === "error") writeOutcome(reply, outcome, formatByContext);
      else show(reply, outcome);
    },
  };
}

export function plannedReplyOf({ format, show }: Plan<RespWriter>): PlannedReply {
  return show === undefined ? format : contextOf(show);
}

/**
 * Returns a context that writes the reply to a transaction's only operation, or the error that prevented the
 * transaction.
 */
export function onlyReply(planned: ReplyFormat | ReplyContext): ReplyContext {
  return {
    write(reply, outcome) {
      const only = outcome.type === "array" ? (outcome.items[0] as OutcomeValue) : outcome;
      if (typeof planned === "number") writeOutcome(reply, only, planned);
      else planned.write(reply, only);
    },
  };
}

/**
 * Writes an array with one reply for each of `replies`. `outcomes` has one item for each reply that needs an outcome.
 */
export function writeReplies(
  reply: RespWriter,
  outcomes: readonly OutcomeValue[],
  replies: readonly PlannedReply[],
): void {
  reply.arrayHeader(replies.length);
  let next = 0;
  for (const planned of replies) {
    if (typeof planned === "number") writeOutcome(reply, outcomes[next++] as OutcomeValue, planned);
    else if (planned instanceof Uint8Array) reply.raw(planned);
    else if (typeof planned === "function") reply.raw(planned());
    else planned.write(reply, outcomes[next++] as OutcomeValue);
  }
}

/**
 * Returns a context that writes the reply to a transaction: an array, null if a watched key has changed, or the error
 * that prevented the transaction.
 */
export function transactionReply(replies: readonly PlannedReply[]): ReplyContext {
  return {
    write(reply, outcome) {
      if (outcome.type === "nil") reply.nullArray();
      else if (outcome.type === "array") writeReplies(reply, outcome.items, replies);
      else writeOutcome(reply, outcome, formatByContext);
    },
  };
}
