/**
 * Upper bounds of what the slots that a history leaves out have used of the limits of their shard and of their sessions
 * (docs/design/backup.md#history). The limits of users, memory and disk need none, because the log has them.
 */
import { isNearlyFull, isWithinShare } from "@quipu/tables/common/owners";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import { transactionText } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import { encodedBytesOf } from "../apply/spread-size.ts";
import { isRead, type Operation, returnsValues } from "../operations/operations.ts";
import { type Command, operationsOf, type SessionCommand } from "../record/command.ts";

/** The most bytes of an outcome besides its keys and values: of an addition, and of the largest hold. */
const [additionBytesMax, operationBytesMax] = [128, 4_096];
/** Operations that read at most one value. */
const readingOne: ReadonlySet<Operation["type"]> = new Set([
  "get",
  "describe",
  "available",
  "exists",
  "timeToLive",
  "set",
  "compareAndSet",
]);

/** A transaction takes room while it is open, and until its deadline. */
interface KeptTransaction {
  readonly bytes: number;
  readonly untilMs: number;
  readonly endsAtCommit: boolean;
  isOpen: boolean;
}

export class OtherSlots {
  /** Keys and holds. */
  #entries = 0;
  #bytes = 0;
  #contenders = 0;
  /** The size of the longest value or hold. */
  #longestBytes = 0;
  /** The replies that are not acknowledged, by session and number. */
  readonly #sessions = new Map<string, { readonly untilMs: number; readonly replies: Map<number, number> }>();
  #replyBytes = 0;
  /** True once a batch may have been admitted here and refused by the replicas, or the reverse. */
  #areSessionsInDoubt = false;
  readonly #transactions = new Map<string, KeptTransaction>();
  #transactionBytes = 0;
  /** The part of the wait queue that the commands of the last period and of this one would fill. */
  #queued: [last: number, current: number] = [0, 0];
  #periodEndMs = 0;
  #recordsAfterPeriod = 0;

  noteEntry({ counters, holds }: State, entry: EntryCursor): void {
    const bytes = entry.end - entry.start;
    this.#entries++;
    this.#bytes += bytes;
    if (entry.prefix === counters.prefix || entry.prefix === holds.prefix)
      this.#longestBytes = Math.max(this.#longestBytes, bytes);
  }

  /** Call this after a load or a merge. Locks that end in the replay may have been renewed. */
  noteLocks({ locks }: State): void {
    this.#contenders += locks.contenders;
  }

  noteRecord({ limits, logTimeMs }: State, commands: number, bytes: number): void {
    this.#entries += 2 * commands; // An addition may create a field and its hash.
    this.#bytes += 2 * bytes;
    // A period lasts until all commands that waited at its start are due, and enough records have come to end them.
    const recordsToEnd = limits.waitingCommandsMax / limits.expiriesPerRecordMax;
    if (logTimeMs > this.#periodEndMs && ++this.#recordsAfterPeriod > recordsToEnd + 1) {
      this.#queued = [this.#queued[1], 0];
      this.#periodEndMs = logTimeMs + limits.waitingMsMax;
      this.#recordsAfterPeriod = 0;
      this.#dropEnded(logTimeMs);
    }
    this.#queued[1] += commands / limits.waitingCommandsMax + bytes / limits.waitingBytesMax;
  }

