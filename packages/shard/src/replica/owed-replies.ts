/**
 * The replies owed to callers whose commands or reads wait behind a transaction over several shards. The later requests
 * of such a caller are answered after the waiting one, so that its replies keep their order. Only transaction steps do
 * not wait for other replies.
 *
 * A read behind a waiting command is evaluated when that command and all others in the wait queues of the read's keys
 * are done, because its caller has to see them. A read of several keys waits for the last of those commands. Any read
 * may also wait for prepared transactions (`held-reads.ts`). While it waits, so do its caller's later reads of the same
 * keys, which would otherwise return older values.
 */
import { type Int64, InternalError, invariant, QuipuError } from "@quipu/core";
import {
  commandOf,
  type CommandId,
  commandIdText,
  keyText,
  type Lookups,
  type OutcomeValue,
  type ReadOperation,
  type Resumed,
} from "@quipu/state";
import { type Caller, type ReadRequest, type RunResult, runResult, valueAt } from "../requests/caller.ts";
import type { AppliedCommands } from "./forwarded-results.ts";
import { type HeldReads, keysOfRead, reservedError } from "./held-reads.ts";
import type { ReturnedRequest } from "./returned-requests.ts";

/** The reply to one request of a caller. */
export type Reply =
  | { readonly type: "outcome"; readonly outcome: OutcomeValue }
  | { readonly type: "integer"; readonly value: Int64 }
  | { readonly type: "failure"; readonly error: QuipuError }
  | { readonly type: "localReply" }
  /** No reply from here: the command is sent again, and answered by its new shard. */
  | { readonly type: "none" };

interface Owed {
  /** Rises in the order of arrival. */
  readonly number: number;
  readonly caller: Caller;
  readonly tag: number;
  /** True for a command that is in the log, which gets INDOUBT if it is given up. Other requests change nothing. */
  readonly isWrite: boolean;
  readonly isInOrder: boolean;
  readonly sinceMs: number;
  reply: Reply | undefined;
}

interface WaitingRead {
  readonly owed: Owed;
  readonly request: ReadRequest;
  /** The number of commands and reads that it waits behind, plus 1 while it waits for prepared transactions or the disk. */
  ahead: number;
  /** Set if it needs a file. */
  lookups: Lookups | undefined;
  /** Its keys, as text. */
  readonly keys: readonly string[];
  /** The reads that wait directly behind it. */
  readonly followers: WaitingRead[];
}

export class OwedReplies {
  readonly #machine: AppliedCommands;
  readonly #nowMs: () => number;
  /** The owed replies of each caller, in the order of its requests. The first one is not known yet. */
  readonly #queues = new Map<Caller, Owed[]>();
  /** The callers that wait for a command, by its position. Folded additions have one entry each, in order. */
  readonly #commands = new Map<string, Owed[]>();
  readonly #reads = new Map<string, WaitingRead[]>();
  /** Undefined in a remote shard, which has no state to read. */
  readonly #heldReads: HeldReads | undefined;
  /** Reads that wait for prepared transactions or the disk, the oldest first. */
  readonly #held = new Set<WaitingRead>();
  /** The last waiting read of each key, for the callers in `#queues`. */
  readonly #lastReads = new Map<Caller, Map<string, WaitingRead>>();
  #size = 0;
  #lastNumber = 0;
  /** Commands that a split has returned, and the reads behind them. */
  readonly #returned: (ReturnedRequest & Pick<Owed, "number">)[] = [];

  constructor(machine: AppliedCommands, nowMs: () => number, heldReads: HeldReads | undefined) {
    this.#heldReads = heldReads;
    this.#machine = machine;
    this.#nowMs = nowMs;
  }

  get isEmpty(): boolean {
    return this.#size === 0;
  }

  /** The number of replies that are owed. */
  get size(): number {
    return this.#size;
  }

  owes(caller: Caller): boolean {
    return this.#queues.has(caller);
  }

