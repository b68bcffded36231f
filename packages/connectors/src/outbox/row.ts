/** The types of rows and results that the parts of `quipu outbox` share. */

/** A row whose command is to be run. */
export interface CommandRow {
  readonly id: string;
  /** The idempotency key. */
  readonly once: string;
  readonly command: string;
  /** The earliest time at which a process may have sent this row, by the clock of the database. */
  readonly sentAtMs: number;
  /** False if the row is so new that Quipu would still repeat a refusal of it. */
  readonly mayHaveBeenRefused: boolean;
  /** True if the application has given the row its own id, and wants to read the result. */
  readonly hasReference: boolean;
}

export interface RefusedRow {
  readonly row: CommandRow;
  readonly error: string;
  /** The idempotency key for a retry. By default, the row keeps its key. */
  readonly retryKey?: string;
  /** The reply as JSON, if the command declined with an ordinary reply. */
  readonly reply?: string;
}

/** A row whose command was run, and that stays until the application has read the reply. */
export interface AnsweredRow {
  readonly row: CommandRow;
  /** The reply as JSON. */
  readonly reply: string;
}

/** The result of some rows, not yet written into the table. */
export interface Settled {
  /** The rows that succeeded and will be deleted. */
  readonly done: readonly CommandRow[];
  readonly answered: readonly AnsweredRow[];
  readonly refused: readonly RefusedRow[];
}

export const nothingSettled: Settled = { done: [], answered: [], refused: [] };
