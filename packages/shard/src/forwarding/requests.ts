/**
 * Encodes the requests of remote shards to forwarding services, and the replies. These are the bodies of `ShardRequest`
 * and `ShardReply` of packages/protocol.
 */
import type { MemberId } from "@quipu/consensus";
import { type ByteReader, ByteWriter, DecodeError, type ErrorCode, lsn, type Lsn, QuipuError } from "@quipu/core";
import {
  type DatabaseStatistics,
  type CommandPlace,
  type MachineStatistics,
  type OutcomeValue,
  readCommand,
  readOutcome,
  type ReadOperation,
  isRead,
  writeOperation,
  writeOutcome,
} from "@quipu/state";
import type { SearchResult, ShardSearch } from "../requests/shard-search.ts";
import { readSearch, readSearchResult, writeSearch, writeSearchResult } from "./search-codec.ts";

export type ForwardedRequest =
  /** The first request to a service. The reply has the ticket for all further requests. */
  | { readonly type: "open" }
  /** A record to append unchanged, unless the service knows its outcomes already. */
  | { readonly type: "record"; readonly record: Uint8Array }
  /**
   * Reads. They are linearizable if `after` is undefined; otherwise the state must include that position. `epoch` is
   * the shard's epoch as the sender knows it.
   */
  | {
      readonly type: "reads";
      readonly after: Lsn | undefined;
      readonly epoch: number;
      /** If false, a read of a reserved key gets CONFLICT at once, so that it does not delay the others. */
      readonly waits: boolean;
      readonly operations: readonly ReadOperation[];
    }
  /**
   * Asks for the outcomes of commands that still waited when their records were applied. The reply comes when the first
   * outcome is known.
   */
  | { readonly type: "waiting"; readonly places: readonly CommandPlace[] }
  /** Asks for the statistics of the shard. */
  | { readonly type: "figures" }
  | { readonly type: "search"; readonly search: ShardSearch };

const requestTags = { open: 1, record: 2, reads: 3, waiting: 4, figures: 5, search: 6 } as const;

/** The state of the shard, which a forwarding service includes in each reply. */
export interface ShardReport {
  /** Log time after the last applied record, so it covers all outcomes in the reply. */
  readonly logTimeMs: number;
  /** The position of the last applied record. */
  readonly position: Lsn;
  readonly featureLevel: number;
  /** The epoch of the shard's present slots. */
  readonly epoch: number;
  readonly isLeaderless: boolean;
  readonly isOverloaded: boolean;
  /** The leader of the shard's log, if known. */
  readonly leader: MemberId | undefined;
}

export interface ShardFigures {
  readonly statistics: MachineStatistics;
  readonly databases: readonly DatabaseStatistics[];
  readonly position: Lsn;
}

export type ForwardedAnswer =
  | { readonly type: "opened"; readonly ticket: number }
  /** The record was applied. For the encoding of `results`, see results.ts. */
  | { readonly type: "applied"; readonly results: Uint8Array }
  /** The record was applied, but this service does not remember its outcomes. */
  | { readonly type: "forgotten" }
  /** A later writer of the sender's node has begun, so the records of this writer are void. */
  | { readonly type: "replaced" }
  /**
   * The shard was split after the epoch of the request. Records above `lastNumber` were not applied and never will be.
   * Reads were not executed.
   */
  | { readonly type: "split"; readonly lastNumber: number }
  /** The request failed. `isElsewhere` is true if another service may accept it. */
  | { readonly type: "refused"; readonly error: QuipuError; readonly isElsewhere: boolean }
  | { readonly type: "reads"; readonly outcomes: readonly (OutcomeValue | QuipuError)[] }
  /**
   * The commands that have ended, by index in the request. `results` is undefined if this service does not remember
   * them.
   */
  | {
      readonly type: "waited";
      readonly ended: readonly { readonly index: number; readonly results: Uint8Array | undefined }[];
    }
  | { readonly type: "figures"; readonly figures: ShardFigures }
  | { readonly type: "searched"; readonly result: SearchResult };

const answerTags = {
  opened: 1,
  applied: 2,
  forgotten: 3,
  refused: 4,
  reads: 5,
  waited: 6,
  figures: 7,
  replaced: 8,
  searched: 9,
  split: 10,
} as const;

