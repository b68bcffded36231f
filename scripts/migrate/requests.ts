/**
 * Finds the requests behind the fingerprints of idempotency keys. A fingerprint is a hash of the encoded request, so it is
 * useless where that encoding has changed, unless the request is known. A request counts only if it has the old hash.
 */
import { ByteReader, DecodeError, unlessMalformed } from "@quipu/core";
import { fingerprintOf, type OnceCommand, type Operation, readOperation } from "@quipu/state";
import type { Digest } from "@quipu/tables/common/hash";
import type { OldBuild } from "./builds.ts";
import type { OldCommand, OldOnce, OldTransactionId } from "./old-types.ts";
import { transactionName } from "./open-transactions.ts";

export interface KnownRequest {
  /** The fingerprint that a retry has today. */
  readonly fingerprint: Digest;
  readonly type: string;
  /** True for a cross-shard transaction in which each operation went whole to one shard. */
  readonly isWholePieces: boolean;
}

/** What a cross-shard transaction asks of one shard. */
interface Work {
  readonly watches: readonly object[];
  readonly conditions: readonly object[];
  readonly operations: readonly OldCommand[];
  readonly places: readonly number[];
}

interface Pieces {
  /** By the place of the first operation, because a record may be in several logs. */
  readonly works: Map<number, Work>;
  once: OldOnce | null;
}

const runOpcode = 1;

/** The operations whose encoding has changed, in today's form. */
const converters: Readonly<Record<string, (operation: OldCommand) => object | undefined>> = {
  settle: ({ places, ...rest }) => ({ ...rest, indexes: places }),
  release: (operation) => operation,
  runScript: (operation) => operation,
  readScript: (operation) => operation,
  grant: ({ endsAtMs, ...rest }) => ({ ...rest, expiresAtMs: endsAtMs }),
  setKeyRule: (operation) => ((operation["change"] as OldCommand)["fromDay"] === undefined ? operation : undefined),
  // Its reply has changed too.
  bound: () => undefined,
};

const nameOf = ({ low, high }: Digest): string => `${low | 0} ${high | 0}`;

export class Requests {
  readonly #build: OldBuild;
  readonly #known = new Map<string, KnownRequest>();
  readonly #pieces = new Map<string, Pieces>();

  constructor(build: OldBuild) {
    this.#build = build;
  }

  /** Notes the requests in a record of a shard. Anything else is ignored. */
  noteRecord(record: Uint8Array): void {
    try {
      for (const command of this.#commandsOf(record.slice())) {
        if (command.type === "once") this.guess(command["command"] as OldCommand);
        else if (command.type === "prepare" || command.type === "decide") this.#notePiece(command);
      }
    } catch (error) {
      if ((error as Error).name !== DecodeError.name) throw error;
    }
  }

  /** Notes a request that a client may have sent. */
  guess(command: OldCommand, isWholePieces: boolean = false): void {
    if (command.type === "add") return;
    const converted = this.#converted(command);
    if (converted === undefined) return;
    const name = nameOf(this.#build.code.fingerprintOf(command));
    this.#known.set(name, { fingerprint: fingerprintOf(converted), type: command.type, isWholePieces });
  }

  /** Puts the cross-shard transactions together. Call it after the last record. */
  joinPieces(): void {
    for (const { works, once } of this.#pieces.values()) {
      if (once === null) continue;
      const inOrder = [...works].sort(([left], [right]) => left - right).map(([, work]) => work);
      const placed = inOrder.flatMap(({ operations, places }) =>
        operations.map((each, at) => [places[at] ?? 0, each] as const),
      );
      const operations = placed.sort(([left], [right]) => left - right).map(([, operation]) => operation);
      const watches = inOrder.flatMap((work) => work.watches);
      const conditions = inOrder.flatMap((work) => work.conditions);
      for (const atomicity of ["all", "each"]) {
        const command = { type: "transaction", watches, conditions, atomicity, operations };
        if (nameOf(this.#build.code.fingerprintOf(command)) === nameOf(once.fingerprint)) this.guess(command, true);
      }
    }
    this.#pieces.clear();
  }

  find(fingerprint: Digest): KnownRequest | undefined {
    return this.#known.get(nameOf(fingerprint));
  }

  #notePiece(step: OldCommand): void {
    const name = transactionName(step["transaction"] as OldTransactionId);
    const work = (step["work"] ?? step["part"]) as Work;
    const pieces: Pieces = this.#pieces.get(name) ?? { works: new Map(), once: null };
    this.#pieces.set(name, pieces);
    pieces.works.set(work.places[0] ?? -1 - pieces.works.size, work);
    pieces.once ??= step["once"] as OldOnce | null;
  }

  *#commandsOf(record: Uint8Array): Generator<OldCommand, void> {
    const { code } = this.#build;
    if (code.commandsOf !== undefined) return yield* code.commandsOf(record);
    const header = new code.RecordHeader();
    const reader = new code.ByteReader();
    reader.reset(record);
    for (let left = header.read(reader, Infinity) ? header.commandCount : 0; left > 0; left--) {
      if (record[reader.position] !== runOpcode) yield code.readCommand(reader);
      else skipRun(reader);
    }
  }

  /** Undefined if a retry is a different request today. */
  #converted(command: OldCommand): OnceCommand["command"] | undefined {
    if (command.type !== "transaction") return this.#operation(command);
    const operations = (command["operations"] as readonly OldCommand[]).map((each) => this.#operation(each));
    return operations.includes(undefined)
      ? undefined
      : ({ ...command, operations } as unknown as OnceCommand["command"]);
  }

  #operation(operation: OldCommand): Operation | undefined {
    const convert = converters[operation.type];
    if (convert !== undefined) return convert(operation) as Operation | undefined;
    const writer = new this.#build.code.ByteWriter();
    this.#build.code.writeCommand(writer, operation);
    const reader = new ByteReader(writer.bytes());
    const same = unlessMalformed(() => readOperation(reader));
    return same?.type === operation.type && reader.remaining === 0 ? same : undefined;
  }
}

/** A run of equal additions is: opcode | database | count | delta | key. */
function skipRun(reader: ByteReader): void {
  reader.u16();
  reader.u32();
  reader.int64();
  reader.skipBytes();
}
