/**
 * Builds records, which a replica appends to the log: a header (record-header.ts), the commands, and their senders
 * (record-users.ts).
 */
import { ByteReader, ByteWriter, DecodeError, type Int64 } from "@quipu/core";
import { firstEpoch } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { featureLevelMax, noFeatureLevel, version2Level } from "@quipu/tables/common/feature-level";
import { clientDatabaseOf, clientKeyOf } from "@quipu/tables/common/field-name";
import type { Database } from "@quipu/tables/common/keys";
import { termForgetsRefusals } from "@quipu/tables/common/once-terms";
import {
  RecordHeader,
  recordHeaderBytes,
  type RecordOrigin,
  usersLengthBytes,
  writeHash,
  writeHeader,
} from "@quipu/tables/common/record-header";
import { opcodeRun, readRun, runCountOffset, writeRun } from "@quipu/tables/common/run-layout";
import { eachKey, levelOf, type Operation } from "../operations/operations.ts";
import { readCommand, writeCommand, writeOnceHead } from "./codec.ts";
import { type Command, mayLookUp, operationsOf } from "./command.ts";
import { OpenRuns } from "./open-runs.ts";
import { UserMarks } from "./record-users.ts";

/** The feature level that a reader of the command needs. */
export function featureLevelOf(command: Command): number {
  const own = "work" in command && command.work.isInEscrow === true ? version2Level : noFeatureLevel;
  return operationsOf(command).reduce((highest, each) => Math.max(highest, levelOf(each)), own);
}

/**
 * The open batch of a replica. It folds additions into runs. The parameter `user` names the sender of a command, if a
 * user sent it. If adding a command throws, call {@link RecordBuilder.dropUnfinished}.
 */
export class RecordBuilder {
  readonly #writer = new ByteWriter(1024);
  readonly #runs: OpenRuns;
  readonly #users = new UserMarks();
  #commandCount = 0;
  /** The offset at which the last complete command ends. */
  #wholeBytes = recordHeaderBytes;
  /** The highest level of the commands. */
  #featureLevel: number = noFeatureLevel;
  #hasLookups = false;

  /** `seed` influences speed only. */
  constructor(seed: number = 0) {
    this.#runs = new OpenRuns(seed);
    this.reset();
  }

  get byteLength(): number {
    const usersBytes = this.#users.byteLength;
    return this.#writer.length + (usersBytes === 0 ? 0 : usersBytes + usersLengthBytes);
  }

  get commandCount(): number {
    return this.#commandCount;
  }

  reset(): void {
    this.#writer.reset();
    for (let length = 0; length < recordHeaderBytes; length += 4) this.#writer.u32(0);
    this.#runs.reset();
    this.#users.reset();
    this.#commandCount = 0;
    this.#wholeBytes = recordHeaderBytes;
    this.#featureLevel = noFeatureLevel;
    this.#hasLookups = false;
  }

