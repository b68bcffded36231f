/**
 * The locks that have holders or waiters, by database and name. A free lock has no entry; only the highest token
 * remains (fencing-tokens.ts).
 *
 * Waiters get the lock strictly in the order of their tokens. So a token can be issued when a request arrives, and a
 * repeated request has the same one.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { databaseCount } from "../common/codec-fields.ts";
import { adjusted, deadlineAfter, deadlineIn, isReached, laterOf, type Now } from "../common/deadline.ts";
import type { CounterFailpoint } from "../common/failpoint.ts";
import type { HashSum } from "../common/hash.ts";
import { type KeyName, keyText } from "../common/keys.ts";
import type { MachineLimits } from "../common/limits.ts";
import { nil, one, type OutcomeValue, zero } from "../common/outcome.ts";
import type { CommandId, Resumed } from "../common/resumed.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { EndContext, EndingTable } from "../storage/state-table.ts";
import {
  hasFreePermit,
  leastPermits,
  type Holder,
  type Lock,
  nextChangeMs,
  contendersCodec,
  type Waiter,
} from "./lock.ts";
import { exportWhenFrozen, importedSlot, type TableMerge, valueOf } from "../storage/table-merge.ts";
import { type SplitChild, splitBySlot, type TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x6c; // l

const kind: EntryKind<Lock> = {
  storeKey: ({ storeKey }) => storeKey,
  storeKeyTie: ({ storeKey }) => bytesTie(storeKey),
  encode: contendersCodec.write,
};

export interface LockStoreOptions {
  readonly limits: Pick<MachineLimits, "lockAnswerMs" | "lockAbsenceMs">;
  readonly failpoint: CounterFailpoint | undefined;
  /** Receives the outcome of a command that has waited. */
  readonly answer: (resumed: Resumed) => void;
}

