/** The state that `OnceSender` keeps about the commands that it sends. */
import type { ReplyValue } from "@quipu/protocol";
import type { CommandArguments } from "@quipu/state/redis";
import type { AnsweredRow, CommandRow, RefusedRow } from "./row.ts";
import type { Access } from "./waves.ts";

/**
 * The maximum number of rows with an unknown outcome, above which the sender needs a new token. Rows that somebody
 * deletes from the table stay in the count until then.
 */
export const doubtsMax = 10_000;

export interface Sending {
  readonly row: CommandRow;
  readonly words: CommandArguments;
  readonly access: Access;
}

/**
 * The state of the commands sent under one fencing token, by idempotency key. Commands with earlier tokens can no
 * longer be executed.
 */
export class Reign {
  readonly token: bigint;
  readonly inProgress: Set<string> = new Set();
  /** The answers that arrived after the timeout. */
  answers: Map<string, ReplyValue> = new Map();
  /** The commands of which a copy is unanswered. A partitioned node may still have that copy, and execute it later. */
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

/** The results of one call of `OnceSender.settle`. */
export class Round {
  readonly done: CommandRow[] = [];
  readonly answered: AnsweredRow[] = [];
  readonly refused: RefusedRow[] = [];
  open = 0;
  needsNewToken = false;
  /** The keys of waiting commands. Later commands on these keys have to wait too. */
  readonly #waiting = new Set<string>();

  hold({ access }: Sending): void {
    this.open += 1;
    for (const { key } of access) this.#waiting.add(key);
  }

  mustWait({ access }: Sending): boolean {
    return access.some(({ key }) => this.#waiting.has(key));
  }
}
