/**
 * Stands in for the state machine in a remote shard: gives the Applier, command by command, the results that a
 * forwarding service has returned for a record.
 */
import { ByteReader, DecodeError, invariant, InvariantViolation, type Lsn, lsn } from "@quipu/core";
import {
  commandWaits,
  commandWasRun,
  type CommandPlace,
  type OutcomeValue,
  type Resumed,
  type RunOutcome,
} from "@quipu/state";
import { type AppliedCommands, Result, returnedCommand } from "../replica/forwarded-results.ts";

export class RemoteCommands implements AppliedCommands {
  readonly #reader = new ByteReader();
  readonly #result = new Result();
  #remaining = 0;
  #position: Lsn = lsn(0);
  #command = 0;
  /** Commands of the present record whose outcomes come later. */
  #waiting: CommandPlace[] = [];
  readonly #resumed: { readonly place: CommandPlace; readonly results: Uint8Array | undefined }[] = [];

  /**
   * Validates encoded results. Returns their number and the position of their record. Throws DecodeError if they are
   * malformed.
   */
  check(results: Uint8Array): { readonly position: Lsn; readonly count: number } {
    this.#reader.reset(results);
    const position = lsn(this.#reader.varint());
    const count = this.#reader.varint();
    for (let left = count; left > 0; left--) this.#result.read(this.#reader);
    if (this.#reader.remaining > 0) throw new DecodeError(`${this.#reader.remaining} bytes behind the results`);
    return { position, count };
  }

  /** Starts to read results that passed {@link RemoteCommands.check}. Returns the position of their record. */
  begin(results: Uint8Array): Lsn {
    this.#reader.reset(results);
    this.#position = lsn(this.#reader.varint());
    this.#remaining = this.#reader.varint();
    this.#command = 0;
    return this.#position;
  }

  get remainingCommands(): number {
    return this.#remaining;
  }

  applyNext(): 0 | 1 | 2 {
    this.#remaining -= 1;
    const result = this.#result.read(this.#reader);
    if (result === commandWaits) this.#waiting.push({ lsn: this.#position, command: this.#command });
    this.#command += 1;
    return result;
  }

  get run(): RunOutcome {
    return this.#result.run;
  }

  get outcome(): OutcomeValue {
    return this.#result.outcome;
  }

  /** Returns the commands that have begun to wait since the last call. */
  takeWaiting(): readonly CommandPlace[] {
    const waiting = this.#waiting;
    if (waiting.length > 0) this.#waiting = [];
    return waiting;
  }

  /**
   * Queues the result of a command that has waited, for the Applier's `endRecord` to deliver. `results` is undefined if
   * no replica remembers it.
   */
  resume(place: CommandPlace, results: Uint8Array | undefined): void {
    this.#resumed.push({ place, results });
  }

  resumeNext(): Resumed | undefined {
    const next = this.#resumed.shift();
    if (next === undefined) return undefined;
    const { place, results } = next;
    if (results === undefined) return { ...place, type: "outcome", outcome: { type: "error", code: "INDOUBT" } };
    const bytes = returnedCommand(results);
    if (bytes !== undefined) return { ...place, type: "returned", bytes };
    this.#reader.reset(results);
    const result = this.#result.read(this.#reader);
    invariant(result !== commandWaits, `command ${place.lsn}/${place.command} waits again`);
    return result === commandWasRun
      ? { ...place, type: "run", run: this.#result.run }
      : { ...place, type: "outcome", outcome: this.#result.outcome };
  }

  endRecord(): void {
    this.#resumed.length = 0;
  }

  read(): never {
    throw new InvariantViolation(
      "a remote shard has no state to read: its reads are commands of a record, or are forwarded",
    );
  }

  lineBefore(): never {
    throw new InvariantViolation("a remote shard does not know which commands wait");
  }
}
