/**
 * Encodes what the commands of one record have answered. A replica writes it when it applies a guest's record; the guest reads it as its
 * Applier would read a state machine. Folded additions stay folded.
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
import { refusal } from "../requests/run-result.ts";

/** What comes from the state machine, or from its host: commands one after another, and then those that have waited. */
export type AppliedCommands = Pick<
  CounterMachine,
  "remainingCommands" | "applyNext" | "run" | "outcome" | "resumeNext" | "endRecord" | "read" | "lineBefore"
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

/** The bytes of a command that has waited, and was not done because the shard was split; undefined: it was done. */
export function returnedCommand(results: Uint8Array): Uint8Array | undefined {
  return results[0] === tags.returned ? results.subarray(1) : undefined;
}

/** The result of one command; reused. */
export class Result {
  readonly run: RunOutcome = new RunOutcome();
  outcome: OutcomeValue = { type: "nil" };

  /** Throws DecodeError. */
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
