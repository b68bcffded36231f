/**
 * A history as clients saw it: which client requested what and when, and the results. All checkers in this folder use
 * it.
 *
 * An operation of unknown outcome (without `returnedAt`) may take effect at any time after its invocation, or never.
 * Operations that certainly failed are not part of a history.
 */
import { type Int64, invariant } from "@quipu/core";

/** The value of a key: a number, a string, or null if the key is absent. */
export type HistoryValue = Int64 | string | null;

/**
 * The position of an operation in the log: the record, and the index within it. Infinite for a read after the whole
 * record.
 */
export interface HistoryPosition {
  readonly lsn: number;
  readonly index: number;
}

/** A request and its result; `undefined` if the client did not learn the result. */
export type HistoryCall =
  | { readonly kind: "read"; readonly argument?: undefined; readonly result: HistoryValue | undefined }
  /** An absent key counts as 0. Returns the new value, or "refused" if it would be out of bounds. */
  | { readonly kind: "add"; readonly argument: Int64; readonly result: Int64 | "refused" | undefined }
  /** Returns the previous value. */
  | { readonly kind: "set"; readonly argument: Int64 | string; readonly result: HistoryValue | undefined }
  /** Returns whether the key existed. */
  | { readonly kind: "delete"; readonly argument?: undefined; readonly result: boolean | undefined }
  /** Returns whether the value was the expected one and was replaced. */
  | { readonly kind: "compare-and-set"; readonly argument: CompareAndSet; readonly result: boolean | undefined }
  /** Appends to a string; an absent key counts as the empty string. */
  | { readonly kind: "append"; readonly argument: string; readonly result?: undefined };

export interface CompareAndSet {
  readonly expected: HistoryValue;
  readonly next: HistoryValue;
}

export type HistoryOperation = HistoryCall & {
  /** The client. It may have several operations in progress, for example in a pipeline. */
  readonly process: number;
  readonly key: string;
  /**
   * The time of the invocation, by a clock that all clients share and that never goes back. Operations with equal times
   * are concurrent.
   */
  readonly invokedAt: number;
  /** The time of the return; at least `invokedAt`. Undefined if the outcome is unknown. */
  readonly returnedAt: number | undefined;
  /**
   * For an operation that changed the value: its own position, which no other operation has. For any other one: the
   * last position of the log that it saw.
   */
  readonly position?: HistoryPosition | undefined;
};

/** The operations of one key, in the order of the history. */
export interface KeyHistory {
  readonly key: string;
  readonly operations: readonly HistoryOperation[];
}

/**
 * Splits a history by key. A history is linearizable if the operations of each key are (Herlihy and Wing 1990, theorem
 * 1).
 */
export function partitionByKey(history: readonly HistoryOperation[]): readonly KeyHistory[] {
  const keys = new Map<string, HistoryOperation[]>();
  for (const operation of history) {
    assertTimes(operation);
    const part = keys.get(operation.key);
    if (part === undefined) keys.set(operation.key, [operation]);
    else part.push(operation);
  }
  return [...keys].map(([key, operations]) => ({ key, operations }));
}

function assertTimes(operation: HistoryOperation): void {
  const { invokedAt, returnedAt } = operation;
  invariant(Number.isFinite(invokedAt), `an operation is invoked at ${invokedAt}`);
  invariant(
    returnedAt === undefined || (Number.isFinite(returnedAt) && returnedAt >= invokedAt),
    `an operation is invoked at ${invokedAt} and returns at ${returnedAt}`,
  );
}

/** Returns the time by which an operation must have taken effect; infinite if its outcome is unknown. */
export function deadlineOf(operation: HistoryOperation): number {
  return operation.returnedAt ?? Number.POSITIVE_INFINITY;
}

/** True if its kind or its result shows that the operation changed no value. */
export function changesNothing(operation: HistoryOperation): boolean {
  switch (operation.kind) {
    case "read":
      return true;
    case "add":
      return operation.result === "refused";
    case "delete":
    case "compare-and-set":
      return operation.result === false;
    case "set":
    case "append":
      return false;
  }
}

/**
 * The history up to `time`: without operations that were invoked later, and with an unknown outcome for those that had
 * not returned. If a history is linearizable, every such beginning is.
 */
export function beginningOf(history: readonly HistoryOperation[], time: number): readonly HistoryOperation[] {
  return history
    .filter(({ invokedAt }) => invokedAt <= time)
    .map((operation) =>
      deadlineOf(operation) <= time ? operation : { ...operation, returnedAt: undefined, result: undefined },
    );
}

/** Describes an operation for messages: `client 3: add 1 -> 17 [204, 209]`. */
export function operationText(operation: HistoryOperation): string {
  const { process, invokedAt, returnedAt, position } = operation;
  const at = position === undefined ? "" : ` at ${position.lsn}-${position.index}`;
  return `client ${process}: ${callText(operation)} [${invokedAt}, ${returnedAt ?? "?"}]${at}`;
}

/** The request and its result, without client and times. */
export function callText(operation: HistoryOperation): string {
  const { kind, argument, result } = operation;
  const parts = [kind === "compare-and-set" ? "cas" : kind];
  if (kind === "compare-and-set") parts.push(valueText(argument.expected), valueText(argument.next));
  else if (argument !== undefined) parts.push(valueText(argument));
  const answer = operation.returnedAt === undefined ? "?" : result === undefined ? "ok" : valueText(result);
  return `${parts.join(" ")} -> ${answer}`;
}

const shownCharacters = 40;

export function valueText(value: HistoryValue | boolean): string {
  if (value === null) return "none";
  if (typeof value !== "string") return `${value}`;
  // The end of a long string shows more than its beginning, because appends change it.
  return value.length <= shownCharacters ? `"${value}"` : `"…${value.slice(-shownCharacters)}"`;
}