const itemsMax = 1_000_000;

export function encodeRequest(request: ForwardedRequest): Uint8Array {
  const writer = new ByteWriter(request.type === "record" ? request.record.length + 8 : 256);
  writer.u8(requestTags[request.type]);
  if (request.type === "record") writer.bytesWithLength(request.record);
  if (request.type === "reads") {
    writer.varint(request.after ?? 0);
    writer.varint(request.epoch);
    writer.u8(request.waits ? 1 : 0);
    writer.varint(request.operations.length);
    for (const operation of request.operations) writeOperation(writer, operation);
  }
  if (request.type === "waiting") {
    writer.varint(request.places.length);
    for (const { lsn: position, command } of request.places) {
      writer.varint(position);
      writer.varint(command);
    }
  }
  if (request.type === "search") writeSearch(writer, request.search);
  return writer.copy();
}

/** Decodes a request. Throws DecodeError. Byte strings in the result are views of the reader's bytes. */
export function decodeRequest(reader: ByteReader): ForwardedRequest {
  const tag = reader.u8();
  switch (tag) {
    case requestTags.open:
      return { type: "open" };
    case requestTags.record:
      return { type: "record", record: reader.bytes() };
    case requestTags.reads: {
      const [after, epoch, waits] = [reader.varint(), reader.varint(), reader.u8() !== 0];
      const operations = Array.from({ length: reader.itemCount(itemsMax, 1) }, () => readRead(reader));
      return { type: "reads", after: after === 0 ? undefined : lsn(after), epoch, waits, operations };
    }
    case requestTags.waiting: {
      const count = reader.itemCount(itemsMax, 2);
      const places = Array.from({ length: count }, () => ({ lsn: lsn(reader.varint()), command: reader.varint() }));
      return { type: "waiting", places };
    }
    case requestTags.figures:
      return { type: "figures" };
    case requestTags.search:
      return { type: "search", search: readSearch(reader) };
    default:
      throw new DecodeError(`unknown request ${tag}`);
  }
}

function readRead(reader: ByteReader): ReadOperation {
  const command = readCommand(reader);
  if (!("database" in command) || !isRead(command)) throw new DecodeError(`${command.type} is not a read`);
  return command;
}

export function encodeAnswer(word: ShardReport, answer: ForwardedAnswer): Uint8Array {
  const writer = new ByteWriter(answer.type === "applied" ? answer.results.length + 64 : 256);
  writer.f64(word.logTimeMs);
  writer.varint(word.position);
  writer.u16(word.featureLevel);
  writer.varint(word.epoch);
  writer.u8((word.isLeaderless ? 1 : 0) | (word.isOverloaded ? 2 : 0));
  writer.u32(word.leader ?? 0);
  writer.u8(answerTags[answer.type]);
  writeAnswer(writer, answer);
  return writer.copy();
}

function writeAnswer(writer: ByteWriter, answer: ForwardedAnswer): void {
  switch (answer.type) {
    case "opened":
      return writer.f64(answer.ticket);
    case "applied":
      return writer.bytesWithLength(answer.results);
    case "forgotten":
    case "replaced":
      return;
    case "refused":
      writeFailure(writer, answer.error);
      return writer.u8(answer.isElsewhere ? 1 : 0);
    case "reads":
      writer.varint(answer.outcomes.length);
      for (const outcome of answer.outcomes) {
        writer.u8(outcome instanceof QuipuError ? 1 : 0);
        if (outcome instanceof QuipuError) writeFailure(writer, outcome);
        else writeOutcome(writer, outcome, true);
      }
      return;
    case "waited":
      writer.varint(answer.ended.length);
      for (const { index, results } of answer.ended) {
        writer.varint(index);
        writer.bytesWithLength(results ?? nothing);
      }
      return;
    case "figures":
      return writeFigures(writer, answer.figures);
    case "searched":
      return writeSearchResult(writer, answer.result);
    case "split":
      writer.varint(answer.lastNumber);
  }
}

const nothing = new Uint8Array(0);

