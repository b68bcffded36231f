/**
 * Starts the lookups on disk that commands will make, before they are applied (docs/design/storage.md#reading-ahead).
 * Nothing here changes the state or decides an outcome.
 */
import { ByteReader, DecodeError } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { readTerms } from "@quipu/tables/common/once-terms";
import { RecordHeader } from "@quipu/tables/common/record-header";
import { opcodeRun, readRun } from "@quipu/tables/common/run-layout";
import { receiptName } from "@quipu/tables/holds/receipt";
import { Lookups } from "@quipu/tables/retained/lookups";
import { idempotencyPrefix } from "@quipu/tables/retained/retained-entry";
import type { State } from "@quipu/tables/state";
import type { Waiting } from "@quipu/tables/storage/intents";
import { scopeOf } from "../apply/apply-once.ts";
import { holdNameOf } from "../dump/entries.ts";
import { passNameOf } from "../operations/plans.ts";
import { readCommand } from "../record/codec.ts";
import { type Command, namesHold, operationsOf } from "../record/command.ts";
import { opcodes } from "../record/opcodes.ts";
import { isStep } from "../record/step-commands.ts";
import { transactionsOf } from "../transactions/apply-step.ts";

/** After a miss, later records are read ahead too, up to blocks of this size: some thousand lookups. */
const aheadBytesMax = 16 * 1024 * 1024;

/** Starts the lookups that the command may make, and some that it will not need. */
export function lookUpFor(state: State, lookups: Lookups, command: Command): void {
  const once = (slot: number, id: Uint8Array): void =>
    void state.retained.lookUp(lookups, idempotencyPrefix, slot, id, 0, id.length);
  if (command.type === "once") {
    const scope = scopeOf(command.command);
    once(scope === undefined ? 0 : keySlot(scope.key), command.id);
  } else if (isStep(command)) {
    if ("once" in command && command.once !== null) once(command.transaction.primarySlot, command.once.id);
    // The step that completes a transaction, or is voided, stores the reply under a key that only the state has.
    for (const transaction of transactionsOf(command)) {
      const decision = state.decisions.get(transaction)?.state;
      const kept = typeof decision === "object" ? decision.once : state.branches.get(transaction)?.head.once;
      if (kept !== null && kept !== undefined) once(transaction.primarySlot, kept.id);
    }
    // The end of a part looks for an older one of its name.
    const finished = command.type === "finish" ? state.branches.get(command.transaction) : undefined;
    for (const { reservations } of finished?.slots ?? [])
      for (const { mode, database, key } of reservations)
        if (mode === "hold") state.holds.closed.lookUp(lookups, database, key);
  }
  for (const each of operationsOf(command)) {
    for (const entry of each.type === "importSlot" ? each.entries : []) {
      const name = holdNameOf(entry);
      if (entry.type === "reply") once(entry.slot, entry.id);
      else if (name !== undefined) state.holds.closed.lookUp(lookups, each.database as number, name);
    }
    if (!namesHold(each)) continue;
    const isOnPass = each.type === "admit" || each.type === "report" || each.type === "followPass";
    const name = isOnPass
      ? passNameOf(each)
      : "id" in each
        ? receiptName(each.type === "newPeriod" ? "period" : "grant", each.key, each.id)
        : each.key;
    if (name !== undefined) state.holds.closed.lookUp(lookups, each.database, name);
  }
}

/** Reads ahead for the records that a machine is about to apply. */
export class ReadAhead {
  readonly #state: State;
  readonly #reader = new ByteReader();
  readonly #header = new RecordHeader();
  /** The files for which the fields below are valid. */
  #files: unknown;
  /** The records whose lookups are started, and that are not applied yet. The next one is the last. */
  #started: Uint8Array[] = [];
  /** The files that {@link ReadAhead.all} has last read. */
  #filesOfAll: unknown;
  /** The waiting commands that need no file. */
  #inMemory = new WeakSet<Waiting>();

  constructor(state: State) {
    this.#state = state;
  }

  /** See {@link CounterMachine.readAhead}. */
  before(records: readonly Uint8Array[], next: number): Promise<unknown> | undefined {
    const { retained, waitQueue } = this.#state;
    if (retained.files.length === 0) return undefined;
    if (this.#files !== retained.files) {
      this.#files = retained.files;
      this.#started = [];
      this.#inMemory = new WeakSet();
    }
    if (this.#started.length > 0 && this.#started.pop() === records[next]) return undefined;
    this.#started.length = 0;
    // The results are kept for commands that wait, because any record may resume them.
    const { bytes, error } = retained.lookups;
    if (bytes > (waitQueue.size === 0 || error !== undefined ? 0 : aheadBytesMax)) retained.lookups = new Lookups();
    const { lookups } = retained;
    const bytesBefore = lookups.bytes;
    if (waitQueue.size > 0) this.#ofWaiting();
    let end = next;
    do this.#ofRecord(records[end++] as Uint8Array);
    while (end < records.length && lookups.bytes > bytesBefore && lookups.bytes < aheadBytesMax);
    if (lookups.bytes > bytesBefore) this.#started = records.slice(next, end).reverse();
    return lookups.started();
  }

  /** See {@link CounterMachine.readAheadAll}. */
  async all(records: readonly Uint8Array[]): Promise<void> {
    const { retained } = this.#state;
    const lookups = (retained.lookups = new Lookups());
    this.#filesOfAll = retained.files;
    if (retained.files.length === 0) return;
    this.#inMemory = new WeakSet();
    this.#ofWaiting();
    for (const record of records) this.#ofRecord(record);
    await lookups.started();
  }

  /** See {@link CounterMachine.mustReadAheadAgain}. */
  get isOutdated(): boolean {
    const { files } = this.#state.retained;
    return files.length > 0 && files !== this.#filesOfAll;
  }

  #ofWaiting(): void {
    const { retained, waitQueue } = this.#state;
    for (const waiting of waitQueue.entries.items()) {
      const { bytes } = waiting.fields;
      if (bytes[0] === opcodeRun || this.#inMemory.has(waiting)) continue;
      const { maybes } = retained;
      this.#reader.reset(bytes);
      this.#ofCommand();
      if (retained.maybes === maybes) this.#inMemory.add(waiting);
    }
  }

  #ofRecord(record: Uint8Array): void {
    const header = this.#header;
    this.#reader.reset(record);
    if (!header.read(this.#reader, Infinity) || !header.hasLookups) return;
    try {
      for (let left = header.commandCount; left > 0; left--) this.#ofCommand();
    } catch (error) {
      // The machine refuses this command and all later ones.
      if (!(error instanceof DecodeError)) throw error;
    }
  }

  /** Allocates nothing for an addition, with or without an idempotency key. */
  #ofCommand(): void {
    const reader = this.#reader;
    const { retained } = this.#state;
    const { source, position, end } = reader;
    const opcode = reader.u8();
    if (opcode === opcodeRun) return void readRun(reader);
    if (opcode === opcodes.once) {
      const idLength = reader.skipBytes();
      const idEnd = reader.position;
      readTerms(reader);
      if (reader.u8() === opcodeRun) {
        const run = readRun(reader);
        const slot = keySlot(source, run.start, run.end);
        return void retained.lookUp(retained.lookups, idempotencyPrefix, slot, source, idEnd - idLength, idEnd);
      }
    }
    reader.reset(source, position, end);
    lookUpFor(this.#state, retained.lookups, readCommand(reader));
  }
}
