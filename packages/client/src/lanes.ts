/**
 * Divides the calls of a client among lanes, one for each node that leads shards. A lane is a {@link Dispatcher}, with
 * its own session, so a shard that does not answer holds up no other leader's batches.
 *
 * A call stays in the batch that it was put into, whatever happens to the map: every node accepts every batch, so an
 * old map only costs time.
 *
 * Order: a lane keeps the order of its own calls on a slot. If the last call on a slot is still open in another lane,
 * the batch of the next one is held until that is settled. A batch only waits for older ones, so never for itself.
 */
import { Buffer } from "node:buffer";
import crypto from "node:crypto";
import type { Clock, QuipuError } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol/resp";
import { slotCount } from "@quipu/routing";
import type { Batch } from "./batch.ts";
import { checkLimit, endingError, isOwnLimit, type Limit } from "./deadline.ts";
import type { ClusterNode } from "./discovery.ts";
import { Dispatcher, OpenOperations } from "./dispatcher.ts";
import { slotOf } from "./key-slot.ts";
import { isTransaction, type Operation, transaction, type TransactionWords } from "./operations.ts";
import type { ResolvedOptions } from "./options.ts";
import type { Pool } from "./pool.ts";
import { mayShare, mayShareHold } from "./sharing.ts";
import {
  everyKey,
  type Keys,
  type Reject,
  type Resolve,
  type Sending,
  type SessionCalls,
  type Transport,
} from "./transport.ts";
import { Turns } from "./turns.ts";
import { Unfinished } from "./unfinished.ts";

/** A call on a hold that takes longer than this is probably waiting for a shard without a leader. */
const holdLateMs = 500;
/** With fewer calls on holds at a time, each set of leaders can afford its own steps. */
const pooledHoldsMin = 8;
/** The group of all calls on holds while they are pooled. That of transactions is 0. */
const pooledGroup = -1;
/** The number of leaders that groups of holds tell apart. */
const groupBitsMax = 28;

const noBatches: readonly Batch[] = [];

/** The last call of a kind on several slots, and whether another one was open when it began. */
interface Overlapping {
  last: Batch | undefined;
  overlaps: boolean;
}

export class Lanes implements Transport, SessionCalls {
  readonly session: SessionCalls = this;
  readonly allocate = (bytes: number): Uint8Array => Buffer.allocUnsafe(bytes);
  readonly unfinished: Unfinished;
  readonly #options: ResolvedOptions;
  readonly #pool: Pool;
  readonly #turns: Turns;
  readonly #open: OpenOperations;
  /** At most `sessions`, or as many as there have been leaders at one time. */
  readonly #lanes: Dispatcher[] = [];
  /** False if there can never be a second lane. The two tables are then empty. */
  readonly #isDivided: boolean;
  /** The index of each slot's lane. */
  readonly #laneOfSlot: Uint16Array;
  /** The sequence of the batch with the last call on each slot. */
  readonly #lastOfSlot: Float64Array;
  /** For a slot, the sequences of earlier shared batches that its last batch does not wait for. They may end after it. */
  readonly #passedOfSlot = new Map<number, number[]>();
  /** For a slot whose last batch was abandoned, that batch: the next call follows those before it. */
  readonly #abandonedOfSlot = new Map<number, Batch>();
  /**
   * The holds with an unanswered call that shares its steps, and the time of that call, the oldest first. It may be sent
   * again, so no later call on its hold may pass it.
   */
  readonly #sharingHolds = new Map<string, number>();
  /** The last time at which there were enough of them to pool. */
  #manyHoldsAtMs = -Infinity;
  /** The number of nodes that lead shards, if the client follows them. */
  #leaders = 0;
  // These are separate, so that a hold on a shard that does not answer draws no transaction into its lane.
  readonly #transactions: Overlapping = { last: undefined, overlaps: false };
  readonly #holds: Overlapping = { last: undefined, overlaps: false };

