/**
 * The fast path for frequent commands: from the parser's bytes directly to the replica, without strings, objects or
 * copies. Anything unusual (arity, length, an invalid number) takes the general path.
 */
import { type Int64, int64Parse } from "@quipu/core";
import type { RespRequestParser } from "@quipu/protocol";
import type { AddRequest, Caller, OnceAddRequest, RequestHandler } from "@quipu/shard";
import { fieldNameBytes, firstFieldDatabase, collectionValue, type ReadOperation, writeFieldKey } from "@quipu/state";
import {
  expiryCleared,
  formatBulk,
  formatInteger,
  formatStatus,
  keyBytesMax,
  Refusal,
  type ReplyFormat,
  valueBytesMax,
} from "@quipu/state/redis";
import { timeOfUuid7 } from "../common/idempotency-key.ts";
import { idempotencyRetentionMs } from "../common/limits.ts";
import { copyOf, viewOf } from "./base/command-arguments.ts";
import type { CommandRow, CommandStatistics } from "./base/statistics.ts";
import type { RespConnection } from "./base/connection-interface.ts";
import type { Reading } from "./base/reading.ts";
import type { Replies } from "./base/replies.ts";
import { commandTag } from "./base/reply-format.ts";
import { submitBatch } from "./commands/batch.ts";

export const hotNone = 0;
const hotIncr = 1;
const hotDecr = 2;
const hotIncrBy = 3;
const hotGet = 4;
const hotSet = 5;
const hotPing = 6;
const hotOnce = 7;
const hotBatch = 8;
const hotHashIncrBy = 9;

/** Bit 5 makes a letter lower case. Only the two cases of a letter share all other bits. */
const lowerCase = 0x2020_2020;

const wordGet = pack(" get");
const wordSet = pack(" set");
const wordIncr = pack("incr");
const wordDecr = pack("decr");
const wordPing = pack("ping");
const wordBy = pack("  by");
const wordOnce = pack("once");
const wordBatch = pack("atch");

const letterQ = 113;
const letterB = 98;
const letterH = 104;
const dot = 46;

function pack(word: string): number {
  return (word.charCodeAt(0) << 24) | (word.charCodeAt(1) << 16) | (word.charCodeAt(2) << 8) | word.charCodeAt(3);
}

/** Four letters from `at`, in lower case. */
function four(bytes: Uint8Array, at: number): number {
  return (
    ((bytes[at] as number) << 24) |
    ((bytes[at + 1] as number) << 16) |
    ((bytes[at + 2] as number) << 8) |
    (bytes[at + 3] as number) |
    lowerCase
  );
}

function three(bytes: Uint8Array, at: number): number {
  return ((bytes[at] as number) << 16) | ((bytes[at + 1] as number) << 8) | (bytes[at + 2] as number) | lowerCase;
}

function two(bytes: Uint8Array, at: number): number {
  return ((bytes[at] as number) << 8) | (bytes[at + 1] as number) | lowerCase;
}

function isQDot(bytes: Uint8Array, at: number): boolean {
  return ((bytes[at] as number) | 0x20) === letterQ && bytes[at + 1] === dot;
}

/** The hot command in [start, end), or {@link hotNone}. */
export function hotCommand(bytes: Uint8Array, start: number, end: number): number {
  switch (end - start) {
    case 3: {
      const word = three(bytes, start);
      return word === wordGet ? hotGet : word === wordSet ? hotSet : hotNone;
    }
    case 4: {
      const word = four(bytes, start);
      return word === wordIncr ? hotIncr : word === wordDecr ? hotDecr : word === wordPing ? hotPing : hotNone;
    }
    case 6:
      if (four(bytes, start) === wordIncr) return two(bytes, start + 4) === wordBy ? hotIncrBy : hotNone;
      return isQDot(bytes, start) && four(bytes, start + 2) === wordOnce ? hotOnce : hotNone;
    case 7:
      if (((bytes[start] as number) | 0x20) === letterH) {
        return four(bytes, start + 1) === wordIncr && two(bytes, start + 5) === wordBy ? hotHashIncrBy : hotNone;
      }
      return isQDot(bytes, start) &&
        ((bytes[start + 2] as number) | 0x20) === letterB &&
        four(bytes, start + 3) === wordBatch
        ? hotBatch
        : hotNone;
    default:
      return hotNone;
  }
}

/** Results of {@link HotPath.start}. */
export const hotPathNotTaken = 0;
export const hotPathStarted = 1;
/** The command has to wait: call again. */
const hotPathHeld = 2;

/** The part of the connection that the fast path needs. */
export interface HotConnection extends RespConnection, Omit<Caller, "client"> {
  pendingOrdered: number;
  mayWrite(): boolean;
  read(operation: ReadOperation, tag: number): boolean;
}

type Reused<Request> = { -readonly [Field in keyof Request]: Request[Field] };

const noBytes = new Uint8Array(0);
/** The buffer for the field name of the current HINCRBY. Longer names take the general path. */
const fieldKey = new Uint8Array(512);
const pong = new TextEncoder().encode("+PONG\r\n");

