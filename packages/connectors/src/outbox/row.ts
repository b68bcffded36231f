/** What the parts of `quipu outbox` tell each other about rows. */

/** A row whose command is to be run. */
export interface CommandRow {
  readonly id: string;
  /** The idempotency key. */
  readonly once: string;
  readonly command: string;
  /** When a process first took this row, by the clock of the database. */
  readonly sentAtMs: number;
  /** The application has given the row an id of its own, and wants to read the result. */
  readonly hasReference: boolean;
}

export interface RefusedRow {
  readonly row: CommandRow;
  readonly error: string;
  /** As JSON, if the command has said no with an ordinary reply. */
  readonly reply?: string;
}

/** A row whose command was run, and that stays until the application has read the reply. */
export interface AnsweredRow {
  readonly row: CommandRow;
  /** As JSON. */
  readonly reply: string;
}

/** The result of some rows, not yet written into the table. */
export interface Settled {
  /** These are deleted. */
  readonly done: readonly CommandRow[];
  readonly answered: readonly AnsweredRow[];
  readonly refused: readonly RefusedRow[];
}

export const nothingSettled: Settled = { done: [], answered: [], refused: [] };
