/** What `OnceSender` keeps in mind about the commands that it sends. */
import type { ReplyValue } from "@quipu/protocol";
import type { CommandArguments } from "quipudb/arguments/command-arguments";
import type { AnsweredRow, CommandRow, RefusedRow } from "./row.ts";
import type { Access } from "./waves.ts";

/** Rows whose last answer is unknown. Those that somebody deletes from the table stay here until the next token. */
export const doubtsMax = 10_000;

export interface Sending {
  readonly row: CommandRow;
  readonly words: CommandArguments;
  readonly access: Access;
}

/** What is known of commands under one token, by idempotency key. Commands with earlier tokens are not done any more. */
export class Reign {
  readonly token: bigint;
  readonly inProgress: Set<string> = new Set();
  /** Late ones. */
  answers: Map<string, ReplyValue> = new Map();
  /** A copy of the command has no answer: a cut-off node may still have it, and do it later. */
  readonly doubts: Set<string> = new Set();
  readonly storedDoubts: Map<string, number> = new Map();

  constructor(token: bigint) {
    this.token = token;
  }

  settled({ once }: CommandRow): void {
    this.doubts.delete(once);
    this.storedDoubts.delete(once);
  }
}

export type Verdict = "done" | "later" | "unsure" | "lost" | Omit<AnsweredRow, "row"> | Omit<RefusedRow, "row">;

/** One call of `settle`. */
export class Round {
  readonly done: CommandRow[] = [];
  readonly answered: AnsweredRow[] = [];
  readonly refused: RefusedRow[] = [];
  open = 0;
  needsNewToken = false;
  /** Later commands on the keys of one that waits have to wait, too. */
  readonly #waiting = new Set<string>();

  hold({ access }: Sending): void {
    this.open += 1;
    for (const { key } of access) this.#waiting.add(key);
  }

  mustWait({ access }: Sending): boolean {
    return access.some(({ key }) => this.#waiting.has(key));
  }
}
