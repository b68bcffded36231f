/**
 * What a replica remembers of records that guests have written: the outcomes of their commands. Every replica of the shard does this, so a
 * guest whose host dies gets them from another one. The memory is not a part of the state, and a replica that has replayed its log has it again.
 */
import { ByteWriter, type Lsn } from "@quipu/core";
import {
  commandHasOutcome,
  commandWasRun,
  type CounterMachine,
  type LinePlace,
  type RecordId,
  type Resumed,
} from "@quipu/state";
import { writeResult, writeResumed, writeRun, writeWaits } from "./forwarded-results.ts";
import { forwarderRecordsMax, type ForwardingLimits } from "./forwarding-limits.ts";

/** Hears of what guests wait for. */
export interface RememberedListener {
  applied(id: RecordId, results: Uint8Array): void;
  /** The record is in the log, but one before it is missing there, so it was not applied. */
  voided(id: RecordId): void;
  resumed(place: string, results: Uint8Array): void;
}

interface Remembered {
  readonly results: Uint8Array;
  readonly logTimeMs: number;
}

export class RememberedRecords {
  listener: RememberedListener | undefined;
  readonly #machine: CounterMachine;
  readonly #limits: ForwardingLimits;
  readonly #isNumberIgnored: boolean;
  readonly #writer = new ByteWriter(1024);
  /** By record id, and by place those of commands that have waited. The oldest first. */
  readonly #remembered = new Map<string, Remembered>();
  #bytes = 0;
  /** Commands of guests that wait behind a transaction. */
  readonly #waiting = new Set<string>();

  /** `isNumberIgnored`: the failpoint "forwarded-outcomes-without-number". */
  constructor(machine: CounterMachine, limits: ForwardingLimits, isNumberIgnored: boolean = false) {
    this.#machine = machine;
    this.#limits = limits;
    this.#isNumberIgnored = isNumberIgnored;
  }

  /** Whether {@link RememberedRecords.resumed} wants to hear of commands that have waited. */
  get awaitsCommands(): boolean {
    return this.#waiting.size > 0;
  }

  /** The machine has begun the record. Applies all its commands; the caller ends the record. */
  apply(id: RecordId, position: Lsn): void {
    const machine = this.#machine;
    const writer = this.#writer;
    writer.reset();
    writer.varint(position);
    writer.varint(machine.remainingCommands);
    for (let command = 0; machine.remainingCommands > 0; command++) {
      const result = machine.applyNext();
      if (result === commandWasRun) writeRun(writer, machine.run);
      else if (result === commandHasOutcome) writeResult(writer, machine.outcome);
      else {
        writeWaits(writer);
        this.#waiting.add(placeText({ lsn: position, command }));
      }
    }
    const results = writer.copy();
    this.#forget(this.#nameOf({ ...id, number: id.number - forwarderRecordsMax }));
    this.#remember(this.#nameOf(id), results);
    this.listener?.applied(id, results);
  }

  /** The record was not applied: a duplicate, or void. */
  passed(id: RecordId, verdict: "duplicate" | "void"): void {
    if (verdict === "void") this.listener?.voided(id);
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
    return this.#isNumberIgnored ? `record ${node}/${incarnation}` : `record ${node}/${incarnation}/${number}`;
  }

  /** A command of any writer that has waited now has its outcome. */
  resumed(resumed: Resumed): void {
    const place = placeText(resumed);
    if (!this.#waiting.delete(place)) return;
    const writer = this.#writer;
    writer.reset();
    writeResumed(writer, resumed);
    const results = writer.copy();
    this.#remember(place, results);
    this.listener?.resumed(place, results);
  }

  /** The outcomes of an applied record; undefined: not applied, or forgotten. */
  of(id: RecordId): Uint8Array | undefined {
    return this.#remembered.get(this.#nameOf(id))?.results;
  }

  /** The outcome of a command that has waited. "waits": it still does. Undefined: forgotten. */
  ofWaiting(place: string): Uint8Array | "waits" | undefined {
    return this.#waiting.has(place) ? "waits" : this.#remembered.get(place)?.results;
  }
}

export function placeText({ lsn, command }: LinePlace): string {
  return `${lsn}/${command}`;
}
