/** What a script can call: see calls.ts. */
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import type { Operation } from "../operations/operations.ts";
import type { Words } from "./words.ts";

/** How the outcome becomes a value. `integer`: a number stays a number; `text`: it becomes a string. */
export type Shape = "integer" | "text" | "wasSet" | "type";

export interface Call {
  readonly operation: Operation;
  readonly shape: Shape;
  /** Changes the outcome first. */
  readonly after?: (outcome: OutcomeValue) => OutcomeValue;
}

export type Read = (words: Words, database: Database) => Call;

export interface Row {
  /** Number of words with the name. Negative: the minimum. */
  readonly arity: number;
  readonly read: Read;
}
