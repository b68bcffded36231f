/**
 * Sends the commands of rows to Quipu, each with the idempotency key of its row, and retries them until they are
 * answered.
 *
 * `AT` is the earliest time at which the row may have been sent. So if Quipu could have forgotten the key since, it
 * refuses the command instead of running it twice. `Q.FENCE` refuses the command if another process has taken the
 * table's lock (docs/design/interfaces.md#outbox).
 */
import { type Clock, namedResult, redisErrorText, sleep } from "@quipu/core";
import { appendCommand, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import { type CommandArguments, keywordAt, nameAt } from "@quipu/state/redis";
import type { Fence } from "quipudb-client";
import { type Answer, type FailoverOptions, FailoverPipeline, itemsOf } from "quipudb-client/pipeline";
import { operationsOfTransaction, strictTransactionName } from "quipudb/resp/commands/strict-transaction";
import { fenceName, fenceWords } from "quipudb/resp/commands/wrappers";
import { afterSearch, type Attempt, firstAttempt, nextKey, type Refusal, requestOf } from "./attempt.ts";
import { wordsOf } from "./command-words.ts";
import type { AnsweredRow, CommandRow, RefusedRow, Settled } from "./row.ts";
import { type Access, accessOf, wavesOf } from "./waves.ts";

export interface OnceSenderOptions extends FailoverOptions {
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Called for each reason why commands have to wait. */
  readonly onTrouble: (why: string) => void;
}

export interface Sent extends Settled {
  /**
   * The number of rows that have to wait, some because an earlier row on the same key does. Send them again, with the
   * rows behind them.
   */
  readonly open: number;
  /** True if the lock must be acquired again, because a refusal is final only under a new fencing token. */
  readonly needsNewToken: boolean;
}

/** The pause between attempts. An overloaded node, or a cluster that is electing a leader, answers again soon. */
const retryMs = 50;
/** The time for which a wave is retried. After it, the rows behind the waiting ones get their turn. */
const retriesMsMax = 1_000;
/** The errors that are not caused by the command, so that it is retried. */
const temporary: ReadonlySet<string> = new Set([
  "OVERLOADED",
  "INDOUBT",
  "NOQUORUM",
  "READONLY",
  "LOADING",
  "CLUSTERDOWN",
  "TRYAGAIN",
  "NOAUTH",
  "SERVERERROR",
]);

/**
 * The commands that are sent without a fence. They are safe to repeat anyway, and cannot be fenced over several shards.
 */
const unfenced: ReadonlySet<string> = new Set(["q.settle", "q.release"]);

/**
 * The reply that Quipu stores for an executed command whose real reply is too long to store. Other INDOUBT replies have
 * more text.
 */
const storedDoubt = redisErrorText("INDOUBT");
/**
 * The number of times that `storedDoubt` must be seen before it is believed. A node that has lost its connection to
 * another can send the same text once.
 */
const storedDoubtsMin = 3;

export class OnceSender {
  readonly #options: OnceSenderOptions;
  readonly #links: FailoverPipeline;
  #tokenState = new TokenState(0n);

  constructor(options: OnceSenderOptions) {
    this.#options = options;
    this.#links = new FailoverPipeline(options);
  }

  /**
   * Runs the commands of `rows`. Resolves to undefined if the lock is lost or `signal` aborts before all rows had their
   * turn; the next process then settles them.
   */
  async settle(rows: readonly CommandRow[], fence: Fence, signal: AbortSignal): Promise<Sent | undefined> {
    if (this.#tokenState.token !== fence.token) this.#tokenState = new TokenState(fence.token);
    const state = this.#tokenState;
    const round = new Round();
    const sendings: Sending[] = [];
    for (const row of rows) {
      const words = wordsOf(row.command);
      if (typeof words === "string") round.refused.push({ row, error: words });
      else sendings.push({ row, words, access: accessOf(words) });
    }
    const { answers } = state;
    // Late answers for rows that are not in this call are dropped. If such a row comes back, Quipu repeats the answer.
    state.answers = new Map();
    for (const wave of wavesOf(sendings)) {
      if (!(await this.#settleWave(wave, answers, { round, fence, signal }))) return undefined;
    }
    const { done, answered, refused, open } = round;
    return {
      done,
      answered,
      refused,
      open,
      needsNewToken: round.needsNewToken || state.doubts.size + state.attempts.size > doubtsMax,
    };
  }

  close(): void {
    this.#links.close();
  }

  /** Sends one wave, with retries. Resolves to false if the lock is lost or `signal` aborted. */
  async #settleWave(
    wave: readonly Sending[],
    answers: ReadonlyMap<string, ReplyValue>,
    { round, fence, signal }: { readonly round: Round; readonly fence: Fence; readonly signal: AbortSignal },
  ): Promise<boolean> {
    const { clock } = this.#options;
    const { inProgress } = this.#tokenState;
    for (const sending of wave) if (inProgress.has(sending.row.once)) round.hold(sending);
    let open: readonly Sending[] = wave.filter(({ row }) => !inProgress.has(row.once));
    const known = open.filter(({ row }) => answers.has(row.once));
    const replies = known.map(({ row }) => answers.get(row.once) ?? null);
    const again = this.#judgeAll(known, replies, round);
    if (again === undefined) return false;
    open = [...again, ...open.filter(({ row }) => !answers.has(row.once))];
    const waiting = open.filter((sending) => round.mustWait(sending));
    open = open.filter((sending) => !round.mustWait(sending));
    for (const sending of waiting) round.hold(sending);
    const untilMs = clock.monotonicMs() + retriesMsMax;
    while (open.length > 0) {
      if (signal.aborted) return false;
      const answered = await this.#ask(open, fence);
      const later = answered === undefined ? open : this.#judgeAll(open, answered, round);
      if (later === undefined) return false;
      if (answered === undefined || clock.monotonicMs() >= untilMs) {
        for (const sending of later) round.hold(sending);
        // Perhaps only this node has a problem.
        if (answered?.some(isTemporary) === true) this.#links.useNext();
        return true;
      }
      open = later;
      if (answered.some(isTemporary)) await sleep(clock, retryMs);
    }
    return true;
  }

  /** Records the verdict for each reply. Returns the commands to send again, or undefined if the lock is lost. */
  #judgeAll(
    sendings: readonly Sending[],
    replies: readonly ReplyValue[],
    round: Round,
  ): readonly Sending[] | undefined {
    const again: Sending[] = [];
    for (const [index, sending] of sendings.entries()) {
      const { row } = sending;
      const verdict = this.#judge(sending, replies[index] ?? null);
      if (verdict === "lost") return undefined;
      if (verdict === "later") {
        again.push(sending);
        continue;
      }
      if (verdict === "unsure") {
        round.needsNewToken = true;
        round.hold(sending);
        continue;
      }
      this.#tokenState.settled(row);
      if (verdict === "done") round.done.push(row);
      else if ("error" in verdict) round.refused.push({ row, ...verdict });
      else round.answered.push({ row, ...verdict });
    }
    return again;
  }

  #judge({ row, words }: Sending, reply: ReplyValue): Verdict {
    const state = this.#tokenState;
    const attempt = state.attemptOf(row);
    const { key } = attempt;
    const next = (step: Attempt): Verdict => {
      state.attempts.set(row.once, step);
      return "later";
    };
    const refuse = (refusal: Refusal): Verdict =>
      state.doubts.has(row.once) && isFenced(words) ? "unsure" : next({ step: "writeNote", key, refusal });
    if (reply instanceof ReplyError && reply.text === storedDoubt && ["run", "findReply"].includes(attempt.step)) {
      const count = (state.storedDoubts.get(row.once) ?? 0) + 1;
      state.storedDoubts.set(row.once, count);
      if (count >= storedDoubtsMin) return next({ step: "writeNote", key, refusal: { error: tooLongText } });
    }
    state.noteDoubt(row, reply);
    if (isTemporary(reply)) return "later";
    if (attempt.step === "checkLock") return reply instanceof ReplyError ? "lost" : refuse(attempt.refusal);
    // Without a note, as when the user has no right to the keys, the retry must have the same key.
    if (attempt.step === "writeNote")
      return { ...attempt.refusal, retryKey: reply instanceof ReplyError ? key : nextKey(key) };
    const following = afterSearch(attempt, reply);
    if (following !== undefined) return next(following);
    if (reply instanceof ReplyError) {
      const refusal = { error: errorOf(reply) };
      return reply.code === "FENCED" ? next({ step: "checkLock", key, refusal }) : refuse(refusal);
    }
    const meaning = meaningOf(words, reply);
    // Treat a "no" like any other refusal, because Quipu forgets it just as soon.
    if (typeof meaning !== "string") return refuse({ error: meaning.no, reply: jsonOf(reply) });
    return meaning === "yes" && !row.hasReference ? "done" : { reply: jsonOf(reply) };
  }

  /**
   * Sends the commands. Resolves to undefined if they are still in flight after the timeout; their answers are then
   * stored when they arrive.
   */
  async #ask(sendings: readonly Sending[], fence: Fence): Promise<readonly ReplyValue[] | undefined> {
    const state = this.#tokenState;
    const asked = await this.#links.ask(sendings.length, (out) => {
      for (const { row, words, access } of sendings)
        appendCommand(out, requestOf(state.attemptOf(row), row, fenced(words, fence), access, fence));
    });
    if (asked.type !== "slow") return this.#repliesOf(asked, sendings.length);
    this.#options.onTrouble("some commands are still waiting for a reply from Quipu; the others continue");
    for (const { row } of sendings) state.inProgress.add(row.once);
    void asked.answer.then((answer) => {
      const replies = this.#repliesOf(answer, sendings.length);
      for (const [index, { row }] of sendings.entries()) {
        const reply = replies[index] ?? null;
        state.inProgress.delete(row.once);
        state.answers.set(row.once, reply);
        // Record the doubt separately, because the answer itself may be dropped.
        state.noteDoubt(row, reply);
      }
    });
    return undefined;
  }

  /**
   * Returns a reply for each command. If the connection failed, each gets an error that says whether it may have been
   * executed.
   */
  #repliesOf(answer: Answer, count: number): readonly ReplyValue[] {
    if (answer.type !== "answered") {
      this.#options.onTrouble(`Quipu: ${answer.why}`);
      const error = new ReplyError(`${answer.type === "lost" ? "INDOUBT" : "OVERLOADED"} ${answer.why}`);
      return Array.from({ length: count }, () => error);
    }
    const trouble = answer.replies.find(isTemporary);
    if (trouble instanceof ReplyError) this.#options.onTrouble(`Quipu: ${trouble.text}`);
    return answer.replies;
  }
}

