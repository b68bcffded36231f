/** Types for the commands that a script can call: see calls.ts. */
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import type { Operation } from "../operations/operations.ts";
import type { Words } from "./words.ts";

/**
 * The conversion of an outcome to a Lua value. With `integer`, a number stays a number; with `text`, it becomes a
 * string.
 */
export type Shape = "integer" | "text" | "wasSet" | "type";

export interface Call {
  readonly operation: Operation;
  readonly shape: Shape;
  /** Transforms the outcome before it is converted. */
  readonly after?: (outcome: OutcomeValue) => OutcomeValue;
}

export type Read = (words: Words, database: Database) => Call;

export interface Row {
  /** The number of words, including the name. A negative number is the negated minimum. */
  readonly arity: number;
  readonly read: Read;
}
