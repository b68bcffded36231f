/**
 * Remembers the outcomes of the records that forwarding nodes have written. Every replica of the shard does this, so a
 * node whose forwarding service dies gets the outcomes from another one. They are not part of the state; a replica
 * rebuilds them when it replays its log.
 */
import { ByteWriter, type Lsn } from "@quipu/core";
import {
  commandHasOutcome,
  commandIdText,
  commandWasRun,
  type CounterMachine,
  type RecordId,
  type Resumed,
} from "@quipu/state";
import { ReplyRoom, writeResult, writeResumed, writeRun, writeWaits } from "./forwarded-results.ts";
import { forwarderRecordsMax, type ForwardingLimits } from "./forwarding-limits.ts";

/** Is notified of the outcomes that forwarding nodes wait for. */
export interface RememberedListener {
  applied(id: RecordId, results: Uint8Array): void;
  /** Called for a record that is in the log but was not applied, because an earlier one is missing. */
  voided(id: RecordId): void;
  resumed(commandId: string, results: Uint8Array): void;
}

interface Remembered {
  readonly results: Uint8Array;
  readonly logTimeMs: number;
}

export class RememberedRecords {
  listener: RememberedListener | undefined;
  readonly #machine: CounterMachine;
  readonly #limits: ForwardingLimits;
  readonly #writer = new ByteWriter(1024);
  /** The outcomes, oldest first: of records by their id, and of commands that have waited by their position. */
  readonly #remembered = new Map<string, Remembered>();
  #bytes = 0;
  #lastRoom: { readonly position: Lsn; readonly room: ReplyRoom } | undefined;
  /** The positions of the forwarded commands that wait behind a transaction. */
  readonly #waiting = new Set<string>();

  constructor(machine: CounterMachine, limits: ForwardingLimits) {
    this.#machine = machine;
    this.#limits = limits;
  }

  /** True if forwarded commands wait, so that {@link RememberedRecords.resumed} must be called. */
  get awaitsCommands(): boolean {
    return this.#waiting.size > 0;
  }

  /**
   * Applies all commands of a record that the machine has begun, and remembers their outcomes. The caller ends the
   * record.
   */
  apply(id: RecordId, position: Lsn): void {
    const machine = this.#machine;
    const writer = this.#writer;
    writer.reset();
    writer.varint(position);
    writer.varint(machine.remainingCommands);
    for (let command = 0; machine.remainingCommands > 0; command++) {
      const result = machine.applyNext();
      if (result === commandWasRun) writeRun(writer, machine.run);
      else if (result === commandHasOutcome) writeResult(writer, machine.outcome, this.#room);
      else {
        writeWaits(writer);
        this.#waiting.add(commandIdText({ lsn: position, command }));
      }
    }
    const results = writer.copy();
    this.#forget(this.#nameOf({ ...id, number: id.number - forwarderRecordsMax }));
    this.#remember(this.#nameOf(id), results);
    this.listener?.applied(id, results);
  }

  /** The room for the outcomes of the present record, and of the waiting commands that it lets run. */
  get #room(): ReplyRoom {
    const position = this.#machine.appliedLsn;
    if (this.#lastRoom?.position !== position) {
      this.#lastRoom = { position, room: new ReplyRoom(this.#limits.replyBytesMax) };
    }
    return this.#lastRoom.room;
  }

  #remember(name: string, results: Uint8Array): void {
    const { logTimeMs } = this.#machine;
    const { rememberedBytesMax, rememberedMax, rememberedMsMax } = this.#limits;
    this.#forget(name);
    this.#remembered.set(name, { results, logTimeMs });
    this.#bytes += results.length;
    for (const [oldest, entry] of this.#remembered) {
      const areTooMany = this.#bytes > rememberedBytesMax || this.#remembered.size > rememberedMax;
      if (!areTooMany && entry.logTimeMs >= logTimeMs - rememberedMsMax) return;
      this.#forget(oldest);
    }
  }

  #forget(name: string): void {
    const entry = this.#remembered.get(name);
    if (entry === undefined) return;
    this.#remembered.delete(name);
    this.#bytes -= entry.results.length;
  }

  #nameOf({ node, incarnation, number }: RecordId): string {
    return `record ${node}/${incarnation}/${number}`;
  }

  /** Called when a waiting command of any writer has its outcome. */
  resumed(resumed: Resumed): void {
    const commandId = commandIdText(resumed);
    if (!this.#waiting.delete(commandId)) return;
    const writer = this.#writer;
    writer.reset();
    writeResumed(writer, resumed, this.#room);
    const results = writer.copy();
    this.#remember(commandId, results);
    this.listener?.resumed(commandId, results);
  }

  /** Returns the outcomes of a record, or undefined if it was not applied or is forgotten. */
  of(id: RecordId): Uint8Array | undefined {
    return this.#remembered.get(this.#nameOf(id))?.results;
  }

  /** Returns the outcome of a command that had to wait: "waits" if it still does, or undefined if it is forgotten. */
  ofWaiting(commandId: string): Uint8Array | "waits" | undefined {
    return this.#waiting.has(commandId) ? "waits" : this.#remembered.get(commandId)?.results;
  }
}
