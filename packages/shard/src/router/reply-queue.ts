/**
 * The requests of one caller that are in progress on several shards. Shards answer in any order; the caller gets the
 * replies in the order of its requests. Every addition takes this path, so it allocates nothing.
 *
 *   index   0 1 2 3 4 5
 *   shard   a b a c b a       answers so far: 1 2 4  →  when 0 comes, the caller gets 0 1 2
 */
import { type Int64, InternalError, type Lsn, QuipuError } from "@quipu/core";
import type { ShardMap, SlotSet } from "@quipu/routing";
import type { OutcomeValue, ReadOperation } from "@quipu/state";
import { keysOfRead } from "../replica/held-reads.ts";
import type { ReturnedRequest } from "../replica/returned-requests.ts";
import type { Caller, HandlerRequest, ShardHandler } from "../requests/caller.ts";
import { CrossShardOrder, slotMany, slotNone } from "./cross-shard-order.ts";

export interface ReplyQueueOwner {
  readonly map: ShardMap;
  /** The slot of the request whose reply is being delivered. */
  deliveringSlot: number;
  /**
   * Called when replies were delivered and more requests are in progress. Flushes at the end of this turn, because
   * other shards may answer until then.
   */
  flushInTurn(replyQueue: ReplyQueue): void;
  /** See {@link Router.sendAgain}. */
  sendAgain(returned: readonly ReturnedRequest[], slots: SlotSet): void;
}

const localReply = Symbol("localReply");
type Answer = Int64 | OutcomeValue | QuipuError | typeof localReply;

/** The initial capacity of a reply queue. Always a power of two. An HTTP request needs one place. */
const firstIndexes = 4;
/** Indexes start again after this one, because a tag has 32 bits. A multiple of every possible size of a reply queue. */
const indexMask = 2 ** 30 - 1;

const ignore = (): void => undefined;

export class ReplyQueue implements Caller {
  /** The caller. After {@link ReplyQueue.abort}, a stub that ignores all replies. */
  #caller: Caller;
  readonly #owner: ReplyQueueOwner;
  // Rings, indexed by `index & #mask`.
  #tags: number[] = new Array<number>(firstIndexes).fill(0);
  #slots: number[] = new Array<number>(firstIndexes).fill(slotNone);
  /** Answers that came before it was their turn. */
  #answers: (Answer | undefined)[] = new Array<Answer | undefined>(firstIndexes).fill(undefined);
  #mask = firstIndexes - 1;
  /** The oldest index without a reply; equal to `#next` if there is none. */
  #head = 0;
  #next = 0;
  #owesFlush = false;
  /** Set only while a command over several shards is in progress. */
  #crossShard: CrossShardOrder | undefined;
  /** Created at the first `readInOrder`. */
  #openReads: OpenReads | undefined;
  /** The commands that wait behind one that is sent alone, in order. */
  #waiting: { readonly index: number; readonly send: () => void }[] = [];
  /** The commands that are sent alone, by index. The value is undefined once the command has been sent. */
  readonly #alone = new Map<number, (() => void) | undefined>();
  /** The map by which the last read was sent. Every change of a route creates a new map. */
  #readMap: ShardMap;
  /** The requests before this index may have been sent by an earlier map. */
  #reroutedFrom = 0;

  constructor(caller: Caller, owner: ReplyQueueOwner) {
    this.#caller = caller;
    this.#owner = owner;
    this.#readMap = owner.map;
  }

  get user(): string | undefined {
    return this.#caller.user;
  }

  get client(): Caller["client"] {
    return this.#caller.client;
  }

  get owner(): ReplyQueueOwner {
    return this.#owner;
  }

  /** The index that the next request gets. */
  get nextIndex(): number {
    return this.#next;
  }