  /** Records that a caller waits for the command at `commandId`. */
  wait(commandId: CommandId, caller: Caller, tag: number, isInOrder: boolean): void {
    const owed = this.#owe(caller, tag, { isWrite: true, isInOrder });
    append(this.#commands, commandIdText(commandId), owed);
  }

  /** Queues a known reply behind the replies that the caller waits for. */
  put(caller: Caller, tag: number, reply: Reply): void {
    this.#owe(caller, tag, { isWrite: false, isInOrder: true }).reply = reply;
  }

  /**
   * Takes a read that has to wait, and answers it later. Returns false if nothing delays the read; the Applier then
   * answers it at once.
   */
  takesRead(caller: Caller, tag: number, request: ReadRequest): boolean {
    const { type, operation, ifReserved } = request;
    const isReserved = ifReserved !== "ignore" && this.#heldReads?.mustWait(operation) === true;
    const isBehind = this.#size > 0 && this.owes(caller);
    const lookups = this.#heldReads?.lookUp(operation);
    if (!isReserved && !isBehind && lookups === undefined) return false;
    const owed = this.#owe(caller, tag, { isWrite: false, isInOrder: true });
    const commandIds = isBehind && type === "readInOrder" ? this.#machine.waitingBefore(operation) : [];
    const { database, keys } = keysOfRead(operation);
    const texts = keys.map((key) => keyText(database, key));
    const read = { owed, request, ahead: commandIds.length + 1, lookups, keys: texts, followers: [] };
    this.#followEarlierReads(read);
    for (const commandId of commandIds) append(this.#reads, commandIdText(commandId), read);
    const end = (error?: QuipuError): void => this.#endHold(read, error);
    if (!isReserved) end();
    else if (ifReserved === "refuse") end(reservedError());
    else {
      this.#held.add(read);
      this.#heldReads?.hold(caller, operation, end);
    }
    return true;
  }

  #endHold(read: WaitingRead, error: QuipuError | undefined): void {
    this.#held.delete(read);
    if (error !== undefined) read.owed.reply ??= { type: "failure", error };
    this.#advance(read);
    this.#deliver(read.owed);
  }

  /** Holds a read whose turn has come, if the disk has yet to answer. The files may have changed since it arrived. */
  #waitsForDisk(read: WaitingRead): boolean {
    if (read.owed.reply !== undefined) return false;
    read.lookups = this.#heldReads?.lookUp(read.request.operation, read.lookups);
    const reading = read.lookups?.started();
    if (reading === undefined) return false;
    read.ahead = 1;
    this.#held.add(read);
    this.#heldReads?.holdUntil(reading, (error) => this.#endHold(read, error));
    return true;
  }

  #followEarlierReads(read: WaitingRead): void {
    const lastReads = this.#lastReads.get(read.owed.caller) ?? new Map<string, WaitingRead>();
    this.#lastReads.set(read.owed.caller, lastReads);
    for (const earlier of new Set(read.keys.map((key) => lastReads.get(key)))) {
      if (earlier === undefined) continue;
      earlier.followers.push(read);
      read.ahead += 1;
    }
    for (const key of read.keys) lastReads.set(key, read);
  }

  /** Evaluates the reads whose transactions have finished: those of one caller, or of all. */
  releaseReads(caller?: Caller): void {
    if (this.#held.size === 0) return;
    if (caller === undefined) this.#heldReads?.releaseAll();
    else this.#heldReads?.release(caller);
  }

  /** Notes that one of the things that the read waits for has ended. Evaluates the read after the last one. */
  #advance(first: WaitingRead): void {
    const lastReads = this.#lastReads.get(first.owed.caller);
    // A loop, because a whole pipeline may follow.
    const reads = [first];
    for (const read of reads) {
      if (--read.ahead > 0 || this.#waitsForDisk(read)) continue;
      // If it was given up meanwhile, it has a reply already.
      read.owed.reply ??= replyOfRead(this.#machine, read.request.operation, read.lookups);
      for (const key of read.keys) if (lastReads?.get(key) === read) lastReads.delete(key);
      for (const follower of read.followers) reads.push(follower);
    }
  }

  #owe(caller: Caller, tag: number, what: { readonly isWrite: boolean; readonly isInOrder: boolean }): Owed {
    const owed: Owed = { number: ++this.#lastNumber, caller, tag, ...what, sinceMs: this.#nowMs(), reply: undefined };
    this.#size += 1;
    if (what.isInOrder) append(this.#queues, caller, owed);
    return owed;
  }

  /** Removes the requests that a split has interrupted, and returns them in their order. */
  returnAll(): readonly ReturnedRequest[] {
    const reads = [...this.#held];
    this.#forgetHeld();
    this.#return([], reads);
    return this.#returned.splice(0).sort((left, right) => left.number - right.number);
  }

  /** Keeps commands and reads for {@link OwedReplies.returnAll}, together with the reads that follow them. */
  #return(
    commands: readonly { owed: Owed; request: ReturnedRequest["request"] }[],
    first: readonly WaitingRead[],
  ): void {
    const reads = new Set(first);
    for (const read of reads) for (const follower of read.followers.splice(0)) reads.add(follower);
    for (const { owed, keys } of reads) for (const key of keys) this.#lastReads.get(owed.caller)?.delete(key);
    const gone = [...commands, ...[...reads].filter(({ owed }) => owed.reply === undefined)];
    for (const { owed, request } of gone) {
      this.#returned.push({ ...owed, request });
      owed.reply = { type: "none" };
    }
    for (const { owed } of gone) this.#deliver(owed);
  }

  #forgetHeld(): void {
    this.#held.clear();
    this.#heldReads?.clear();
  }

  #commandReturned(text: string, bytes: Uint8Array): void {
    const command = commandOf(bytes);
    const callers = this.#commands.get(text) ?? [];
    this.#commands.delete(text);
    const reads = this.#reads.get(text) ?? [];
    this.#reads.delete(text);
    this.#return(
      callers.map((owed) => ({ owed, request: { type: "write", command } })),
      reads,
    );
  }

  /** Called right after a waiting command was executed, and before any command behind it. */
  resumed(resumed: Resumed): void {
    const text = commandIdText(resumed);
    if (resumed.type === "returned") return this.#commandReturned(text, resumed.bytes);
    const callers = this.#commands.get(text) ?? [];
    this.#commands.delete(text);
    const run = resumed.type === "run" ? runResult(resumed.run, 0) : undefined;
    for (const [ordinal, owed] of callers.entries()) {
      if (resumed.type === "outcome") owed.reply = replyOfResumed(resumed.outcome);
      else if (run !== undefined) owed.reply = replyOfRun(run, ordinal);
    }
    const reads = this.#reads.get(text) ?? [];
    this.#reads.delete(text);
    for (const read of reads) this.#advance(read);
    for (const owed of [...callers, ...reads.map((read) => read.owed)]) this.#deliver(owed);
  }

  /**
   * Fails everything that has been owed since `sinceMs` or longer. Commands that are in the log, and may still be
   * executed, get `ofWrites`; reads get `ofReads`.
   */
  giveUp(sinceMs: number, ofWrites: QuipuError, ofReads: QuipuError): void {
    const late = (owed: Owed): boolean => owed.reply === undefined && owed.sinceMs <= sinceMs;
    if (sinceMs === Infinity) this.#forgetHeld();
    const given: Owed[] = [];
    for (const [text, callers] of this.#commands) {
      if (!callers.some(late)) continue;
      this.#commands.delete(text);
      for (const owed of callers) given.push(owed);
    }
    for (const queue of this.#queues.values()) for (const owed of queue) if (late(owed)) given.push(owed);
    for (const owed of given) owed.reply ??= { type: "failure", error: owed.isWrite ? ofWrites : ofReads };
    for (const owed of given) this.#deliver(owed);
  }

  /** Delivers the caller's replies that are ready, in order. */
  #deliver(owed: Owed): void {
    const { caller } = owed;
    if (!owed.isInOrder) {
      this.#size -= 1;
      sendReply(caller, owed.tag, owed.reply);
      caller.flush();
      return;
    }
    const queue = this.#queues.get(caller);
    const ready = queue?.findIndex(({ reply }) => reply === undefined) ?? 0;
    if (queue === undefined || ready === 0) return;
    const due = queue.splice(0, ready < 0 ? queue.length : ready);
    if (queue.length === 0) {
      this.#queues.delete(caller);
      this.#lastReads.delete(caller);
    }
    this.#size -= due.length;
    for (const { tag, reply } of due) sendReply(caller, tag, reply);
    caller.flush();
  }
}

