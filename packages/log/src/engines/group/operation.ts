/** One append or seal of this node's own replica, from the call to its outcome. */
import type { LogIndex, RequestId, Term } from "@quipu/consensus";
import { lsn, QuipuError } from "@quipu/core";
import type { ForwardedOperation, ForwardOutcome } from "@quipu/protocol";
import type { Appended } from "../../loglet.ts";
import type { Answer, LocalInput } from "./group-host.ts";

export interface Operation {
  readonly content: ForwardedOperation;
  readonly bytes: number;
  readonly deadlineTicks: number;
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: QuipuError) => void;
}

/** The position at which a leader put an operation in its log. */
export interface Proposal {
  readonly term: Term;
  readonly first: LogIndex;
  readonly last: LogIndex;
}

/** Returns the input with which a leader's core proposes an operation. */
export function inputOf(content: ForwardedOperation, request: RequestId): LocalInput {
  return content.kind === "seal" ? { type: "seal", request } : { type: "propose", request, records: content.records };
}

/** Converts a core's answer to a proposal. Returns undefined if the core has dropped it, so that it may be repeated. */
export function outcomeOf(answer: Answer): ForwardOutcome | undefined {
  if (answer.type === "proposed")
    return { kind: "proposed", term: answer.term, first: answer.first, last: answer.last };
  const reason = answer.type === "reply" ? answer.reason : "refused";
  return reason === "dropped" ? undefined : { kind: "refused", reason };
}

export function appendedAt({ first, last }: Pick<Proposal, "first" | "last">): Appended {
  return { first: lsn(first), last: lsn(last) };
}

export function closedError(outcome: "definite" | "unknown" = "definite"): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "the log is closed", { outcome });
}

export function sealedError(): QuipuError {
  return new QuipuError("LOG_SEALED", "the log is sealed");
}

export function unknownError(why: string): QuipuError {
  return new QuipuError("LOG_APPEND_UNKNOWN", `the append may still appear in the log: ${why}`);
}

/** The definite error for an operation that never reached a leader. */
export function noLeaderError(what: string): QuipuError {
  const why =
    "the nodes that store the log have no leader, because a majority is unreachable or an election is in progress";
  return new QuipuError("NOQUORUM", `${what}: ${why}; nothing was changed, retry later`);
}

/** Converts a leader's refusal to a definite error: the operation is certainly not in the log. */
export function refusedError(reason: "sealed" | "overloaded" | "refused"): QuipuError {
  return reason === "sealed"
    ? sealedError()
    : new QuipuError("OVERLOADED", `the leader rejected the request: ${reason}`);
}
