/**
 * Encodes the requests of remote shards to forwarding services, and the replies. These are the bodies of `ShardRequest`
 * and `ShardReply` of packages/protocol.
 */
import type { MemberId } from "@quipu/consensus";
import { type ByteReader, ByteWriter, type Codec, codec, DecodeError, lsn, type Lsn, QuipuError } from "@quipu/core";
import type { IndependentCalls } from "@quipu/log";
import {
  commandIdCodec,
  type DatabaseStatistics,
  isDecision,
  isRead,
  lsnCodec,
  type MachineStatistics,
  operationCodec,
  type OutcomeValue,
  type ReadOperation,
  readOutcome,
  writeOutcome,
} from "@quipu/state";
import type { Decision } from "../decisions/decisions.ts";
import { searchCodec, searchResultCodec, textCodec } from "./search-codec.ts";

/**
 * The calls to a service are not repeated, because their replies may be too large to keep. The remote shard asks again
 * instead, and the id of a record makes that safe. The window is far more than a remote shard has in flight.
 */
export const forwardedCalls: IndependentCalls = { type: "calls", window: 4096, resendMs: undefined };

/** The state of the shard, which a forwarding service includes in each reply. */
export interface ShardReport {
  /** Log time after the last applied record, so it covers all outcomes in the reply. */
  readonly logTimeMs: number;
  /** The position of the last applied record. */
  readonly position: Lsn;
  readonly featureLevel: number;
  readonly isLeaderless: boolean;
  readonly isOverloaded: boolean;
  /** The leader of the shard's log, if known. */
  readonly leader: MemberId | undefined;
}

const { flag, varint } = codec;

const itemsMax = 1_000_000;

const read = codec.checked(
  operationCodec,
  (operation) => !isRead(operation) && `${operation.type} is not a read`,
) as unknown as Codec<ReadOperation>;

const decision = codec.checked(
  operationCodec,
  (operation) => !isDecision(operation) && `${operation.type} is not a decision`,
) as unknown as Codec<Decision>;

/** 0 stands for undefined. */
const after = codec.mapped(
  varint,
  (position: Lsn | undefined) => position ?? 0,
  (position) => (position === 0 ? undefined : lsn(position)),
);

const requestCodec = codec.union("type", {
  /** The first request to a service. It asks whether a replica serves there. */
  probe: [1, {}],
  /** A record to append unchanged, unless the service knows its outcomes already. */
  record: [2, { record: codec.bytes }],
  /**
   * Reads. They are linearizable if `after` is undefined; otherwise the state must include that position. `epoch` is
   * the shard's epoch as the sender knows it.
   */
  reads: [
    3,
    {
      after,
      epoch: varint,
      /** If false, a read of a reserved key gets ABORTED at once, so that it does not delay the others. */
      waits: flag,
      operations: codec.list(read, itemsMax),
    },
  ],
  /**
   * Asks for the outcomes of commands that still waited when their records were applied. The reply comes when the first
   * outcome is known.
   */
  waiting: [4, { commandIds: codec.list(commandIdCodec, itemsMax) }],
  /** Asks for the statistics of the shard. */
  figures: [5, {}],
  search: [6, { search: searchCodec }],
  /** A decision for a record of the service's own node. `user` is empty if there is none. */
  decision: [7, { epoch: varint, user: textCodec, decision }],
});

export type ForwardedRequest = codec.ValueOf<typeof requestCodec>;

export function encodeRequest(request: ForwardedRequest): Uint8Array {
  const writer = new ByteWriter(request.type === "record" ? request.record.length + 8 : 256);
  requestCodec.write(writer, request);
  return writer.copy();
}

/** Decodes a request. Throws DecodeError. Byte strings in the result are views of the reader's bytes. */
export function decodeRequest(reader: ByteReader): ForwardedRequest {
  return requestCodec.read(reader);
}

const failure: Codec<QuipuError> = {
  bytesMin: 4,
  write(writer, error) {
    writeOutcome(writer, { type: "error", code: error.code });
    flag.write(writer, error.outcome === "definite");
    textCodec.write(writer, error.message);
  },
  read(reader) {
    const stored = readOutcome(reader);
    if (stored.type !== "error") throw new DecodeError(`an error of type ${stored.type}`);
    const outcome = flag.read(reader) ? "definite" : "unknown";
    return new QuipuError(stored.code, textCodec.read(reader), { outcome });
  },
};

