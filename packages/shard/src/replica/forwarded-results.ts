/**
 * Encodes the results of the commands of one record. A replica writes them when it applies a forwarded record, and the
 * remote shard's Applier reads them in place of a state machine. Folded additions stay folded.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import {
  commandHasOutcome,
  commandWaits,
  commandWasRun,
  type CounterMachine,
  type OutcomeValue,
  readOutcome,
  type Resumed,
  RunOutcome,
  writeOutcome,
} from "@quipu/state";
import { refusal } from "../requests/caller.ts";

/**
 * The source of results for an Applier, either the state machine or a forwarding service: first the commands in order,
 * then those that have waited.
 */
export type AppliedCommands = Pick<
  CounterMachine,
  "remainingCommands" | "applyNext" | "run" | "outcome" | "resumeNext" | "endRecord" | "read" | "waitingBefore"
>;

const tags = { run: 0, outcome: 1, waits: 2, returned: 3 } as const;

export function writeRun(writer: ByteWriter, run: RunOutcome): void {
  writer.u8(tags.run);
  writer.int64(run.first);
  writer.int64(run.delta);
  writer.varint(run.count);
  writer.varint(run.admitted);
  if (run.admitted < run.count) writeOutcome(writer, refusal(run), true);
}

export function writeResult(writer: ByteWriter, outcome: OutcomeValue): void {
  writer.u8(tags.outcome);
  writeOutcome(writer, outcome, true);
}

export function writeWaits(writer: ByteWriter): void {
  writer.u8(tags.waits);
}

export function writeResumed(writer: ByteWriter, resumed: Resumed): void {
  if (resumed.type === "returned") {
    writer.u8(tags.returned);
    writer.raw(resumed.bytes);
  } else if (resumed.type === "run") writeRun(writer, resumed.run);
  else writeResult(writer, resumed.outcome);
}

/**
 * Returns the bytes of a waiting command that was not executed because the shard was split. Undefined if it was
 * executed.
 */
export function returnedCommand(results: Uint8Array): Uint8Array | undefined {
  return results[0] === tags.returned ? results.subarray(1) : undefined;
}

/** The decoded result of one command. The object is reused. */
export class Result {
  readonly run: RunOutcome = new RunOutcome();
  outcome: OutcomeValue = { type: "nil" };

  /** Decodes the next result, and returns its kind. Throws DecodeError. */
  read(reader: ByteReader): 0 | 1 | 2 {
    const tag = reader.u8();
    switch (tag) {
      case tags.run:
        this.#readRun(reader);
        return commandWasRun;
      case tags.outcome:
        this.outcome = readOutcome(reader, true);
        return commandHasOutcome;
      case tags.waits:
        return commandWaits;
      default:
        throw new DecodeError(`unknown result ${tag}`);
    }
  }

  #readRun(reader: ByteReader): void {
    const { run } = this;
    run.first = reader.int64();
    run.delta = reader.int64();
    run.count = reader.varint();
    run.admitted = reader.varint();
    run.detail = undefined;
    if (run.admitted > run.count) throw new DecodeError(`${run.admitted} of ${run.count} additions`);
    if (run.admitted === run.count) return;
    const rejection = readOutcome(reader, true);
    if (rejection.type !== "error") throw new DecodeError(`a refusal of type ${rejection.type}`);
    run.rejection = rejection.code;
    run.detail = rejection.detail;
  }
}
