/** The replication of a virtual log for the members of a cluster, independent of the engines of its segments. */
import { type Configuration, emptyConfiguration } from "@quipu/consensus";
import {
  ByteReader,
  ByteWriter,
  DecodeError,
  ignoring,
  type Lsn,
  lsn,
  QuipuError,
  requireSupported,
} from "@quipu/core";
import type { LogletName, LogReplication } from "../loglet.ts";
import type { ChainMembers } from "./chain-members.ts";
import type { OpenSegment } from "./open-segment.ts";

export interface ChainReplicationOptions {
  readonly members: ChainMembers | undefined;
  readonly segments: () => readonly OpenSegment[];
  /** The lowest position that a reader of this node waits for. */
  readonly nextRead: () => number;
  /** Loads a newer chain, if there is one. */
  readonly refresh: () => Promise<void>;
}

export class ChainReplication implements LogReplication {
  readonly #options: ChainReplicationOptions;
  readonly #handlers: ((source: number, atLeast: Lsn) => void)[] = [];

  constructor(options: ChainReplicationOptions) {
    this.#options = options;
  }

  /** Forwards the snapshot requests of a newly opened segment. */
  watch(segment: OpenSegment): void {
    segment.replication?.onSnapshotNeeded((source, atLeast) => {
      // All readers on this node are past this segment, so the state already covers what the segment lacks.
      if (segment.end !== undefined && this.#options.nextRead() >= segment.end) return;
      for (const handler of this.#handlers) handler(source, segment.toLog(atLeast));
    });
  }

  /** For a position between two segments the later one answers, because the earlier one may be dropped. */
  startAt(position: Lsn): Uint8Array | undefined {
    const segments = this.#options.segments();
    const segment = segments.findLast(({ base, isHere }) => isHere && base - 1 <= position);
    const engineData = segment?.startAt(position);
    return segment === undefined || engineData === undefined
      ? undefined
      : encodeSegmentStart({ ...segment.name, engineData });
  }

  async installed(start: Uint8Array, isOwn?: boolean): Promise<void> {
    requireSupported("the start of a shard's log has format", start[0] ?? 0, { min: 0, max: format });
    const decoded = decodeSegmentStart(start);
    if (decoded === undefined)
      throw new QuipuError("LOG_CORRUPT", "the log position in the snapshot cannot be decoded");
    let segment = this.#options.segments().find((each) => each.is(decoded));
    if (segment === undefined) {
      // The state may come from a node that has a newer chain.
      // Without a quorum that chain cannot be loaded. It arrives later, and its log then asks for the snapshot it needs.
      await this.#options.refresh().catch(ignoring("OVERLOADED", "NOQUORUM", "LOG_APPEND_UNKNOWN"));
      segment = this.#options.segments().find((each) => each.is(decoded));
    }
    // If the segment is still unknown, it was dropped, and the state covers at least its end, so the next segment needs
    // no information. A reader that continues above an older state gets a gap.
    try {
      await segment?.replication?.installed(decoded.engineData, isOwn);
    } catch (error) {
      // A newer chain has dropped the segment meanwhile, so it needs no information either.
      if (segment === undefined || this.#options.segments().includes(segment)) throw error;
    }
  }

  configuration(): Configuration {
    // All members of the cluster, including those that have no replica of the current segment yet.
    const { members, segments } = this.#options;
    return members?.configuration() ?? segments().at(-1)?.replication?.configuration() ?? emptyConfiguration;
  }

  agreedUpTo(): Lsn {
    const last = this.#options.segments().at(-1);
    const { replication } = last ?? {};
    return last === undefined || replication === undefined ? lsn(0) : last.toLog(replication.agreedUpTo());
  }

  onSnapshotNeeded(handler: (source: number, atLeast: Lsn) => void): void {
    this.#handlers.push(handler);
  }

  /** Drops the handlers, so that a closed log keeps no replica in memory. */
  close(): void {
    this.#handlers.length = 0;
  }
}

const format = 2;

/**
 * Describes how a virtual log continues above a state: the segment, and the data of that segment's engine. Stored
 * beside states and in snapshots, so the first byte is a format number.
 *
 * Layout: u8 format, engine and parameters of the segment (length and UTF-8), the engine's data (length and bytes).
 */
interface SegmentStart extends LogletName {
  readonly engineData: Uint8Array;
}

export function encodeSegmentStart({ engine, parameters, engineData }: SegmentStart): Uint8Array {
  const encoder = new TextEncoder();
  const writer = new ByteWriter();
  writer.u8(format);
  writer.bytesWithLength(encoder.encode(engine));
  writer.bytesWithLength(encoder.encode(parameters));
  writer.bytesWithLength(engineData);
  return writer.copy();
}

/** Decodes the result of {@link encodeSegmentStart}. Returns undefined if the bytes are invalid. */
export function decodeSegmentStart(bytes: Uint8Array): SegmentStart | undefined {
  const reader = new ByteReader(bytes);
  const decoder = new TextDecoder("utf8", { fatal: true });
  try {
    if (reader.u8() !== format) return undefined;
    const engine = decoder.decode(reader.bytes());
    const parameters = decoder.decode(reader.bytes());
    const engineData = reader.bytes().slice();
    return reader.remaining === 0 ? { engine, parameters, engineData } : undefined;
  } catch (error) {
    if (error instanceof DecodeError || error instanceof TypeError) return undefined;
    throw error;
  }
}