const outcomeOrFailure: Codec<OutcomeValue | QuipuError> = {
  bytesMin: 2,
  write(writer, outcome) {
    flag.write(writer, outcome instanceof QuipuError);
    if (outcome instanceof QuipuError) failure.write(writer, outcome);
    else writeOutcome(writer, outcome);
  },
  read: (reader) => (flag.read(reader) ? failure.read(reader) : readOutcome(reader)),
};

const nothing = new Uint8Array(0);

const ended = codec.struct<{ readonly index: number; readonly results: Uint8Array | undefined }>({
  index: varint,
  results: codec.mapped(
    codec.bytes,
    (results: Uint8Array | undefined) => results ?? nothing,
    (results) => (results.length === 0 ? undefined : results),
  ),
});

const figures = codec.struct({
  statistics: codec.struct<MachineStatistics>({
    keys: varint,
    keysWithExpiry: varint,
    expiredKeys: varint,
    sessions: varint,
    idempotencyEntries: varint,
    holdEntries: varint,
    locks: varint,
    lockContenders: varint,
    writers: varint,
    storedBytes: varint,
    takenKeys: varint,
    takenBytes: varint,
  }),
  databases: codec.list(
    codec.struct<DatabaseStatistics>({
      database: codec.u8,
      keys: varint,
      keysWithExpiry: varint,
      meanExpiryMs: codec.f64,
    }),
    itemsMax,
  ),
  position: lsnCodec,
});

export type ShardTotals = codec.ValueOf<typeof figures>;

const answerCodec = codec.union("type", {
  serving: [1, {}],
  /** The record was applied. For the encoding of `results`, see results.ts. */
  applied: [2, { results: codec.bytes }],
  /** The record was applied, but this service does not remember its outcomes. */
  forgotten: [3, {}],
  /** The request failed. `isElsewhere` is true if another service may accept it. */
  refused: [4, { error: failure, isElsewhere: flag }],
  reads: [5, { outcomes: codec.list(outcomeOrFailure, itemsMax) }],
  /**
   * The commands that have ended, by index in the request. `results` is undefined if this service does not remember
   * them.
   */
  waited: [6, { ended: codec.list(ended, itemsMax) }],
  figures: [7, { figures }],
  /** A later writer of the sender's node has begun, so the records of this writer are void. */
  replaced: [8, {}],
  searched: [9, { result: searchResultCodec }],
  /**
   * The shard was split after the epoch of the request. Records above `lastNumber` were not applied and never will be.
   * Reads were not executed.
   */
  split: [10, { lastNumber: varint }],
  decided: [11, { outcome: outcomeOrFailure }],
});

export type ForwardedAnswer = codec.ValueOf<typeof answerCodec>;

/** Written by hand, because its two flags share a byte. */
const reportCodec: Codec<ShardReport> = {
  bytesMin: 17,
  write(writer, report) {
    writer.f64(report.logTimeMs);
    writer.varint(report.position);
    writer.u16(report.featureLevel);
    writer.u8((report.isLeaderless ? 1 : 0) | (report.isOverloaded ? 2 : 0));
    writer.u32(report.leader ?? 0);
  },
  read(reader) {
    const logTimeMs = reader.f64();
    if (!Number.isSafeInteger(logTimeMs) || logTimeMs < 0) throw new DecodeError(`not a time: ${logTimeMs}`);
    const [position, featureLevel, flags] = [lsnCodec.read(reader), reader.u16(), reader.u8()];
    const [isLeaderless, isOverloaded] = [(flags & 1) !== 0, (flags & 2) !== 0];
    const leader = (reader.u32() || undefined) as MemberId | undefined;
    return { logTimeMs, position, featureLevel, isLeaderless, isOverloaded, leader };
  },
};

export function encodeAnswer(report: ShardReport, answer: ForwardedAnswer): Uint8Array {
  const writer = new ByteWriter(answer.type === "applied" ? answer.results.length + 64 : 256);
  reportCodec.write(writer, report);
  answerCodec.write(writer, answer);
  return writer.copy();
}

/** Decodes a reply. Throws DecodeError. Byte strings in the result are views of the reader's bytes. */
export function decodeAnswer(reader: ByteReader): { readonly report: ShardReport; readonly answer: ForwardedAnswer } {
  return { report: reportCodec.read(reader), answer: answerCodec.read(reader) };
}