function isFenced(words: CommandArguments): boolean {
  return !unfenced.has(nameAt(words, 0) ?? "");
}

function fenced(words: CommandArguments, { name, token }: Fence): readonly (string | Uint8Array)[] {
  return isFenced(words) ? ["Q.FENCE", name, token.toString(), ...words] : words;
}

function isTemporary(reply: ReplyValue): boolean {
  return reply instanceof ReplyError && temporary.has(reply.code);
}

const tooLongText =
  "INDOUBT The command was applied, but its reply is too long to store. Check the counter, then delete this row; setting its error to null applies the command again";

function errorOf({ code, text }: ReplyError): string {
  return code === "IDEMPOTENCYEXPIRED"
    ? `${text}. The row is too old for Quipu to know whether it was applied, as after a restore of PostgreSQL: check the counter, then delete this row or set its error to null`
    : text;
}

/**
 * The maximum number of rows with an unknown outcome or unfinished steps, above which the sender needs a new token. Rows that somebody
 * deletes from the table stay in the count until then.
 */
const doubtsMax = 10_000;

export interface Sending {
  readonly row: CommandRow;
  readonly words: CommandArguments;
  readonly access: Access;
}

/**
 * The state of the commands sent under one fencing token, by idempotency key. Commands with earlier tokens can no
 * longer be executed.
 */
