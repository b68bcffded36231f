/** The way to a cluster, as the typed calls need it. `lanes.ts` implements it with sockets, and `fetch/` with HTTP. */
import type { Clock, QuipuError } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol/resp";
import type { Limit } from "./deadline.ts";
import type { Operation, OperationResult, TransactionWords } from "./operations.ts";
import type { Unfinished } from "./unfinished.ts";

export type Resolve = (result: OperationResult) => void;
export type Reject = (error: QuipuError) => void;

/**
 * How a call is sent: in a batch of the session; as a complete command outside the session; as such a command under an
 * idempotency key; or as a part of a transaction that several calls share.
 */
export type Sending = "session" | "command" | UnderKey | "sharer";

export interface UnderKey {
  readonly idempotencyKey: string;
  /** True if no other call knows the key, so that it need not outlive this one. */
  readonly isGenerated: boolean;
}

export type Key = string | Uint8Array;

/** Stands for the keys of a call that keeps its order with all others. */
export const everyKey: unique symbol = Symbol("every key");

/** The keys on which a call keeps its order. It goes to the leader of the first. One too many only costs time. */
export type Keys = string | readonly Key[] | typeof everyKey;

export interface Transport {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly unfinished: Unfinished;
  /** The deadline of a call that has none of its own. */
  readonly requestTimeoutMs: number;
  /** Without a session, calls are independent of each other, and each change is sent under an idempotency key. */
  readonly session: SessionCalls | undefined;
  /** Returns memory for a {@link RespWriter}. It need not be zeroed. */
  readonly allocate: (bytes: number) => Uint8Array;
  uniqueId(): string;
  /**
   * Accepts an operation; the caller appends its words (bulk strings) to the returned writer at once. Returns undefined
   * if the operation was rejected.
   */
  begin(
    operation: Operation,
    keys: Keys,
    words: number,
    resolve: Resolve,
    reject: Reject,
    bodyBytes: number,
    sending: Exclude<Sending, "sharer">,
    limit?: Limit,
  ): RespWriter | undefined;
}

/** The calls that only a session can send. */
export interface SessionCalls {
  /** Accepts a transaction if it can share its steps with others (`sharing.ts`). */
  share(sharer: TransactionWords, resolve: Resolve, reject: Reject): boolean;
  /** Accepts a transaction that has one call on the hold `keys[0]`. */
  sendOnHold(operation: Operation, call: TransactionWords, resolve: Resolve, reject: Reject, limit: Limit): void;
}
