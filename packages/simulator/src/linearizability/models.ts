/** Sequential models: the results of one key when operations come one after another. The search replays them. */
import { type Int64, int64Add } from "@quipu/core";
import type { HistoryOperation, HistoryValue } from "./history.ts";

/** The behaviour of a key when operations come one at a time. */
export interface SequentialModel {
  readonly initial: HistoryValue;
  /**
   * The value after `operation`, or undefined if its result is impossible at `value`. Also undefined for an operation
   * of unknown outcome that would change nothing, because ignoring it is the same.
   */
  step(value: HistoryValue, operation: HistoryOperation): HistoryValue | undefined;
}

/** One model for all keys, or a function that returns the model of each. */
export type ModelChoice = SequentialModel | ((key: string) => SequentialModel);

export function modelOf(choice: ModelChoice, key: string): SequentialModel {
  return typeof choice === "function" ? choice(key) : choice;
}

export interface ModelOptions {
  /** The value of every key before the history. */
  readonly initial: HistoryValue;
  /** The bounds of every key. An add beyond them, or beyond 64 bits, is refused. */
  readonly minimum?: Int64;
  readonly maximum?: Int64;
}

/** A key that supports all operations: counter, register with compare-and-set, string with append. */
export function keyModel(options: ModelOptions): SequentialModel {
  return { initial: options.initial, step: (value, operation) => stepKey(options, value, operation) };
}

function stepKey(options: ModelOptions, value: HistoryValue, operation: HistoryOperation): HistoryValue | undefined {
  const { result } = operation;
  switch (operation.kind) {
    case "read":
      return result === undefined || result === value ? value : undefined;
    case "add": {
      const next = addWithin(options, value, operation.argument);
      if (operation.result === "refused") return next === undefined ? value : undefined;
      return result === undefined || result === next ? next : undefined;
    }
    case "set":
      return result === undefined || result === value ? operation.argument : undefined;
    case "delete":
      return result === undefined || result === (value !== null) ? null : undefined;
    case "compare-and-set": {
      const { expected, next } = operation.argument;
      const isExpected = value === expected;
      if (result !== undefined && result !== isExpected) return undefined;
      if (isExpected) return next;
      return operation.returnedAt === undefined ? undefined : value;
    }
    case "append":
      return typeof value === "string" || value === null ? (value ?? "") + operation.argument : undefined;
  }
}

/** Returns the sum, or undefined if it is refused. */
function addWithin(options: ModelOptions, value: HistoryValue, delta: Int64): Int64 | undefined {
  if (typeof value === "string") return undefined;
  const sum = int64Add(value ?? 0, delta);
  if (sum === undefined) return undefined;
  if (options.minimum !== undefined && sum < options.minimum) return undefined;
  return options.maximum !== undefined && sum > options.maximum ? undefined : sum;
}