export class LockStore implements EndingTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Lock>;
  readonly #options: LockStoreOptions;
  readonly #byName = new Map<string, Lock>();
  /** Holders and waiters of all locks. */
  contenders = 0;
  /** Bytes of names and owners. */
  storedBytes = 0;

  constructor(options: LockStoreOptions, writer: ByteWriter, sum: HashSum) {
    this.#options = options;
    this.entries = new KeptEntries(kind, writer, sum);
  }

  /** The number of locks with holders or waiters. */
  get size(): number {
    return this.entries.size;
  }

  get expiry(): ExpiryHeap {
    return this.entries.expiry;
  }

  /** Returns the lock, which may still have leases and waits that are due: see {@link LockStore.advance}. */
  find({ database, key }: KeyName): Lock | undefined {
    return this.#byName.size === 0 ? undefined : this.#byName.get(keyText(database, key));
  }

  /** True if the token holds the lock now. */
  isHeldBy(name: KeyName, token: number | bigint, now: Now): boolean {
    const holders = this.find(name)?.holders ?? [];
    // Holders are in the order of their tokens. One request may check thousands of times among thousands of them.
    let [from, to] = [0, holders.length];
    while (from < to) {
      const middle = (from + to) >>> 1;
      if ((holders[middle]?.token ?? 0) < token) from = middle + 1;
      else to = middle;
    }
    const holder = holders[from];
    return holder?.token === token && !holder.isLost && !isReached(holder.ends, now);
  }

  /** Adds a request to the wait queue. It gets the lock at once if the lock has room and nobody is ahead of it. */
  enter(name: KeyName, waiter: Waiter, now: Now): void {
    const lock = this.find(name) ?? this.#add(name);
    this.entries.beforeChange(lock.entry);
    lock.waiters.push(waiter);
    this.#count(waiter, 1);
    this.#settle(lock, now);
  }

  #add({ database, key }: KeyName): Lock {
    const storeKey = makeStoreKey(prefix, keySlot(key), database, key.length);
    storeKey.set(key, storeKeyHeadBytes);
    return this.#insert(storeKey, { holders: [], waiters: [] });
  }

  #insert(storeKey: Uint8Array, contenders: Pick<Lock, "holders" | "waiters">): Lock {
    const name = { database: storeKey[3] as number, key: storeKey.subarray(storeKeyHeadBytes) };
    const lock: Lock = { name, storeKey, ...contenders, entry: -1 };
    lock.entry = this.entries.add(lock);
    this.#byName.set(keyText(name.database, name.key), lock);
    this.storedBytes += name.key.length;
    for (const contender of [...lock.holders, ...lock.waiters]) this.#count(contender, 1);
    return lock;
  }

  #count({ owner }: Holder | Waiter, sign: 1 | -1): void {
    this.contenders += sign;
    this.storedBytes += sign * (owner?.length ?? 0);
  }

  /** Releases the lock, or leaves its wait queue. Returns what the token was doing. */
  leave(lock: Lock, token: number, now: Now): "held" | "waited" | "nothing" {
    const isOther = (contender: Holder | Waiter): boolean => contender.token !== token;
    const holder = lock.holders.find((contender) => !isOther(contender));
    const waiter = lock.waiters.find((contender) => !isOther(contender));
    const contender = holder ?? waiter;
    if (contender === undefined) return "nothing";
    this.entries.beforeChange(lock.entry);
    lock.holders = lock.holders.filter(isOther);
    lock.waiters = lock.waiters.filter(isOther);
    this.#count(contender, -1);
    if (waiter !== undefined) this.#answer(waiter, nil);
    this.#settle(lock, now);
    if (waiter !== undefined) return "waited";
    // A holder that had lost the lock has come back to release it, so nobody has to wait for the end of the lock-delay.
    return holder?.isLost === true ? "nothing" : "held";
  }

  /** Returns the new end of the lease, which never comes earlier than the old one. */
  renew(lock: Lock, holder: Holder, leaseMs: number, now: Now): number {
    this.entries.beforeChange(lock.entry);
    holder.ends = laterOf(holder.ends, deadlineIn(leaseMs, now));
    holder.leaseMs = Math.max(holder.leaseMs, leaseMs);
    this.#schedule(lock);
    return holder.ends.clockMs;
  }

  /** Defers the outcome of the command at `commandId` until the waiter has the lock, or for `lockAnswerMs` at most. */
  answerLater(lock: Lock, waiter: Waiter, commandId: CommandId, now: Now): void {
    this.entries.beforeChange(lock.entry);
    // The client has asked again, over another connection.
    this.#answer(waiter, zero);
    waiter.answerTo = commandId;
    const leftMs = Math.max(0, waiter.untilMs - now.clockMs);
    waiter.due = deadlineIn(Math.min(this.#options.limits.lockAnswerMs, leftMs), now);
    this.#schedule(lock);
  }

  /**
   * Answers all waiting commands with "not yet" at a split or a merge, so that each is sent again to the shard that
   * then has the lock.
   */
  answerAll(now: Now): void {
    for (const lock of this.entries.items()) {
      if (lock.waiters.every(({ answerTo }) => answerTo === null)) continue;
      this.entries.beforeChange(lock.entry);
      for (const waiter of lock.waiters) if (waiter.answerTo !== null) this.#answerNotYet(waiter, now);
      this.#schedule(lock);
    }
  }

  /** The waiter keeps its place while its client's node has time to ask again. */
  #answerNotYet(waiter: Waiter, now: Now): void {
    this.#answer(waiter, zero);
    waiter.due = deadlineIn(this.#options.limits.lockAbsenceMs, now);
  }

  /**
   * Answers the waiter's command, if there is one: {@link one} if it has the lock, {@link zero} if not yet, {@link nil}
   * if it will not get it.
   */
  #answer(waiter: Waiter, outcome: OutcomeValue): void {
    if (waiter.answerTo === null) return;
    this.#options.answer({ ...waiter.answerTo, type: "outcome", outcome });
    waiter.answerTo = null;
  }

  /**
   * Handles a lock with a lease or a wait that is due. While a cross-shard transaction has an intent on the lock, it
   * keeps its holders.
   */
  end(id: number, context: EndContext): void {
    const { name } = this.entries.item(id);
    if (context.nameHasIntent(name.database, name.key)) {
      context.stayed++;
      return this.expiry.setAside(id);
    }
    this.advance(this.entries.item(id), context);
  }

  /**
   * Ends the leases and waits that are due, and grants the lock to the next waiters. This may remove the lock's entry.
   */
  advance(lock: Lock, now: Now): void {
    if (this.expiry.timeOf(lock.entry) > now.logTimeMs) return;
    this.entries.beforeChange(lock.entry);
    lock.holders = lock.holders.filter((holder) => !this.#endLease(holder, now));
    this.#endWaits(lock, now);
    this.#settle(lock, now);
  }

  /** Ends a lease or a lock-delay if it is due. True if the holder no longer takes a place. */
  #endLease(holder: Holder, now: Now): boolean {
    holder.ends = adjusted(holder.ends, holder.isLost ? holder.delayMs : holder.leaseMs, now);
    if (!isReached(holder.ends, now)) return false;
    if (!holder.isLost) {
      holder.isLost = true;
      holder.ends = adjusted(deadlineAfter(holder.ends, holder.delayMs), holder.delayMs, now);
      if (!isReached(holder.ends, now)) return false;
    }
    this.#count(holder, -1);
    return true;
  }

  #endWaits(lock: Lock, now: Now): void {
    const { lockAbsenceMs } = this.#options.limits;
    const gone = new Set<Waiter>();
    for (const waiter of lock.waiters) {
      const due = adjusted(waiter.due, lockAbsenceMs, now);
      // If the clock has gone backwards, the end of the wait moves with it.
      if (due !== waiter.due) waiter.untilMs += due.clockMs - waiter.due.clockMs;
      waiter.due = due;
      if (!isReached(due, now)) continue;
      if (waiter.answerTo === null || waiter.untilMs <= now.clockMs) {
        this.#answer(waiter, nil);
        this.#count(waiter, -1);
        gone.add(waiter);
      } else this.#answerNotYet(waiter, now);
    }
    if (gone.size > 0) lock.waiters = lock.waiters.filter((waiter) => !gone.has(waiter));
  }

  /** Grants the lock to the first waiters while there is room. Called after every change. */
  #settle(lock: Lock, now: Now): void {
    let least = leastPermits(lock);
    for (let next = this.#next(lock, least); next !== undefined; next = this.#next(lock, least)) {
      least = Math.min(least, next.permits);
      lock.waiters.splice(lock.waiters.indexOf(next), 1);
      const { token, permits, owner, delayMs, leaseMs } = next;
      const ends = deadlineIn(leaseMs, now);
      lock.holders.push({ token, permits, owner, delayMs, leaseMs, sinceMs: now.clockMs, ends, isLost: false });
      this.#answer(next, one);
    }
    if (lock.holders.length + lock.waiters.length === 0) this.#remove(lock);
    else this.#schedule(lock);
  }

  #next(lock: Lock, permitsOfHolders: number): Waiter | undefined {
    const next = lock.waiters[0];
    if (next === undefined) return undefined;
    return hasFreePermit(lock, next.permits, permitsOfHolders) || this.#options.failpoint === "lock-with-two-owners"
      ? next
      : undefined;
  }

  #schedule(lock: Lock): void {
    this.expiry.set(lock.entry, nextChangeMs(lock));
  }

  #remove(lock: Lock): void {
    this.entries.remove(lock.entry);
    this.#byName.delete(keyText(lock.name.database, lock.name.key));
    this.storedBytes -= lock.name.key.length;
  }

  /** Forgets a lock with its holders and waiters, without answering them. */
  drop(id: number): void {
    const lock = this.entries.item(id);
    for (const contender of [...lock.holders, ...lock.waiters]) this.#count(contender, -1);
    this.#remove(lock);
  }

  #slotOf(id: number): number {
    return keySlot(this.entries.item(id).name.key);
  }

  split(child: SplitChild): TableSplit {
    return splitBySlot(
      this.entries,
      child,
      (id) => this.#slotOf(id),
      (id) => this.drop(id),
    );
  }

  /** Locks travel after the freeze, because they would end by themselves in the target. */
  merge(): TableMerge {
    const { entries } = this;
    return {
      export: (source) => exportWhenFrozen(entries, source),
      import: (entry, target) => this.load(importedSlot(entry, target), entry.key, valueOf(entry)),
      discard: ({ merge: { sourceSlots } }) => {
        for (let id = 0; id < entries.idLimit; id++)
          if (entries.isPresent(id) && sourceSlots.has(this.#slotOf(id))) this.drop(id);
        return true;
      },
    };
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    const database = storeKey[3] as number;
    const key = storeKey.subarray(storeKeyHeadBytes);
    if (database >= databaseCount) throw new DecodeError(`no database ${database}`);
    if (keySlot(key) !== slot) throw new DecodeError(`lock of slot ${keySlot(key)} filed under ${slot}`);
    if (this.find({ database, key }) !== undefined) throw new DecodeError("lock twice");
    const { holders, waiters } = contendersCodec.read(reader);
    if (holders.length + waiters.length === 0) throw new DecodeError("a lock without holders and waiters");
    const contenders = { holders: [...holders], waiters: [...waiters] };
    const lock = this.#insert(storeKey.slice(), contenders);
    this.#schedule(lock);
  }
}