export function sendReply(caller: Caller, tag: number, reply: Reply | undefined): void {
  invariant(reply !== undefined, "told a reply that is not known");
  if (reply.type === "outcome") caller.deliver(tag, reply.outcome);
  else if (reply.type === "integer") caller.deliverInteger(tag, reply.value);
  else if (reply.type === "failure") caller.fail(tag, reply.error);
  else if (reply.type === "localReply") caller.localReply(tag);
}

/** Evaluates a read that is not logged. It changes nothing, so a bug in it fails only this request. */
export function replyOfRead(
  machine: Pick<AppliedCommands, "read">,
  operation: ReadOperation,
  lookups?: Lookups,
): Reply {
  try {
    return { type: "outcome", outcome: machine.read(operation, lookups) };
  } catch (error) {
    return { type: "failure", error: new InternalError(error, "definite") };
  }
}

/** Returns the reply for caller number `ordinal` of a run, counted from 0. */
export function replyOfRun({ first, delta, admitted, rejection }: RunResult, ordinal: number): Reply {
  if (ordinal >= admitted) return { type: "outcome", outcome: rejection };
  return { type: "integer", value: valueAt(first, delta, ordinal) };
}

function append<Key, Item>(lists: Map<Key, Item[]>, key: Key, item: Item): void {
  const list = lists.get(key);
  if (list === undefined) lists.set(key, [item]);
  else list.push(item);
}

/**
 * A remote shard reports INDOUBT if no replica remembers the outcome of a command that has waited. That is a failure, like
 * a lost connection: a repeated request gets the real outcome.
 */
function replyOfResumed(outcome: OutcomeValue): Reply {
  if (outcome.type !== "error" || outcome.code !== "INDOUBT") return { type: "outcome", outcome };
  return { type: "failure", error: new QuipuError("INDOUBT", "the reply was lost; the change may have been made") };
}