export class TokenState {
  readonly token: bigint;
  readonly inProgress: Set<string> = new Set();
  /** The answers that arrived after the timeout. */
  answers: Map<string, ReplyValue> = new Map();
  /** The commands of which a copy is unanswered. A partitioned node may still have that copy, and execute it later. */
  readonly doubts: Set<string> = new Set();
  readonly storedDoubts: Map<string, number> = new Map();
  /** The next step of each row that is past its first. */
  readonly attempts: Map<string, Attempt> = new Map();

  constructor(token: bigint) {
    this.token = token;
  }

  attemptOf(row: CommandRow): Attempt {
    return this.attempts.get(row.once) ?? firstAttempt(row);
  }

  /** Of all steps, only the command itself can do harm if a copy of it is executed late. */
  noteDoubt(row: CommandRow, reply: ReplyValue): void {
    if (reply instanceof ReplyError && reply.code === "INDOUBT" && this.attemptOf(row).step === "run")
      this.doubts.add(row.once);
  }

  settled({ once }: CommandRow): void {
    this.attempts.delete(once);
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

// Tells whether a reply that is not an error means that the command succeeded. Many commands decline with an ordinary
// reply: `SET … NX` with null, `Q.CAS` with `[0, value]`.

/**
 * The meaning of a reply. It is `unknown` if only the application can tell, as for a script or a command that may
 * succeed in part.
 */
export type Meaning = "yes" | "unknown" | { readonly no: string };

/**
 * Returns the meaning of `reply`, the server's answer to `words`. Since the server accepted them, the words are a valid
 * command.
 */
function meaningOf(words: CommandArguments, reply: ReplyValue): Meaning {
  let start = 0;
  while (nameAt(words, start) === fenceName) start += fenceWords;
  const name = nameAt(words, start) ?? "";
  if (name !== strictTransactionName) return meaningOfOne(name, words.slice(start), reply);
  const meanings = operationsOfTransaction(words, start + 1).map((operation, index) =>
    meaningOfOne(operation.name, operation.words, itemsOf(reply)[index] ?? null),
  );
  for (const meaning of meanings) {
    if (typeof meaning === "string") continue;
    if (meanings.length === 1) return meaning;
    return { no: `${meaning.no}. The other operations were applied, and retrying this row would apply them again` };
  }
  return meanings.includes("unknown") ? "unknown" : "yes";
}

/** The commands that reply 0 if their condition does not hold. */
const zeroIsNo: ReadonlySet<string> = new Set([
  ...["setnx", "msetnx", "hsetnx", "renamenx"],
  ...["expire", "pexpire", "expireat", "pexpireat"],
]);

function meaningOfOne(name: string, words: CommandArguments, reply: ReplyValue): Meaning {
  const noIf = (isNo: boolean, otherwise: Meaning = "yes"): Meaning =>
    isNo ? { no: `DECLINED ${name.toUpperCase()} changed nothing because its condition is not met` } : otherwise;
  const has = (option: string, from: number): boolean =>
    words.some((_, index) => index >= from && keywordAt(words, index) === option);
  const items = itemsOf(reply);
  if (zeroIsNo.has(name)) return noIf(reply === 0);
  switch (name) {
    case "set":
      // With GET, the reply is the previous value.
      if (has("NX", 3)) return noIf(has("GET", 3) ? reply !== null : reply === null);
      return noIf(has("XX", 3) && reply === null);
    case "getex":
      return noIf(words.length > 2 && reply === null);
    case "delex":
      return noIf(words.length > 2 && reply === 0);
    case "q.cas":
      return noIf(namedResult("compareAndSet", items).isSet === 0);
    case "cl.throttle":
      return noIf(namedResult("throttle", items).isLimited === 1);
    case "increx":
      return noIf(isZero(namedResult("addWithin", items).applied ?? null), has("SATURATE", 2) ? "unknown" : "yes");
    case "q.settle": {
      const isUnbooked = items.some((item) => namedResult("pastBooking", itemsOf(item)).windowEndMs === null);
      const no =
        "GONE a counter of the hold has expired or was flushed; the hold is settled, and only the other counters were changed";
      return isUnbooked && keywordAt(words, 2) !== "PART" ? { no } : "yes";
    }
    case "q.hold":
      return has("UPTO", 3) ? "unknown" : "yes";
    case "eval":
    case "evalsha":
      return "unknown";
    default:
      return "yes";
  }
}

function isZero(reply: ReplyValue): boolean {
  return reply === 0 || Number(replyText(reply) ?? Number.NaN) === 0;
}

/**
 * Converts a reply to JSON, with exact integers. Bytes that are not UTF-8 become U+FFFD, and NUL, which PostgreSQL
 * refuses, becomes a question mark.
 */
function jsonOf(reply: ReplyValue): string {
  if (Array.isArray(reply)) return `[${itemsOf(reply).map(jsonOf).join()}]`;
  if (typeof reply === "number" || typeof reply === "bigint") return String(reply);
  const text = reply instanceof ReplyError ? reply.text : replyText(reply);
  return JSON.stringify(text?.replaceAll("\0", "?") ?? null);
}