  constructor(options: ResolvedOptions, pool: Pool) {
    this.#options = options;
    this.#pool = pool;
    this.#turns = new Turns(options.ports.clock);
    this.unfinished = new Unfinished(options.ports.clock, () => this.trouble());
    this.#open = new OpenOperations(options.maxPendingOperations);
    while (this.#lanes.length < options.sessions) this.#addLane();
    this.#isDivided = options.sessions > 1 || (pool.balanced && options.followLeaders);
    const slots = this.#isDivided ? slotCount : 0;
    this.#laneOfSlot = new Uint16Array(slots).map((_, slot) => slot % options.sessions);
    this.#lastOfSlot = new Float64Array(slots);
  }

  get all(): readonly Dispatcher[] {
    return this.#lanes;
  }

  get clock(): Clock {
    return this.#options.ports.clock;
  }

  /** The time of the cluster as far as the client knows it, in milliseconds since the Unix epoch. */
  clusterTimeMs(monotonicMs: number): number {
    return Math.max(0, Math.floor(monotonicMs + this.#pool.clockOffsetMs));
  }

  get requestTimeoutMs(): number {
    return this.#options.requestTimeoutMs || Infinity;
  }

  /** Returns what keeps requests from being answered at this moment. */
  trouble(): QuipuError | undefined {
    const troubles = this.#lanes.flatMap((lane) => lane.trouble() ?? []);
    return troubles.find(({ code }) => code !== "CONNECTION_LOST") ?? troubles[0];
  }

  uniqueId(): string {
    return this.#options.ports.uniqueId?.() ?? crypto.randomUUID();
  }

  begin(
    operation: Operation,
    keys: Keys,
    words: number,
    resolve: Resolve,
    reject: Reject,
    bodyBytes: number,
    sending: Exclude<Sending, "sharer"> = "session",
    limit?: Limit,
  ): RespWriter | undefined {
    const slots = this.#isDivided ? slotsOf(keys) : undefined;
    const key = typeof keys === "string" ? keys : "";
    return this.#push(operation, key, slots, words, resolve, reject, bodyBytes, sending, limit)?.lane.words;
  }

  #push(
    operation: Operation,
    key: string,
    slots: number | readonly number[] | undefined,
    words: number,
    resolve: Resolve,
    reject: Reject,
    bodyBytes: number,
    sending: Sending,
    limit: Limit | undefined,
  ): Batch | undefined {
    const own = limit !== undefined && isOwnLimit(limit) ? limit : undefined;
    if (own !== undefined) checkLimit(own);
    if (own?.signal?.aborted === true) {
      reject(endingError({ type: "abort", reason: own.signal.reason }, "definite"));
      return undefined;
    }
    const batch = this.#batchFor(operation, slots, words, bodyBytes, sending, own?.isPatient === true, reject);
    if (batch === undefined) return undefined;
    batch.push(operation, key, words, resolve, reject, own);
    if (own !== undefined) (batch.lane as Dispatcher).watch(batch, reject, own);
    return batch;
  }

  /**
   * Accepts a transaction that can share its steps with others (`sharing.ts`). Returns false if it cannot, or if it is
   * on one slot or the cluster has one leader: then it keeps its order with those others.
   */
  share(sharer: TransactionWords, resolve: Resolve, reject: Reject): boolean {
    const slots = this.#leaders > 1 && mayShare(sharer) ? slotsOf(sharer.keys) : undefined;
    if (typeof slots === "object") this.#share(transaction, sharer, slots, resolve, reject, undefined);
    return typeof slots === "object";
  }

  /** Accepts a transaction that has one call on the hold `keys[0]`. It shares its steps if it can. */
  sendOnHold(operation: Operation, call: TransactionWords, resolve: Resolve, reject: Reject, limit: Limit): void {
    const { keys, words, body } = call;
    const [id = ""] = keys;
    const slots = this.#leaders > 1 && mayShareHold(call) && !this.#sharingHolds.has(id) ? slotsOf(keys) : undefined;
    if (typeof slots !== "object") {
      const out = this.begin(operation, keys, 1 + words, resolve, reject, body.length, "session", limit);
      out?.raw(transaction.word);
      return out?.raw(body);
    }
    checkLimit(limit);
    this.#sharingHolds.set(id, this.clock.monotonicMs());
    const leaving =
      <Value>(tell: (value: Value) => void) =>
      (value: Value): void => {
        this.#sharingHolds.delete(id);
        tell(value);
      };
    this.#share(operation, call, slots, leaving(resolve), leaving(reject), limit);
  }

  #share(
    operation: Operation,
    sharer: TransactionWords,
    slots: readonly number[],
    resolve: Resolve,
    reject: Reject,
    limit: Limit | undefined,
  ): void {
    const { words, body } = sharer;
    const batch = this.#push(operation, "", slots, words, resolve, reject, body.length, "sharer", limit);
    batch?.sharers?.push(sharer);
    batch?.lane.words.raw(body);
  }

  /**
   * True if holds share a lane and a batch whatever their leaders are. That pays if there are many. But a shard that does
   * not answer then holds up them all, so it ends as soon as one is late.
   */
  get #areHoldsPooled(): boolean {
    const nowMs = this.clock.monotonicMs();
    const [oldestMs = nowMs] = this.#sharingHolds.values();
    if (this.#sharingHolds.size >= pooledHoldsMin) this.#manyHoldsAtMs = nowMs;
    return nowMs - Math.min(oldestMs, this.#manyHoldsAtMs) <= holdLateMs;
  }

  /** Returns a number for the leaders of these slots. */
  #groupOf(slots: number | readonly number[] = []): number {
    return listOf(slots).reduce((group, slot) => group | (1 << ((this.#laneOfSlot[slot] ?? 0) % groupBitsMax)), 0);
  }

  /** Returns the batch for a call, which stays behind the earlier calls on its slots. Undefined if it was rejected. */
  #batchFor(
    operation: Operation,
    slots: number | readonly number[] | undefined,
    words: number,
    bodyBytes: number,
    sending: Sending,
    isPatient: boolean,
    reject: Reject,
  ): Batch | undefined {
    const isSharer = sending === "sharer";
    const earlier = slots === undefined ? noBatches : this.#openOn(slots, isSharer);
    const isSpread = operation.isAtomic === true && typeof slots === "object";
    const alike = operation === transaction ? this.#transactions : this.#holds;
    const coordinator = isSpread ? this.#coordinating(alike) : undefined;
    // A hold on a shard that does not answer must not hold up the lane of a leader that has no part in it.
    const isApart = operation !== transaction && !(isSharer && this.#areHoldsPooled);
    const staysAway = coordinator !== undefined && isApart && !this.#leadsAny(coordinator, slots);
    const lane = (staysAway ? undefined : coordinator) ?? this.#choose(slots ?? 0, earlier);
    const group = !isSharer || operation === transaction ? 0 : isApart ? this.#groupOf(slots) : pooledGroup;
    const batch = lane.batchFor(operation, words, bodyBytes, sending, group, earlier, isPatient, reject);
    if (batch === undefined) return undefined;
    if (batch.operations === 0 && operation.isPipelined !== true && this.#lanes.length > this.#options.sessions) {
      const isAlone = batch.isCommand || isTransaction(operation);
      const turn = isSpread ? this.#turns.joinTransactions(batch) : this.#turns.join(lane, isAlone);
      batch.answerLater = (answer) => this.#turns.ended(turn, answer);
    }
    if (isSpread && !staysAway) alike.last = batch;
    if (typeof slots === "number") this.#setLast(slots, batch);
    else if (slots !== undefined) for (const slot of slots) this.#setLast(slot, batch);
    return batch;
  }

  #setLast(slot: number, batch: Batch): void {
    const { batches } = this.#open;
    if (batch.sharers === undefined) {
      if (this.#passedOfSlot.size > 0) this.#passedOfSlot.delete(slot);
    } else {
      const last = batches.get(this.#lastOfSlot[slot] as number);
      if (last !== batch && last?.sharers !== undefined) {
        const passed = this.#passedOfSlot.get(slot) ?? [];
        while (passed.length > 0 && !batches.has(passed[0] as number)) passed.shift();
        if (!passed.includes(last.sequence)) passed.push(last.sequence);
        this.#passedOfSlot.set(slot, passed);
      }
    }
    if (this.#abandonedOfSlot.size > 0) this.#abandonedOfSlot.delete(slot);
    this.#lastOfSlot[slot] = batch.sequence;
  }

  #abandon(batch: Batch): void {
    batch.abandon();
    if (batch.openBefore().length === 0) return;
    const last = this.#lastOfSlot;
    for (let slot = last.indexOf(batch.sequence); slot >= 0; slot = last.indexOf(batch.sequence, slot + 1))
      this.#abandonedOfSlot.set(slot, batch);
  }

  /** Gives each leader a lane. Slots without a leader stay where they are. */
  follow(nodes: readonly ClusterNode[]): void {
    const leaders = nodes.filter(({ leads }) => leads.length > 0);
    if (!this.#options.followLeaders) return;
    if (this.#isDivided) this.#leaders = leaders.length;
    const spare = this.#lanes.filter(({ route }) => !leaders.some(({ name }) => name === route.leader));
    for (const { name, leads } of leaders) {
      // A successor inherits a lane, so that one shard never needs two sessions.
      const lane = this.#lanes.find(({ route }) => route.leader === name) ?? spare.shift() ?? this.#addLane();
      if (lane.route.leader !== name) lane.wake();
      lane.route.leader = name;
      for (const { first, last } of leads) this.#laneOfSlot.fill(this.#lanes.indexOf(lane), first, last + 1);
    }
    for (const { route } of spare) route.leader = undefined;
  }

  #addLane(): Dispatcher {
    const lane = new Dispatcher(this.#options, this.#pool, this.#open, (batch) => this.#abandon(batch));
    this.#lanes.push(lane);
    return lane;
  }

  /** Returns the unsettled batches that a call on these slots has to follow. */
  #openOn(slots: number | readonly number[], isSharer: boolean): readonly Batch[] {
    if (typeof slots !== "number") {
      let all: Set<Batch> | undefined;
      for (const slot of slots) for (const each of this.#openOn(slot, isSharer)) (all ??= new Set()).add(each);
      return all === undefined ? noBatches : [...all];
    }
    const { batches } = this.#open;
    const last = this.#lastOfSlot[slots] as number;
    const passed = isSharer || this.#passedOfSlot.size === 0 ? undefined : this.#passedOfSlot.get(slots);
    const inherited = this.#abandonedOfSlot.size === 0 ? undefined : this.#abandonedOfSlot.get(slots)?.openBefore();
    if (passed !== undefined || inherited !== undefined)
      return [...(inherited ?? []), ...[...(passed ?? []), last].flatMap((sequence) => batches.get(sequence) ?? [])];
    const batch = batches.get(last);
    return batch === undefined ? noBatches : [batch];
  }

  /**
   * Returns the one lane of all transactions, or all holds, on several slots, as long as they overlap. Steps share a record only if
   * the same node coordinates them, and within a lane no transaction is held for another.
   */
  #coordinating(alike: Overlapping): Dispatcher | undefined {
    const { last, overlaps: isBusy } = alike;
    alike.overlaps = last?.isSettled === false;
    if (!isBusy && !alike.overlaps) return undefined;
    return this.#lanes.find((lane) => lane === last?.lane && lane.route.leader !== undefined);
  }

  #leadsAny(lane: Dispatcher, slots: number | readonly number[] = []): boolean {
    return listOf(slots).some((slot) => this.#lanes[this.#laneOfSlot[slot] ?? 0] === lane);
  }

  #choose(slots: number | readonly number[], earlier: readonly Batch[]): Dispatcher {
    if (typeof slots === "number") return this.#lanes[this.#laneOfSlot[slots] ?? 0] as Dispatcher;
    // A call on several slots follows those before it, and so need not wait for their replies.
    const followed = this.#lanes.find(
      (lane) => earlier.some((each) => each.lane === lane) && lane.route.leader !== undefined,
    );
    return followed ?? this.#choose(slots[0] ?? 0, earlier);
  }
}

function listOf(slots: number | readonly number[]): readonly number[] {
  return typeof slots === "number" ? [slots] : slots;
}

/** Returns the slots of the keys, or their slot if all have the same. */
function slotsOf(keys: Keys): number | readonly number[] {
  if (typeof keys === "string") return slotOf(keys);
  if (keys === everyKey) return Array.from({ length: slotCount }, (_, slot) => slot);
  const slots = keys.map(slotOf);
  return slots.every((slot) => slot === slots[0]) ? (slots[0] ?? slots) : slots;
}