  /**
   * Called after an exception while a request was routed. It is unknown what was sent and what waits for it, so every
   * unanswered request fails with an unknown outcome. Later requests of the caller get a new reply queue.
   */
  abort(cause: unknown): void {
    // Later, because the caller may be submitting a request just now.
    queueMicrotask(() => {
      const caller = this.#caller;
      const tags: number[] = [];
      for (let index = this.#head; index !== this.#next; index = (index + 1) & indexMask) {
        tags.push(this.#tags[index & this.#mask] as number);
      }
      if (caller.routing === this) caller.routing = undefined;
      const { user } = caller;
      this.#caller = { user, deliverInteger: ignore, deliver: ignore, fail: ignore, localReply: ignore, flush: ignore };
      const error = new InternalError(cause, "unknown");
      const answers = tags.map((_, step) => this.#answers[(this.#head + step) & this.#mask]);
      for (const [step, tag] of tags.entries()) {
        if (answers[step] === localReply) caller.localReply(tag);
        else caller.fail(tag, error);
      }
      caller.flush();
    });
  }

  /**
   * Returns an index for the next request, which is also its tag at the shard. `slot` is the slot of its keys, or one of
   * the marks that replace a slot.
   */
  take(tag: number, slot: number): number {
    const index = this.#next;
    if (((index - this.#head) & indexMask) > this.#mask) this.#grow();
    const at = index & this.#mask;
    this.#tags[at] = tag;
    this.#slots[at] = slot;
    this.#next = (index + 1) & indexMask;
    return index;
  }

  /** True if a request on `slot` may go to its shard at once. If not, call {@link ReplyQueue.park}. */
  admits(slot: number): boolean {
    if (this.#crossShard === undefined || slot <= slotNone) return true;
    return this.#alone.size === 0 && this.#crossShard.admits(slot);
  }

  /**
   * True if the read at `index` could overtake an earlier one that took another route. A split or a move waits for the
   * writes in flight, but not for the reads.
   */
  mayOvertake(index: number): boolean {
    const { map } = this.#owner;
    if (map !== this.#readMap) {
      this.#readMap = map;
      this.#reroutedFrom = ((index + 1) & indexMask) === this.#next ? index : this.#next;
    }
    return index !== this.#head && this.#isBefore(this.#reroutedFrom - 1, this.#next);
  }

  /** Sends the request at `index` to the only shard that it needs. */
  send(handler: ShardHandler, index: number, request: HandlerRequest<Lsn>): void {
    const slot = this.#slots[index & this.#mask] as number;
    if (request.type === "readInOrder") {
      if (request.ifReserved === undefined)
        (this.#openReads ??= new OpenReads()).add(index, this.user, handler, slot, request.operation);
    } else if (request.type !== "read" && request.type !== "readAfter") this.beforeWrite(slot);
    handler.submit(this, index, request);
  }

  /** Keeps a write on `slot` from overtaking earlier reads. {@link ReplyQueue.send} does this itself. */
  beforeWrite(slot: number): void {
    this.#openReads?.beforeWrite(slot);
  }

  /** True if commands over several shards are in progress or waiting. */
  get hasCrossShard(): boolean {
    return this.#crossShard !== undefined;
  }

  /** Calls `submit` when it is the request's turn. */
  park(slot: number, submit: () => void): void {
    this.#openCrossShard().park(slot, submit);
  }

  /**
   * Begins a command over several shards when all earlier commands on its slots have their answers. Later ones wait for
   * it. Commands that commute do not wait for each other.
   */
  cross(slots: readonly number[], begin: () => void, commutes = false): void {
    this.#openCrossShard().cross(slots, begin, commutes);
  }

  /** See {@link CrossShardOrder.crossLater}. */
  crossLater(commutes: boolean): (slots: readonly number[], begin: () => void) => void {
    return this.#openCrossShard().crossLater(commutes);
  }

  /** Called when the cross-shard command on these slots has its answer. */
  crossed(slots: readonly number[]): void {
    const crossShard = this.#crossShard;
    if (crossShard === undefined) return;
    try {
      crossShard.crossed(slots);
      this.#closeCrossShard();
    } catch (error) {
      this.abort(error);
    }
  }

  // Commands that a split has returned

  /** Called for each returned request. A read needs no barrier until it is sent again. */
  noteReturned(index: number): void {
    this.#openReads?.end(index);
  }

  /**
   * Sends the command at `index`, or a part of it, when no earlier one is sent alone. For returned commands,
   * and for those that had to wait for their turn.
   */
  sendInTurn(index: number, send: () => void): void {
    const next = this.#waiting[0];
    if (!this.#isBehindAlone(index) && (next === undefined || this.#isBefore(index, next.index))) return send();
    const last = this.#waiting.at(-1);
    if (last === undefined || !this.#isBefore(index, last.index)) return void this.#waiting.push({ index, send });
    // A part may be returned after later commands.
    const later = this.#waiting.findIndex((other) => this.#isBefore(index, other.index));
    this.#waiting.splice(later, 0, { index, send });
  }

  /**
   * Sends the command at `index` when all earlier ones have their answers. Later ones wait until it has its own,
   * because they may be on the same keys. For a command that does not name all its keys, or that a split has turned
   * into a cross-shard command.
   */
  sendAlone(index: number, send: () => void): void {
    this.#openCrossShard();
    this.#alone.set(index, send);
    this.#beginAlone();
  }

  #beginAlone(): void {
    const send = this.#alone.get(this.#head);
    if (send === undefined) return;
    this.#alone.set(this.#head, undefined);
    send();
  }

  #sendWaiting(): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      if (this.#isBehindAlone(next.index)) return;
      this.#waiting.shift();
      next.send();
    }
  }

  #isBehindAlone(index: number): boolean {
    for (const alone of this.#alone.keys()) if (this.#isBefore(alone, index)) return true;
    return false;
  }

  #isBefore(left: number, right: number): boolean {
    return ((left - this.#head) & indexMask) < ((right - this.#head) & indexMask);
  }

  deliverInteger(index: number, value: Int64): void {
    if (index !== this.#head || this.#crossShard !== undefined) return this.#answer(index, value);
    const tag = this.#passHead();
    this.#caller.deliverInteger(tag, value);
    // Without cross-shard commands, no request waits to be sent.
    this.#handOn();
  }

  deliver(index: number, outcome: OutcomeValue): void {
    this.#answer(index, this.#openReads?.end(index) ?? outcome);
  }

  fail(index: number, error: QuipuError): void {
    this.#openReads?.end(index);
    this.#answer(index, error);
  }

  /** Takes the last result of a series, and flushes. */
  settle(index: number, result: OutcomeValue | QuipuError): void {
    if (result instanceof QuipuError) this.fail(index, result);
    else this.deliver(index, result);
    this.flush();
  }

  localReply(index: number): void {
    this.#answer(index, localReply);
  }

  flush(): void {
    if (!this.#owesFlush) return;
    if (this.#head === this.#next) this.flushNow();
    else this.#owner.flushInTurn(this);
  }

  flushNow(): void {
    if (!this.#owesFlush) return;
    this.#owesFlush = false;
    this.#caller.flush();
  }

  /** An answer lets waiting requests go to their shards. An exception there must not reach the replica that answers. */
  #answer(index: number, answer: Answer): void {
    try {
      this.#takeAnswer(index, answer);
    } catch (error) {
      this.abort(error);
    }
  }

  #takeAnswer(index: number, answer: Answer): void {
    const at = index & this.#mask;
    this.#answers[at] = answer;
    // Do this before the reply is delivered: the caller may then submit a command that creates a new CrossShardOrder,
    // which counts the requests in progress.
    if (this.#crossShard !== undefined) this.#leave(this.#slots[at] as number);
    if (this.#alone.size > 0 && this.#alone.delete(index)) {
      this.#sendWaiting();
      this.#closeCrossShard();
    }
    if (index === this.#head) this.#handOn();
  }

  /** Delivers replies up to the first request without an answer. The caller may submit more requests meanwhile. */
  #handOn(): void {
    for (;;) {
      const at = this.#head & this.#mask;
      const answer = this.#answers[at];
      if (answer === undefined) return this.#beginAlone();
      this.#answers[at] = undefined;
      const tag = this.#passHead();
      if (typeof answer === "number" || typeof answer === "bigint") this.#caller.deliverInteger(tag, answer);
      else if (answer === localReply) this.#caller.localReply(tag);
      else if (answer instanceof QuipuError) this.#caller.fail(tag, answer);
      else this.#caller.deliver(tag, answer);
    }
  }

  /** Returns the caller's tag of the request whose reply comes next. */
  #passHead(): number {
    const at = this.#head & this.#mask;
    this.#head = (this.#head + 1) & indexMask;
    this.#owesFlush = true;
    this.#owner.deliveringSlot = this.#slots[at] as number;
    return this.#tags[at] as number;
  }

  #grow(): void {
    const size = this.#mask + 1;
    const rotate = <T>(ring: readonly T[], empty: T): T[] => {
      const grown = new Array<T>(size * 2).fill(empty);
      for (let step = 0; step < size; step++) {
        const index = this.#head + step;
        grown[index & (size * 2 - 1)] = ring[index & (size - 1)] as T;
      }
      return grown;
    };
    this.#tags = rotate(this.#tags, 0);
    this.#slots = rotate(this.#slots, slotNone);
    this.#answers = rotate(this.#answers, undefined);
    this.#mask = size * 2 - 1;
  }

  // Order of commands on the same keys

  #openCrossShard(): CrossShardOrder {
    if (this.#crossShard !== undefined) return this.#crossShard;
    const crossShard = new CrossShardOrder();
    for (let index = this.#head; index !== this.#next; index = (index + 1) & indexMask) {
      const at = index & this.#mask;
      if (this.#answers[at] === undefined) crossShard.foundInProgress(this.#slots[at] as number);
    }
    this.#crossShard = crossShard;
    return crossShard;
  }

  #leave(slot: number): void {
    const crossShard = this.#crossShard as CrossShardOrder;
    crossShard.left(slot);
    this.#closeCrossShard();
  }

  #closeCrossShard(): void {
    if (this.#alone.size === 0 && this.#crossShard?.isOver === true) this.#crossShard = undefined;
  }
}

/** An unanswered read. The object is also the caller of the read's barrier. */
class OpenRead implements Caller {
  readonly user: string | undefined;
  readonly handler: ShardHandler;
  readonly slot: number;
  readonly operation: ReadOperation;
  /** Set if the barrier was refused, so that writes may have passed the read. */
  failure: QuipuError | undefined;

  constructor(user: string | undefined, handler: ShardHandler, slot: number, operation: ReadOperation) {
    this.user = user;
    this.handler = handler;
    this.slot = slot;
    this.operation = operation;
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    if (outcome.type !== "error") return;
    this.failure = new QuipuError(outcome.code, "the read could not wait for a cross-shard transaction; retry");
  }

  deliverInteger(): void {}

  fail(): void {}

  localReply(): void {}

  flush(): void {}

  /** If the read has no answer, it is sent again too, and gets a new barrier. */
  returned(): void {}
}

/**
 * Keeps a caller's writes from overtaking its own earlier reads (docs/design/transactions.md#reads). In the pipeline
 * `INCR x, GET a, INCR a`, the GET may wait for a prepared transaction, and must not see the second INCR. But the read
 * is not in the log, so the state machine does not know of it.
 *
 * So before such a write, the router logs a barrier: EXISTS of the keys of the read. If these keys are reserved, the
 * barrier waits in their wait queues, and the write waits behind it. A read that no write on its slot follows needs no
 * barrier.
 *
 * The `readInOrder` requests of one caller that their shards have not answered.
 */
class OpenReads {
  readonly #byIndex = new Map<number, OpenRead>();
  /** The reads without a barrier, by slot, oldest first. */
  readonly #bySlot = new Map<number, Set<OpenRead>>();
  /** The same reads, of all slots together. */
  readonly #withoutBarrier = new Set<OpenRead>();

  /** Tracks a read. `slot` is the slot of all its keys, or `slotMany`. */
  add(index: number, user: string | undefined, handler: ShardHandler, slot: number, operation: ReadOperation): void {
    this.end(index);
    const read = new OpenRead(user, handler, slot, operation);
    this.#byIndex.set(index, read);
    this.#withoutBarrier.add(read);
    this.#bySlot.set(slot, (this.#bySlot.get(slot) ?? new Set()).add(read));
  }

  /** Called when the request at `index` has its answer. Returns an error that replaces the answer, or undefined. */
  end(index: number): QuipuError | undefined {
    const read = this.#byIndex.get(index);
    if (read === undefined) return undefined;
    this.#byIndex.delete(index);
    this.#withoutBarrier.delete(read);
    const others = this.#bySlot.get(read.slot);
    if (others?.delete(read) === true && others.size === 0) this.#bySlot.delete(read.slot);
    return read.failure;
  }

  /** Call this before a write on `slot` goes to its shard. */
  beforeWrite(slot: number): void {
    if (this.#bySlot.size === 0) return;
    // A read of several slots may wait behind a read of any slot, and its barrier has to do the same.
    const needsAll = slot === slotMany || this.#bySlot.has(slotMany);
    const reads = [...(needsAll ? this.#withoutBarrier : (this.#bySlot.get(slot) ?? []))];
    for (const read of reads) {
      this.#bySlot.delete(read.slot);
      this.#withoutBarrier.delete(read);
      read.handler.submit(read, 0, { type: "write", command: { type: "exists", ...keysOfRead(read.operation) } });
    }
  }
}
