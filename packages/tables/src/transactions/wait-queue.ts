/**
 * The commands that wait for keys with intents. Each command is in the queue of every key that it needs. It runs when
 * it is first in all these queues and the intents allow it, so commands of one connection on one key keep their order.
 * Waiting commands are part of the state, so they need no second record.
 */
import { type ByteReader, type ByteWriter, DecodeError, type Lsn } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { databaseCodec } from "../common/codec-fields.ts";
import type { HashSum } from "../common/hash.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, type OutcomeValue } from "../common/outcome.ts";
import type { Resumed } from "../common/resumed.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { optionalAgeCodec, type TransactionId, transactionIdCodec, transactionText } from "../common/transaction-id.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import {
  mayHaveIntent,
  type IntentMode,
  type IntentTable,
  type KeyIntents,
  type Needs,
  type Ticket,
  Waiting,
  type WaitingFields,
} from "../storage/intents.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { EndingTable } from "../storage/state-table.ts";
import { encodeStepAnswer } from "./answers.ts";
import { staysInSource, type TableMerge } from "../storage/table-merge.ts";
import { staysInParent, type TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x71; // q

/** Position and index of the command, after the head of the store key. */
const orderBytes = 12;

const kind: EntryKind<Waiting> = {
  storeKey: (waiting) => waiting.storeKey,
  storeKeyTie: (waiting) => bytesTie(waiting.storeKey),
  encode,
};

export class WaitQueue implements EndingTable {
  readonly prefix: number = prefix;
  readonly #intents: IntentTable;
  readonly entries: KeptEntries<Waiting>;
  /** Steps by transaction. A repeated step waits behind the first one. */
  readonly #steps = new Map<string, Set<Waiting>>();
  /** Commands that may be able to run, because something before them has changed. */
  readonly #candidates = new Set<Waiting>();
  /** The candidates that are being checked, the last one first. */
  #wave: Waiting[] = [];
  #bytes = 0;
  /**
   * The outcomes of waiting commands that will not run: they were refused, or have waited for a lock. They stay here,
   * in no order, until the owner of the machine takes them.
   */
  ended: Resumed[] = [];
  /** The waiting command that is being run. All its keys are free for it. */
  running: Waiting | undefined;
  /** True if the command repeats a transaction that may be committed, so that no definite error may answer it. */
  isInDoubt: (waiting: Waiting) => boolean = () => false;

  constructor(intents: IntentTable, writer: ByteWriter, sum: HashSum) {
    this.#intents = intents;
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.entries.size;
  }

  /** Size of the waiting commands. */
  get byteLength(): number {
    return this.#bytes;
  }

  /** The times at which commands are refused because they have waited too long. */
  get expiry(): ExpiryHeap {
    return this.entries.expiry;
  }

  end(id: number): void {
    const waiting = this.entries.item(id);
    const isStep = waiting.fields.transaction !== null;
    if (isStep) this.#refuse(waiting, encodeStepAnswer({ type: "die" }));
    else this.#refuse(waiting, failure(this.isInDoubt(waiting) ? "INDOUBT" : "ABORTED"));
  }

  /** Refuses the waiting steps of a transaction that was aborted. */
  cancelSteps(transaction: TransactionId): void {
    const steps = [...(this.#steps.get(transactionText(transaction)) ?? [])];
    for (const waiting of steps) this.#refuse(waiting, encodeStepAnswer({ type: "aborted" }));
  }

  /**
   * Empties the queue when the shard is split. Steps answer as if an older transaction were ahead of them. Other
   * commands are returned to their writers, which send them again in their original order.
   */
  returnAll(): void {
    // In reverse order, because `ended` is read from the end.
    for (const waiting of [...this.entries.items()].sort((left, right) => right.compare(left))) {
      const { lsn, command, transaction, bytes } = waiting.fields;
      if (transaction !== null) {
        this.#refuse(waiting, encodeStepAnswer({ type: "die" }));
        continue;
      }
      this.leave(waiting);
      this.ended.push({ lsn, command, type: "returned", bytes });
    }
  }

  #refuse(waiting: Waiting, outcome: OutcomeValue): void {
    const { lsn, command } = waiting.fields;
    this.leave(waiting);
    this.ended.push({ lsn, command, type: "outcome", outcome });
  }

  get hasCandidates(): boolean {
    return this.#candidates.size > 0 || this.#wave.length > 0;
  }

  add(fields: WaitingFields, needs: Needs): void {
    const slot = needs.keys.reduce((lowest, { key }) => Math.min(lowest, keySlot(key)), Infinity);
    const storeKey = makeStoreKey(prefix, slot === Infinity ? 0 : slot, 0, orderBytes);
    const view = new DataView(storeKey.buffer);
    view.setFloat64(storeKeyHeadBytes, fields.lsn);
    view.setUint32(storeKeyHeadBytes + 8, fields.command);
    const waiting = new Waiting(fields, storeKey);
    waiting.entry = this.entries.add(waiting);
    this.#enqueue(waiting, needs);
  }

  #enqueue(waiting: Waiting, needs: Needs): void {
    const { everything } = this.#intents;
    const { dueMs, transaction, implied } = waiting.fields;
    waiting.needsEverything = needs.everything;
    if (needs.everything) for (const intent of this.#intents.all()) join(waiting, intent, "write", true);
    if (needs.everything) join(waiting, everything, "write");
    else if (everything.first !== undefined) join(waiting, everything, "read");
    for (const { database, key, mode } of needs.keys.filter(mayHaveIntent))
      join(waiting, this.#intents.ensure(database, key), mode);
    for (const { database, key } of implied) join(waiting, this.#intents.ensure(database, key), "add");
    this.entries.expiry.set(waiting.entry, dueMs);
    this.#bytes += byteLengthOf(waiting.fields);
    if (transaction === null) return;
    const text = transactionText(transaction);
    this.#steps.set(text, (this.#steps.get(text) ?? new Set()).add(waiting));
  }

  /** Removes a command that has run or is refused. Commands behind it may run next. */
  leave(waiting: Waiting): void {
    const { transaction } = waiting.fields;
    this.#candidates.delete(waiting);
    this.entries.remove(waiting.entry);
    this.#bytes -= byteLengthOf(waiting.fields);
    for (const ticket of waiting.tickets) {
      unlink(ticket);
      this.changed(ticket.intent);
    }
    this.#passEverything();
    if (transaction === null) return;
    const text = transactionText(transaction);
    const steps = this.#steps.get(text);
    steps?.delete(waiting);
    if (steps?.size === 0) this.#steps.delete(text);
  }

  /**
   * Removes commands from the `everything` queue once no command on a whole database is ahead of them, so that they
   * wait only for their keys. Otherwise new commands would wait for them, but not on a replica that was restored in the
   * meantime.
   */
  #passEverything(): void {
    const { everything } = this.#intents;
    for (let ticket = everything.first; ticket?.mode === "read"; ticket = everything.first) {
      const { tickets } = ticket.waiting;
      unlink(ticket);
      tickets.splice(tickets.indexOf(ticket), 1);
      this.#candidates.add(ticket.waiting);
      this.changed(everything);
    }
  }

  /**
   * Removes commands on whole databases from the queues of those keys of `waiting` for which they need not wait any more.
   * A replica that loads the queue has no such tickets either. It cannot happen when a key is released, because an
   * amendment takes the key again.
   */
  #passFreeKeys(waiting: Waiting): void {
    const passed = new Set<Ticket>();
    for (const { intent } of waiting.tickets) {
      for (let ticket = intent.first; ticket?.isIncidental === true && !intent.isOwned; ticket = intent.first) {
        unlink(ticket);
        passed.add(ticket);
      }
      this.#intents.dropIfIdle(intent);
    }
    for (const each of new Set([...passed].map((ticket) => ticket.waiting)))
      each.tickets = each.tickets.filter((ticket) => !passed.has(ticket));
  }

  /** Call this when a transaction has released a key, or a command has left its queue. */
  changed(intent: KeyIntents): void {
    if (intent.first === undefined) this.#intents.dropIfIdle(intent);
    else this.#candidates.add(intent.first.waiting);
  }

  /**
   * The next command that may be able to run; {@link WaitQueue.mayRun} decides. In the order of arrival, except that
   * commands which become free meanwhile come later.
   */
  nextCandidate(): Waiting | undefined {
    if (this.#wave.length === 0 && this.#candidates.size > 0) {
      this.#wave = [...this.#candidates].sort((left, right) => right.compare(left));
      this.#candidates.clear();
    }
    const next = this.#wave.pop();
    if (next?.needsEverything === true && this.entries.item(next.entry) === next) this.#passFreeKeys(next);
    return next;
  }

  /** True if the command is first in all its queues and the intents allow it. */
  mayRun(waiting: Waiting): boolean {
    return (
      this.entries.item(waiting.entry) === waiting &&
      waiting.tickets.every(({ intent, mode, previous }) => previous === undefined && intent.admits(mode))
    );
  }

  /** The record of the split has emptied the queue. */
  split(): TableSplit {
    return staysInParent;
  }

  /** The freeze has emptied the queue. */
  merge(): TableMerge {
    return staysInSource;
  }

  load(_: number, storeKey: Uint8Array, reader: ByteReader): void {
    if (storeKey.length !== storeKeyHeadBytes + orderBytes)
      throw new DecodeError("a place in the wait queue has 12 bytes");
    const view = new DataView(storeKey.buffer, storeKey.byteOffset);
    const position = view.getFloat64(storeKeyHeadBytes);
    if (!Number.isSafeInteger(position) || position < 0) throw new DecodeError(`no position ${position}`);
    const command = view.getUint32(storeKeyHeadBytes + 8);
    const dueMs = reader.varint();
    const oldest = optionalAgeCodec.read(reader);
    const flags = reader.varint();
    const transaction = flags % 2 === 1 ? transactionIdCodec.read(reader) : null;
    const bytes = reader.bytes().slice();
    const implied: KeyName[] = [];
    while (reader.remaining > 0) implied.push({ database: databaseCodec.read(reader), key: reader.bytes().slice() });
    const fields = {
      lsn: position as Lsn,
      command,
      dueMs,
      oldest,
      transaction,
      bytes,
      implied,
      exhausted: flags >>> 1,
    };
    const waiting = new Waiting(fields, storeKey.slice());
    waiting.entry = this.entries.add(waiting);
  }

  /** Queues the loaded commands in the order of their arrival. */
  finishLoad(needsOfBytes: (bytes: Uint8Array) => Needs): void {
    const loaded = [...this.entries.items()].sort((left, right) => left.compare(right));
    for (const [ticket, waiting] of loaded.entries()) {
      if (loaded[ticket - 1]?.compare(waiting) === 0) throw new DecodeError("a command waits twice");
      this.#enqueue(waiting, needsOfBytes(waiting.fields.bytes));
    }
  }
}

function byteLengthOf({ bytes, implied }: WaitingFields): number {
  return implied.reduce((sum, { key }) => sum + key.length, bytes.length);
}

function join(waiting: Waiting, intent: KeyIntents, mode: IntentMode, isIncidental = false): void {
  const { last } = intent;
  if (last?.waiting === waiting) {
    if (last.mode !== mode) last.mode = "write";
    last.isIncidental = false;
    return;
  }
  const ticket: Ticket = { intent, waiting, mode, isIncidental, next: undefined, previous: last };
  if (last === undefined) intent.first = ticket;
  else last.next = ticket;
  intent.last = ticket;
  waiting.tickets.push(ticket);
}

function unlink({ intent, next, previous }: Ticket): void {
  if (previous === undefined) intent.first = next;
  else previous.next = next;
  if (next === undefined) intent.last = previous;
  else next.previous = previous;
}

function encode(writer: ByteWriter, { fields }: Waiting): void {
  writer.varint(fields.dueMs);
  optionalAgeCodec.write(writer, fields.oldest);
  writer.varint(2 * fields.exhausted + (fields.transaction === null ? 0 : 1));
  if (fields.transaction !== null) transactionIdCodec.write(writer, fields.transaction);
  writer.bytesWithLength(fields.bytes);
  for (const { database, key } of fields.implied) {
    databaseCodec.write(writer, database);
    writer.bytesWithLength(key);
  }
}
