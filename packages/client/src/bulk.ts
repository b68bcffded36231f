/** The calls for programs that load a lot of data, such as `quipu import`. They are retried like all others. */
import { refuseOptions } from "./arguments.ts";
import { namedResult, QuipuError } from "@quipu/core";
import { replyText, type ReplyValue } from "@quipu/protocol/resp";
import { batchedCommand, type CommandWords, countedKeyAt, countedWords, enqueue, sendAlone } from "./commands.ts";
import type { Lanes } from "./lanes.ts";
import { invalidReply, itemsOf, type Operation, operation, plainCommand, type Reply } from "./operations.ts";

/** A session that the caller stores, so that another process can continue it. */
export interface StoredSession {
  readonly id: string;
  /** Milliseconds since the Unix epoch, by the server's clock. */
  readonly expiresAtMs: number;
}

/** The identity of a batch. The server applies each number of a session once. */
export interface BatchId {
  readonly session: string;
  /** 1 or more. */
  readonly number: number;
  /** The lowest number whose replies may still be requested. The server forgets those below. */
  readonly lowestOpen: number;
}

export interface BatchResult {
  /** One reply for each command. That of a refused command is a `ReplyError`. */
  readonly replies: readonly ReplyValue[];
  /** True if this call has sent the batch more than once, and another attempt may have been applied. */
  readonly isRepeated: boolean;
}

const sessionCommand: Operation = operation("Q.SESSION", (reply) => {
  const { id = null, expiresAtMs } = namedResult("session", itemsOf(reply));
  const text = replyText(id);
  return text === undefined || typeof expiresAtMs !== "number" ? invalidReply : { id: text, expiresAtMs };
});

/** See {@link Client.bulk}. */
export class Bulk {
  readonly #lanes: Lanes;

  constructor(lanes: Lanes) {
    this.#lanes = lanes;
  }

  /**
   * Runs each command exactly once, like {@link Client.run}, but without a promise for each. They are independent of
   * each other. Resolves to a reply or an error for each command, in order.
   */
  async runAll(commands: readonly CommandWords[], options?: never): Promise<readonly (Reply | QuipuError)[]> {
    refuseOptions(options);
    const results = new Array<Reply | QuipuError>(commands.length);
    let open = commands.length;
    return await new Promise((resolve) => {
      if (open === 0) resolve(results);
      for (const [index, command] of commands.entries()) {
        const settle = (result: unknown): void => {
          results[index] = result as Reply | QuipuError;
          if (--open === 0) resolve(results);
        };
        try {
          const words = countedWords(command);
          enqueue(this.#lanes, batchedCommand(words), [words[countedKeyAt] ?? ""], words, "session", settle, settle);
        } catch (error) {
          if (!(error instanceof QuipuError)) throw error;
          settle(error);
        }
      }
    });
  }

  /**
   * Runs any command outside the session, such as `EVAL`. The server may run it more than once, and keeps nothing for
   * it, so running it twice must be harmless.
   */
  async runIdempotent(words: readonly (string | Uint8Array)[], options?: never): Promise<Reply> {
    refuseOptions(options);
    return await sendAlone(this.#lanes, plainCommand, words.slice(1), words);
  }

  /** Opens a session for {@link runBatch}. `lifetimeMs` is at most seven days. */
  openSession(lifetimeMs: number): Promise<StoredSession> {
    return sendAlone(this.#lanes, sessionCommand, [], ["Q.SESSION", String(lifetimeMs)]);
  }

  /**
   * Runs up to 1,024 commands once under a number that the caller chooses. A caller that stores the id and the commands
   * first can repeat the call after a crash, and gets the first replies. It waits while transactions have reserved its keys.
   * @throws QuipuError SESSION_EXPIRED, SESSION_NUMBER_USED or IDEMPOTENCY_MISMATCH if the server cannot tell any more
   * what happened to this number
   */
  async runBatch(
    { session, number, lowestOpen }: BatchId,
    commands: readonly CommandWords[],
    options?: never,
  ): Promise<BatchResult> {
    refuseOptions(options);
    const batchCommand = operation("Q.BATCH", (reply, isRepeated) => {
      const replies = itemsOf(namedResult("batch", itemsOf(reply)).replies);
      return replies.length === commands.length ? { replies, isRepeated } : invalidReply;
    });
    const counted = commands.map(countedWords);
    const keys = counted.map((words) => words[countedKeyAt] ?? "");
    return await sendAlone(this.#lanes, { ...batchCommand, waitsForKeys: true }, keys, [
      "Q.BATCH",
      session,
      String(number),
      String(lowestOpen),
      ...counted.flat(),
    ]);
  }
}