/** Decodes a reply. Throws DecodeError. Byte strings in the result are views of the reader's bytes. */
export function decodeAnswer(reader: ByteReader): { readonly word: ShardReport; readonly answer: ForwardedAnswer } {
  const logTimeMs = readTime(reader);
  const position = lsn(reader.varint());
  const featureLevel = reader.u16();
  const epoch = reader.varint();
  const flags = reader.u8();
  const leader = reader.u32();
  const word: ShardReport = {
    logTimeMs,
    position,
    featureLevel,
    epoch,
    isLeaderless: (flags & 1) !== 0,
    isOverloaded: (flags & 2) !== 0,
    leader: leader === 0 ? undefined : (leader as MemberId),
  };
  return { word, answer: readAnswer(reader) };
}

function readAnswer(reader: ByteReader): ForwardedAnswer {
  const tag = reader.u8();
  switch (tag) {
    case answerTags.opened:
      return { type: "opened", ticket: reader.f64() };
    case answerTags.applied:
      return { type: "applied", results: reader.bytes() };
    case answerTags.forgotten:
      return { type: "forgotten" };
    case answerTags.replaced:
      return { type: "replaced" };
    case answerTags.split:
      return { type: "split", lastNumber: reader.varint() };
    case answerTags.refused:
      return { type: "refused", error: readFailure(reader), isElsewhere: reader.u8() === 1 };
    case answerTags.reads: {
      const outcomes = Array.from({ length: reader.itemCount(itemsMax, 2) }, () =>
        reader.u8() === 1 ? readFailure(reader) : readOutcome(reader, true),
      );
      return { type: "reads", outcomes };
    }
    case answerTags.waited: {
      const ended = Array.from({ length: reader.itemCount(itemsMax, 2) }, () => {
        const index = reader.varint();
        const results = reader.bytes();
        return { index, results: results.length === 0 ? undefined : results };
      });
      return { type: "waited", ended };
    }
    case answerTags.figures:
      return { type: "figures", figures: readFigures(reader) };
    case answerTags.searched:
      return { type: "searched", result: readSearchResult(reader) };
    default:
      throw new DecodeError(`unknown answer ${tag}`);
  }
}

function readTime(reader: ByteReader): number {
  const timeMs = reader.f64();
  if (!Number.isSafeInteger(timeMs) || timeMs < 0) throw new DecodeError(`not a time: ${timeMs}`);
  return timeMs;
}

function writeFailure(writer: ByteWriter, error: QuipuError): void {
  writeOutcome(writer, { type: "error", code: error.code });
  writer.u8(error.outcome === "definite" ? 1 : 0);
  writer.bytesWithLength(new TextEncoder().encode(error.message));
}

function readFailure(reader: ByteReader): QuipuError {
  const outcome = readOutcome(reader);
  if (outcome.type !== "error") throw new DecodeError(`an error of type ${outcome.type}`);
  const code: ErrorCode = outcome.code;
  const isDefinite = reader.u8() === 1;
  return new QuipuError(code, new TextDecoder().decode(reader.bytes()), {
    outcome: isDefinite ? "definite" : "unknown",
  });
}

/** The fields of the statistics, in their order on the wire. */
const statisticsFields: readonly (keyof MachineStatistics)[] = [
  "keys",
  "keysWithExpiry",
  "expiredKeys",
  "sessions",
  "idempotencyEntries",
  "openHolds",
  "holds",
  "locks",
  "lockPlaces",
  "writers",
  "storedBytes",
  "takenKeys",
  "takenBytes",
];

function writeFigures(writer: ByteWriter, { statistics, databases, position }: ShardFigures): void {
  for (const field of statisticsFields) writer.varint(statistics[field]);
  writer.varint(databases.length);
  for (const { database, keys, keysWithExpiry, meanExpiryMs } of databases) {
    writer.u8(database);
    writer.varint(keys);
    writer.varint(keysWithExpiry);
    writer.f64(meanExpiryMs);
  }
  writer.varint(position);
}

function readFigures(reader: ByteReader): ShardFigures {
  const statistics = Object.fromEntries(
    statisticsFields.map((field) => [field, reader.varint()]),
  ) as unknown as MachineStatistics;
  const databases = Array.from({ length: reader.itemCount(itemsMax, 11) }, () => ({
    database: reader.u8(),
    keys: reader.varint(),
    keysWithExpiry: reader.varint(),
    meanExpiryMs: reader.f64(),
  }));
  return { statistics, databases, position: lsn(reader.varint()) };
}