export class HotPath {
  readonly #connection: HotConnection;
  readonly #parser: RespRequestParser;
  readonly #replica: RequestHandler;
  readonly #replies: Replies;
  readonly #reading: Reading;
  readonly #statistics: CommandStatistics;
  // The statistics of each command.
  readonly #incr: CommandRow;
  readonly #decr: CommandRow;
  readonly #incrby: CommandRow;
  readonly #hincrby: CommandRow;
  readonly #getRow: CommandRow;
  readonly #setRow: CommandRow;
  readonly #pingRow: CommandRow;
  readonly #onceRow: CommandRow;
  readonly #batchRow: CommandRow;
  // Reused for every command, because a request handler copies what it keeps.
  readonly #adding: Reused<AddRequest> = { type: "add", database: 0, bytes: noBytes, start: 0, end: 0, delta: 0 };
  readonly #onceAdding: Reused<OnceAddRequest>;
  readonly #onceId: Reused<OnceAddRequest["id"]> = { bytes: noBytes, start: 0, end: 0 };

  constructor(
    connection: HotConnection,
    replica: RequestHandler,
    parser: RespRequestParser,
    replies: Replies,
    reading: Reading,
  ) {
    this.#connection = connection;
    this.#parser = parser;
    this.#replica = replica;
    this.#replies = replies;
    this.#reading = reading;
    this.#onceAdding = {
      type: "onceAdd",
      id: this.#onceId,
      retentionMs: idempotencyRetentionMs,
      bornAtMs: null,
      add: this.#adding,
    };
    this.#statistics = connection.server.statistics.byCommand;
    this.#incr = this.#statistics.row("incr");
    this.#decr = this.#statistics.row("decr");
    this.#incrby = this.#statistics.row("incrby");
    this.#hincrby = this.#statistics.row("hincrby");
    this.#getRow = this.#statistics.row("get");
    this.#setRow = this.#statistics.row("set");
    this.#pingRow = this.#statistics.row("ping");
    this.#onceRow = this.#statistics.row("q.once");
    this.#batchRow = this.#statistics.row("q.batch");
  }

  /** Starts the parser's current command if it is one of the fast path. */
  start(): number {
    const parser = this.#parser;
    const { bytes } = parser;
    const count = parser.argumentCount;
    switch (hotCommand(bytes, parser.argumentStart(0), parser.argumentEnd(0))) {
      case hotIncr:
        return count === 2 && this.#hasShortKey(1) ? this.#add(bytes, this.#incr, 1) : hotPathNotTaken;
      case hotDecr:
        return count === 2 && this.#hasShortKey(1) ? this.#add(bytes, this.#decr, -1) : hotPathNotTaken;
      case hotIncrBy:
        return count === 3 && this.#hasShortKey(1) ? this.#addBy(bytes) : hotPathNotTaken;
      case hotHashIncrBy:
        return count === 4 ? this.#addToField(bytes) : hotPathNotTaken;
      case hotGet:
        return count === 2 && this.#hasShortKey(1) ? this.#get(bytes) : hotPathNotTaken;
      case hotSet:
        return count === 3 && this.#hasShortKey(1) ? this.#set(bytes) : hotPathNotTaken;
      case hotPing:
        return count === 1 ? this.#ping() : hotPathNotTaken;
      case hotOnce:
        return count === 4 && this.#hasShortKey(1) && this.#hasShortKey(3) ? this.#onceIncr(bytes) : hotPathNotTaken;
      case hotBatch:
        return this.#batch();
      default:
        return hotPathNotTaken;
    }
  }

  #hasShortKey(index: number): boolean {
    return this.#parser.argumentEnd(index) - this.#parser.argumentStart(index) <= keyBytesMax;
  }

  /** Counts the command, and returns the tag of its reply. */
  #begin(row: CommandRow, format: ReplyFormat): number {
    this.#statistics.count(row);
    this.#connection.client.lastCommand = row.name;
    return format | commandTag(row.number);
  }

  #add(bytes: Uint8Array, row: CommandRow, delta: Int64): number {
    const connection = this.#connection;
    if (!connection.mayWrite()) return hotPathHeld;
    const tag = this.#begin(row, formatInteger);
    connection.pendingOrdered += 1;
    this.#replica.submit(connection, tag, this.#addOf(connection.client.database, bytes, 1, delta));
    return hotPathStarted;
  }

  /** Fills the reused add request. `index` is the key's index among the arguments. */
  #addOf(database: number, bytes: Uint8Array, index: number, delta: Int64): AddRequest {
    const adding = this.#adding;
    adding.database = database;
    adding.bytes = bytes;
    adding.start = this.#parser.argumentStart(index);
    adding.end = this.#parser.argumentEnd(index);
    adding.delta = delta;
    return adding;
  }

  #addBy(bytes: Uint8Array): number {
    const delta = int64Parse(bytes, this.#parser.argumentStart(2), this.#parser.argumentEnd(2));
    return delta === undefined ? hotPathNotTaken : this.#add(bytes, this.#incrby, delta);
  }

  /** `HINCRBY key field increment`: adds to the field, which is a counter of its own. */
  #addToField(bytes: Uint8Array): number {
    const parser = this.#parser;
    const [keyStart, keyEnd] = [parser.argumentStart(1), parser.argumentEnd(1)];
    const [fieldStart, fieldEnd] = [parser.argumentStart(2), parser.argumentEnd(2)];
    const length = keyEnd - keyStart + fieldEnd - fieldStart;
    const delta = int64Parse(bytes, parser.argumentStart(3), parser.argumentEnd(3));
    if (delta === undefined || length > fieldKey.length - fieldNameBytes) return hotPathNotTaken;
    const connection = this.#connection;
    if (!connection.mayWrite()) return hotPathHeld;
    const tag = this.#begin(this.#hincrby, formatInteger);
    connection.pendingOrdered += 1;
    const adding = this.#adding;
    adding.database = firstFieldDatabase + connection.client.database;
    adding.bytes = fieldKey;
    adding.start = 0;
    adding.end = writeFieldKey(fieldKey, bytes, keyStart, keyEnd, fieldStart, fieldEnd);
    adding.delta = delta;
    this.#replica.submit(connection, tag, adding);
    return hotPathStarted;
  }

  /** `Q.ONCE id INCR key`, without AT. */
  #onceIncr(bytes: Uint8Array): number {
    const connection = this.#connection;
    const parser = this.#parser;
    const id = this.#onceId;
    id.bytes = bytes;
    id.start = parser.argumentStart(1);
    id.end = parser.argumentEnd(1);
    const isIncr = hotCommand(bytes, parser.argumentStart(2), parser.argumentEnd(2)) === hotIncr;
    // An idempotency key that begins with a zero byte could be mistaken for one with an owner prefix.
    if (!isIncr || id.start === id.end || bytes[id.start] === 0) return hotPathNotTaken;
    if (!connection.mayWrite()) return hotPathHeld;
    const { client } = connection;
    const tag = this.#begin(this.#onceRow, formatInteger);
    connection.pendingOrdered += 1;
    connection.lookupWindow.perCommand = 1;
    this.#onceAdding.bornAtMs = timeOfUuid7(bytes, id.start, id.end);
    this.#addOf(client.database, bytes, 3, 1);
    this.#replica.submit(connection, tag, this.#onceAdding);
    return hotPathStarted;
  }

  #set(bytes: Uint8Array): number {
    const connection = this.#connection;
    const parser = this.#parser;
    const valueStart = parser.argumentStart(2);
    const valueEnd = parser.argumentEnd(2);
    if (valueEnd - valueStart > valueBytesMax) return hotPathNotTaken;
    if (!connection.mayWrite()) return hotPathHeld;
    const tag = this.#begin(this.#setRow, formatStatus);
    connection.pendingOrdered += 1;
    // Views are enough, because the replica encodes a write before it returns.
    this.#replica.submit(connection, tag, {
      type: "write",
      command: {
        type: "set",
        database: connection.client.database,
        key: viewOf(bytes, parser.argumentStart(1), parser.argumentEnd(1)),
        value: viewOf(bytes, valueStart, valueEnd),
        condition: "always",
        returnPrevious: false,
        expiry: expiryCleared,
      },
    });
    return hotPathStarted;
  }

  #get(bytes: Uint8Array): number {
    const connection = this.#connection;
    const { client } = connection;
    const start = this.#parser.argumentStart(1);
    const end = this.#parser.argumentEnd(1);
    const isFirst = connection.pendingOrdered === 0 && connection.pendingReads === 0;
    const machine = isFirst ? this.#reading.machineNow() : null;
    if (machine === null || machine.isTimeInDoubt) {
      const operation: ReadOperation = { type: "get", database: client.database, key: copyOf(bytes, start, end) };
      const isTaken = connection.read(operation, formatBulk | commandTag(this.#getRow.number));
      if (isTaken) this.#begin(this.#getRow, formatBulk);
      return isTaken ? hotPathStarted : hotPathHeld;
    }
    const handle = machine.find(client.database, bytes, start, end);
    if (handle >= 0 && machine.valueOf(handle) === collectionValue) return hotPathNotTaken;
    this.#begin(this.#getRow, formatBulk);
    if (handle < 0) {
      this.#replies.writer.null();
    } else {
      const value = machine.valueOf(handle);
      if (typeof value === "object") this.#replies.writer.bulk(value);
      else this.#replies.writer.bulkInteger(value);
    }
    return hotPathStarted;
  }

  #ping(): number {
    const connection = this.#connection;
    if (connection.pendingOrdered + connection.pendingReads > 0) return hotPathNotTaken;
    this.#begin(this.#pingRow, formatInteger);
    this.#replies.writer.raw(pong);
    return hotPathStarted;
  }

  #batch(): number {
    const connection = this.#connection;
    if (!connection.mayWrite()) return hotPathHeld;
    this.#begin(this.#batchRow, formatInteger);
    connection.countFor(this.#batchRow);
    try {
      submitBatch(connection, this.#parser);
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      this.#batchRow.failed += 1;
      connection.server.statistics.errorReplied(error.text);
      connection.replyLocally((reply) => reply.error(error.text));
    }
    return hotPathStarted;
  }
}