  /**
   * Adds an addition to the key `bytes[start, end)`. Folds it into the open run of the key if delta and user are the
   * same. Returns the index of the command in the record.
   */
  add(database: Database, bytes: Uint8Array, start: number, end: number, delta: Int64, user?: string): number {
    const runs = this.#runs;
    const run = runs.find(database, bytes, start, end);
    if (run >= 0 && runs.delta(run) === delta && runs.user(run) === this.#users.numberOf(user)) {
      this.#writer.setU32(runs.offset(run) + runCountOffset, runs.raise(run));
      return runs.command(run);
    }
    const offset = this.#writer.length;
    this.#writer.u8(opcodeRun);
    writeRun(this.#writer, database, 1, delta, bytes, start, end);
    runs.open(delta, offset, this.#commandCount, this.#users.note(this.#commandCount, user));
    return this.#count();
  }

  /**
   * Adds any other command, and ends all open runs. That is more than necessary, but other commands are rare. Returns
   * its index in the record, or -1 if its encoding has more than `bytesMax` bytes; then the record does not contain it.
   */
  command(command: Command, bytesMax: number = Infinity, user?: string): number {
    this.#runs.end();
    const start = this.#writer.length;
    writeCommand(this.#writer, command);
    if (this.#writer.length - start > bytesMax) {
      this.#writer.truncate(start);
      return -1;
    }
    this.#featureLevel = Math.max(this.#featureLevel, featureLevelOf(command));
    this.#hasLookups ||= mayLookUp(command);
    this.#users.note(this.#commandCount, user);
    return this.#count();
  }

  /** Like command() for a `once` that has a single addition and forgets refusals, but allocates no objects. */
  onceAdd(
    id: Uint8Array,
    idStart: number,
    idEnd: number,
    retentionMs: number,
    bornAtMs: number | null,
    database: Database,
    bytes: Uint8Array,
    start: number,
    end: number,
    delta: Int64,
    user?: string,
  ): number {
    this.#runs.end();
    this.#hasLookups = true;
    writeOnceHead(this.#writer, id, idStart, idEnd, retentionMs, bornAtMs, termForgetsRefusals);
    this.#writer.u8(opcodeRun);
    writeRun(this.#writer, database, 1, delta, bytes, start, end);
    this.#users.note(this.#commandCount, user);
    return this.#count();
  }

  /** Counts the command that was just written, and returns its index. */
  #count(): number {
    this.#wholeBytes = this.#writer.length;
    return this.#commandCount++;
  }

  /** Removes the bytes of a command whose encoding has thrown, so that later commands can be read. */
  dropUnfinished(): void {
    this.#writer.truncate(this.#wholeBytes);
  }

  /** Ends all runs, because a read comes here: later additions must not be applied before it. */
  endRuns(): void {
    this.#runs.end();
  }

  /**
   * Returns the finished record, and resets the builder. A `level` above that of the commands raises the feature level
   * in force. For `clockMs` and `isClockHeard`, see {@link RecordHeader}.
   */
  finish(
    {
      node,
      incarnation,
      number,
      epoch = firstEpoch,
      isRemote = false,
      shortages = 0,
      stepsMax = 0,
      hash,
    }: RecordOrigin,
    stampMs: number,
    level: number = noFeatureLevel,
    clockMs: number = 0,
    isClockHeard: boolean = false,
  ): Uint8Array {
    const commandCount = this.#commandCount;
    const hasLookups = this.#hasLookups;
    const featureLevel = Math.max(level, this.#featureLevel);
    const { byteLength: usersBytes, hasExhausted } = this.#users;
    if (usersBytes > 0) {
      this.#writer.raw(this.#users.bytes);
      this.#writer.u32(usersBytes);
    }
    if (hash !== undefined) writeHash(this.#writer, hash);
    if (clockMs > 0) this.#writer.f64(clockMs);
    const record = this.#writer.copy();
    this.reset();
    const header = {
      node,
      incarnation,
      number,
      epoch,
      isRemote,
      featureLevel,
      stampMs,
      clockMs,
      isClockHeard,
      commandCount,
      usersBytes,
      hasExhausted,
      hasLookups,
      shortages,
      stepsMax,
      hash,
    };
    writeHeader(record, header);
    return record;
  }
}

// Reads commands back from records, to send them again after a split (docs/design/sharding.md#splits).

/**
 * Reads the next command. A run is read as a single addition, because each client in it sends its own again. Byte
 * strings are views.
 */
export function readSent(reader: ByteReader): Command {
  const start = reader.position;
  if (reader.u8() === opcodeRun) {
    const { database, delta, start: from, end } = readRun(reader);
    return { type: "add", database, key: reader.source.subarray(from, end), delta };
  }
  reader.reset(reader.source, start, reader.end);
  return readCommand(reader);
}

/** Returns the commands of a record that this node has written, in order. */
export function commandsOf(record: Uint8Array): readonly Command[] {
  const header = new RecordHeader();
  const reader = new ByteReader();
  reader.reset(record);
  if (!header.read(reader, Infinity)) return [];
  return Array.from({ length: header.commandCount }, () => readSent(reader));
}

/** Decodes a single command from its bytes in a record. */
export function commandOf(bytes: Uint8Array): Command {
  return readSent(new ByteReader(bytes));
}

/**
 * The most keys sampled from operations other than runs. One MSET may have thousands, and other clients wait while the
 * sample is taken.
 */
const keysMax = 256;

/** The operation that names a key, and its command. */
export interface KeySource {
  readonly command: Command;
  readonly operation: Operation;
}

/**
 * Lists the keys that the commands of a record name, for sampling busy keys.
 *
 * Calls `take` with each key in the first `operationsMax` operations of a record, and the number of equal additions to
 * it. `key` is valid only during the call; `isCounter` is false for names of holds and locks; a run has no `source`.
 * Stops at the first command that cannot be read.
 */
export function eachKeyIn(
  record: Uint8Array,
  operationsMax: number,
  take: (key: Uint8Array, times: number, database: Database, isCounter: boolean, source?: KeySource) => void,
): void {
  const reader = new ByteReader(record);
  const header = new RecordHeader();
  if (!header.read(reader, featureLevelMax)) return;
  let keysLeft = keysMax;
  try {
    // One command of an SDK has up to a thousand operations.
    for (let commands = header.commandCount, left = operationsMax; commands > 0 && left > 0; commands--) {
      if (reader.source[reader.position] === opcodeRun) {
        left -= 1;
        reader.u8();
        const { database, count, start, end } = readRun(reader);
        if (database !== systemDatabase) {
          take(clientKeyOf(database, reader.source, start, end), count, clientDatabaseOf(database), true);
        }
        continue;
      }
      const command = readCommand(reader);
      const operations = operationsOf(command).slice(0, left);
      left -= Math.max(1, operations.length);
      for (const operation of operations) {
        // Otherwise the operations of a large batch would count for less than runs.
        keysLeft = Math.max(keysLeft, 1);
        const otherName = otherNames.has(operation.type) && "key" in operation ? operation.key : undefined;
        eachKey(operation, (database, key) => {
          // Skip fields: their hash has been reported just before.
          if (database >= systemDatabase || keysLeft <= 0) return;
          // A long key takes as much time as many short ones.
          keysLeft -= 1 + (key.length >> 6);
          take(key, 1, database, key !== otherName, { command, operation });
        });
      }
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
}

/** Operations whose own key is the name of a hold, lock or customer. */
const otherNames: ReadonlySet<string> = new Set<Operation["type"]>([
  ...(["hold", "extend", "release", "settle"] as const),
  ...(["lock", "renewLock", "unlock"] as const),
  ...(["setPeriod", "renewZone", "newPeriod", "erase"] as const),
  ...(["admit", "report", "takeTicket", "followPass", "setPlan"] as const),
  "importSlot",
]);