  #dropEnded(nowMs: number): void {
    for (const [name, { untilMs, replies }] of this.#sessions) {
      if (untilMs >= nowMs) continue;
      this.#acknowledge(replies, Infinity);
      this.#sessions.delete(name);
    }
    for (const [id, { bytes, untilMs, isOpen }] of this.#transactions) {
      if (isOpen || untilMs >= nowMs) continue;
      this.#transactionBytes -= bytes;
      this.#transactions.delete(id);
    }
  }

  #acknowledge(replies: Map<number, number>, lowestOpen: number): void {
    for (const [number, bytes] of replies) {
      if (number >= lowestOpen) continue;
      this.#replyBytes -= bytes;
      replies.delete(number);
    }
  }

  /**
   * Takes note of a command of `bytes`, before it is applied. `others` are its operations in other slots. Returns true if
   * a limit on sessions, transactions or locks may decide its outcome.
   */
  noteCommand(state: State, command: Command, bytes: number, others: readonly Operation[]): boolean {
    const { limits, locks, branches, decisions } = state;
    if (others.length > 0 || command.type === "merge") this.#entries += bytes / 2;
    if (command.type === "merge") this.#longestBytes = limits.valueBytesMax;
    for (const operation of others) {
      if (operation.type === "lock") this.#contenders++;
      this.#longestBytes = Math.max(this.#longestBytes, storedBytesOf(state, operation));
    }
    const operations = operationsOf(command);
    const outcomeBytes = others.reduce((sum, each) => sum + this.#outcomeBytesOf(state, each), 0);
    const replyBytes = others.length === 0 ? 0 : bytes + Math.min(outcomeBytes, 2 * limits.outcomeBytesMax);
    const mayLackSession = command.type === "session" && this.#noteBatch(state, command, replyBytes);
    this.#noteStep(command, replyBytes);
    if (others.length > 0 && others.length === operations.length) return false;
    const mayLackTransaction =
      "work" in command &&
      (branches.size + decisions.size + this.#transactions.size >= limits.transactionsMax ||
        branches.byteLength + decisions.byteLength + this.#transactionBytes >= limits.transactionBytesMax);
    const mayLackLock =
      locks.contenders + this.#contenders + operations.length > limits.lockContendersMax &&
      operations.some(({ type }) => type === "lock");
    return mayLackSession || mayLackTransaction || mayLackLock;
  }

  #outcomeBytesOf({ limits }: State, operation: Operation): number {
    if (operation.type === "add") return additionBytesMax;
    const mayBeLong = isRead(operation) || returnsValues(operation) || operation.type === "runScript";
    if (mayBeLong && !readingOne.has(operation.type)) return limits.outcomeBytesMax;
    return operationBytesMax + this.#longestBytes;
  }

  /** The replay has all sessions and the numbers of all their replies, but not the outcomes of other slots. */
  #noteBatch({ sessions, limits }: State, batch: SessionCommand, replyBytes: number): boolean {
    const { session, expiresAtMs, number, lowestOpen } = batch;
    const name = `${expiresAtMs} ${session.join()}`;
    const kept = this.#sessions.get(name) ?? { untilMs: expiresAtMs, replies: new Map<number, number>() };
    const { replies } = kept;
    this.#sessions.set(name, kept);
    const found = sessions.find(session, expiresAtMs);
    // A repeated batch acknowledges nothing.
    if (found < 0 || sessions.reply(found, number) === undefined) this.#acknowledge(replies, lowestOpen);
    const total = sessions.replyBytes + this.#replyBytes;
    let room = limits.sessionReplyBytesMax;
    for (const bytes of replies.values()) room -= bytes;
    // One user may have all the replies.
    this.#areSessionsInDoubt ||= !isWithinShare(total, total, limits.sessionsReplyBytesMax);
    const mayBeFull = found >= 0 && !sessions.hasRoom(found, limits.sessionRepliesMax, room);
    this.#areSessionsInDoubt ||= found >= 0 && !sessions.hasRoom(found, limits.sessionRepliesMax, Infinity);
    replies.set(number, (replies.get(number) ?? 0) + replyBytes);
    this.#replyBytes += replyBytes;
    return mayBeFull || this.#areSessionsInDoubt;
  }

  /** The replicas may keep a transaction that the replay refuses, and with longer outcomes. */
  #noteStep(step: Command, bytes: number): void {
    if ("work" in step) {
      const id = transactionText(step.transaction);
      const endsAtCommit = step.type === "prepare" && step.protocol === "two" && !step.remembers;
      const sum = bytes + (this.#transactions.get(id)?.bytes ?? 0);
      this.#transactions.set(id, { bytes: sum, untilMs: step.deadlineMs, isOpen: true, endsAtCommit });
      this.#transactionBytes += bytes;
    }
    const ids = step.type === "forget" ? step.transactions : step.type === "finish" ? [step.transaction] : [];
    for (const id of ids) {
      const kept = this.#transactions.get(transactionText(id));
      if (kept !== undefined && (step.type !== "finish" || !step.commit || kept.endsAtCommit)) kept.isOpen = false;
    }
  }

  /** True if the shard may lack room for keys, bytes or holds. No command needs the eighth that is left otherwise. */
  mayBeFull({ takenKeys, takenBytes, holds, limits }: State): boolean {
    return (
      isNearlyFull(takenKeys + this.#entries, limits.keysMax) ||
      isNearlyFull(takenBytes + this.#bytes, limits.storedBytesMax) ||
      isNearlyFull(holds.size + this.#entries, limits.holdsMax)
    );
  }

  /** True if a command that waits in the replay may have found the queue full. */
  get mayQueueBeFull(): boolean {
    return this.#queued[0] + this.#queued[1] >= 1;
  }
}

/** Returns the most bytes of a value or hold that the operation leaves. */
function storedBytesOf({ limits }: State, operation: Operation): number {
  if (operation.type === "add") return 0;
  if (operation.type === "append" || operation.type === "runScript") return limits.valueBytesMax;
  if (operation.type === "settle" && operation.step === "grow") return limits.holdKeyBytesMax;
  return encodedBytesOf([operation]);
}
