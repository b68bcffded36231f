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
  outcomeBytes,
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

/** Outcomes up to this size are always sent, so that one client's large values do not fail the additions of others. */
const shortOutcomeBytes = 256;

/**
 * Limits the size of the outcomes that a replica encodes for one forwarded record, or for the reads of a moment. Without it, some thousand
 * short commands that return a large value would need gigabytes on every replica.
 */
export class ReplyRoom {
  /** True once a long outcome has taken room. */
  isUsed = false;
  #bytesLeft: number;

  constructor(bytesMax: number) {
    this.#bytesLeft = bytesMax;
  }

  /** Takes room for the outcome. Returns false if it is long, and earlier ones have used up the room. */
  takes(outcome: OutcomeValue): boolean {
    const bytes = outcomeBytes(outcome);
    if (bytes <= shortOutcomeBytes) return true;
    if (this.#bytesLeft <= 0) return false;
    this.isUsed = true;
    this.#bytesLeft -= bytes;
    return true;
  }
}

export function writeRun(writer: ByteWriter, run: RunOutcome): void {
  writer.u8(tags.run);
  writer.int64(run.first);
  writer.int64(run.delta);
  writer.varint(run.count);
  writer.varint(run.admitted);
  if (run.admitted < run.count) writeOutcome(writer, refusal(run));
}

/** Writes the outcome of a command, or INDOUBT if there is no room for it. */
export function writeResult(writer: ByteWriter, outcome: OutcomeValue, room: ReplyRoom): void {
  writer.u8(tags.outcome);
  writeOutcome(writer, room.takes(outcome) ? outcome : { type: "error", code: "INDOUBT" });
}

export function writeWaits(writer: ByteWriter): void {
  writer.u8(tags.waits);
}

export function writeResumed(writer: ByteWriter, resumed: Resumed, room: ReplyRoom): void {
  if (resumed.type === "returned") {
    writer.u8(tags.returned);
    writer.raw(resumed.bytes);
  } else if (resumed.type === "run") writeRun(writer, resumed.run);
  else writeResult(writer, resumed.outcome, room);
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
        this.outcome = readOutcome(reader);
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
    const rejection = readOutcome(reader);
    if (rejection.type !== "error") throw new DecodeError(`a refusal of type ${rejection.type}`);
    run.rejection = rejection.code;
    run.detail = rejection.detail;
  }
}
