/**
 * The part of ZooKeeper's protocol that is used here: operations, their replies, and error codes. Source:
 * zookeeper.jute, ZooDefs.OpCode and KeeperException.Code of Apache ZooKeeper 3.8; MultiOperationRecord, MultiResponse.
 */

export const opCode = {
  create: 1,
  delete: 2,
  exists: 3,
  getData: 4,
  setData: 5,
  getAcl: 6,
  setAcl: 7,
  getChildren: 8,
  ping: 11,
  check: 13,
  multi: 14,
  /** Since 3.6: several reads at one moment. */
  multiRead: 22,
  authenticate: 100,
  closeSession: -11,
  error: -1,
} as const;

/** Reserved request ids. */
export const requestId = { event: -1, ping: -2, authentication: -4 } as const;

export const code = {
  ok: 0,
  unimplemented: -6,
  noNode: -101,
  noAuth: -102,
  badVersion: -103,
  nodeExists: -110,
  notEmpty: -111,
  sessionExpired: -112,
  invalidAcl: -114,
  authFailed: -115,
  sessionMoved: -118,
  authRequired: -124,
  quotaExceeded: -125,
  throttled: -127,
} as const;

/** The name of a code, for messages; an unknown one is shown as a number. */
export function codeName(value: number): string {
  return Object.entries(code).find(([, number]) => number === value)?.[0] ?? `code ${value}`;
}

/** Matches any version. */
export const anyVersion = -1;

/** One operation of a transaction. Versions count the changes of a node's value, from 0. */
export type Operation =
  | { readonly type: "check"; readonly path: string; readonly version: number }
  | { readonly type: "create"; readonly path: string; readonly value: Uint8Array }
  | { readonly type: "setData"; readonly path: string; readonly value: Uint8Array; readonly version: number }
  | { readonly type: "delete"; readonly path: string; readonly version: number };

/** The access right on the nodes that Quipu creates. */
export type Access = "everybody" | "creator";

export interface Node extends Stat {
  readonly value: Uint8Array;
}

export interface Stat {
  /** The id and the time of the transaction that created the node, in hex digits. */
  readonly creation: string;
  readonly version: number;
  readonly valueBytes: number;
  readonly children: number;
}

/** The result of a transaction: applied as a whole, or not at all because one of its operations failed. */
export type TransactionResult =
  | { readonly done: true }
  | { readonly done: false; readonly failed: number; readonly code: number };

/** A request, and the decoder for its answer. */
export interface Request<T> {
  readonly operation: number;
  /** The encoded request, without length and request id, which the connection fills in. Can be sent only once. */
  readonly frame: Buffer;
  /** Decodes the answer. Throws JuteError. */
  readonly decode: (body: JuteReader) => T;
}

const request = <T>(operation: number, writer: JuteWriter, decode: (body: JuteReader) => T): Request<T> => ({
  operation,
  frame: writer.bytes(),
  decode,
});

const nothing = (): void => undefined;

export const getData = (path: string, watch: boolean): Request<Node> =>
  request(opCode.getData, new JuteWriter().string(path).boolean(watch), readNode);

/** The watch is also set if the node does not exist. */
export const exists = (path: string, watch: boolean): Request<Stat> =>
  request(opCode.exists, new JuteWriter().string(path).boolean(watch), readStat);

export const getChildren = (path: string): Request<readonly string[]> =>
  request(opCode.getChildren, new JuteWriter().string(path).boolean(false), (body) => body.strings());

/** Asks whether everybody has any right on the node. */
export const isPublic = (path: string): Request<boolean> =>
  request(opCode.getAcl, new JuteWriter().string(path), (body) => {
    const schemes = Array.from({ length: body.int() }, () => {
      body.int();
      const scheme = body.string();
      body.string();
      return scheme;
    });
    return schemes.includes("world");
  });

export const setAccess = (path: string, access: Access): Request<void> =>
  request(opCode.setAcl, writeAccess(new JuteWriter().string(path), access).int(anyVersion), nothing);

export const create = (path: string, value: Uint8Array, access: Access): Request<void> =>
  request(opCode.create, writeCreate(new JuteWriter(), path, value, access), nothing);

export const setData = (path: string, value: Uint8Array, version: number): Request<void> =>
  request(opCode.setData, new JuteWriter().string(path).buffer(value).int(version), nothing);

export const remove = (path: string): Request<void> =>
  request(opCode.delete, new JuteWriter().string(path).int(anyVersion), nothing);

export const closeSession = (): Request<void> => request(opCode.closeSession, new JuteWriter(), nothing);

export const ping = (): Request<void> => request(opCode.ping, new JuteWriter(), nothing);

export const authenticate = (credentials: string): Request<void> => {
  const writer = new JuteWriter().int(0).string("digest").buffer(Buffer.from(credentials, "utf8"));
  return request(opCode.authenticate, writer, nothing);
};

export function transaction(operations: readonly Operation[], access: Access): Request<TransactionResult> {
  const writer = new JuteWriter();
  for (const operation of operations) {
    writeMultiHeader(writer, opCode[operation.type]);
    switch (operation.type) {
      case "check":
      case "delete":
        writer.string(operation.path).int(operation.version);
        break;
      case "setData":
        writer.string(operation.path).buffer(operation.value).int(operation.version);
        break;
      case "create":
        writeCreate(writer, operation.path, operation.value, access);
        break;
    }
  }
  return request(opCode.multi, endMulti(writer), readTransaction);
}

/** A request that reads all values at one moment. A number in the result is an error code. */
export function readAll(paths: readonly string[]): Request<readonly (Node | number)[]> {
  const writer = new JuteWriter();
  for (const path of paths) {
    writeMultiHeader(writer, opCode.getData);
    writer.string(path).boolean(false);
  }
  return request(opCode.multiRead, endMulti(writer), (body) => readMulti(body, () => readNode(body)));
}

const persistent = 0;
const everyPermission = 31;

function writeCreate(writer: JuteWriter, path: string, value: Uint8Array, access: Access): JuteWriter {
  return writeAccess(writer.string(path).buffer(value), access).int(persistent);
}

function writeAccess(writer: JuteWriter, access: Access): JuteWriter {
  writer.int(1).int(everyPermission);
  // "auth" stands for the users that this connection is authenticated as.
  return access === "creator" ? writer.string("auth").string("") : writer.string("world").string("anyone");
}

function writeMultiHeader(writer: JuteWriter, operation: number): void {
  writer.int(operation).boolean(false).int(-1);
}

function endMulti(writer: JuteWriter): JuteWriter {
  return writer.int(opCode.error).boolean(true).int(-1);
}

/** Fields: czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, length, number of children, pzxid. */
function readStat(reader: JuteReader): Stat {
  const hex = (): string => (reader.int() >>> 0).toString(16).padStart(8, "0");
  const transaction = hex() + hex();
  reader.skip(8);
  const creation = `${transaction}-${hex()}${hex()}`;
  reader.skip(8);
  const version = reader.int();
  reader.skip(16);
  const valueBytes = reader.int();
  const children = reader.int();
  reader.skip(8);
  return { creation, version, valueBytes, children };
}

function readNode(reader: JuteReader): Node {
  const value = reader.buffer();
  return { value, ...readStat(reader) };
}

function readTransaction(reader: JuteReader): TransactionResult {
  const codes = readMulti(reader, (operation) => {
    if (operation === opCode.create) reader.string();
    if (operation === opCode.setData) readStat(reader);
  }).map((result) => (typeof result === "number" ? result : code.ok));
  // Operations before the failed one have code 0, those after it -2.
  const failed = codes.findIndex((value) => value !== code.ok);
  return failed < 0 ? { done: true } : { done: false, failed, code: codes[failed] ?? code.ok };
}

function readMulti<T>(reader: JuteReader, readResult: (operation: number) => T): readonly (T | number)[] {
  const results: (T | number)[] = [];
  for (;;) {
    const operation = reader.int();
    const isEnd = reader.boolean();
    reader.int();
    if (isEnd) return results;
    results.push(operation === opCode.error ? reader.int() : readResult(operation));
  }
}

// Jute, ZooKeeper's encoding: big-endian numbers, and strings and buffers with an int32 length prefix (-1: none). A
// request is written as a complete frame; bytes of a reply are copied if they are kept. Source: zookeeper-jute,
// BinaryOutputArchive and BinaryInputArchive.

/** A reply that violates the protocol. */
export class JuteError extends Error {
  override readonly name = "JuteError";
}

/** Length, request id and operation, which are filled in when the frame is sent. */
export const frameHeaderBytes = 12;
/** Enough for a request without a value, so that memory is allocated only once. */
const initialBytes = 256;

export class JuteWriter {
  #bytes: Buffer = Buffer.allocUnsafe(initialBytes);
  #length: number;

  /** Reserves `skipped` bytes at the start, for fields that are filled in later. */
  constructor(skipped: number = frameHeaderBytes) {
    this.#length = skipped;
  }

  int(value: number): this {
    this.#reserve(4);
    this.#length = this.#bytes.writeInt32BE(value, this.#length);
    return this;
  }

  long(value: bigint): this {
    this.#reserve(8);
    this.#length = this.#bytes.writeBigInt64BE(value, this.#length);
    return this;
  }

  boolean(value: boolean): this {
    this.#reserve(1);
    this.#length = this.#bytes.writeUInt8(value ? 1 : 0, this.#length);
    return this;
  }

  buffer(value: Uint8Array): this {
    this.int(value.length);
    this.#reserve(value.length);
    this.#bytes.set(value, this.#length);
    this.#length += value.length;
    return this;
  }

  string(value: string): this {
    return this.buffer(Buffer.from(value, "utf8"));
  }

  /** Everything written, including the reserved bytes at the start. */
  bytes(): Buffer {
    return this.#bytes.subarray(0, this.#length);
  }

  #reserve(count: number): void {
    if (this.#length + count <= this.#bytes.length) return;
    const grown = Buffer.allocUnsafe(Math.max(this.#length + count, 2 * this.#bytes.length));
    this.#bytes.copy(grown, 0, 0, this.#length);
    this.#bytes = grown;
  }
}

/** Reads from front to back. Throws {@link JuteError} past the end. */
export class JuteReader {
  readonly #bytes: Buffer;
  #position = 0;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  int(): number {
    return this.#bytes.readInt32BE(this.#advance(4));
  }

  long(): bigint {
    return this.#bytes.readBigInt64BE(this.#advance(8));
  }

  boolean(): boolean {
    return this.#bytes.readUInt8(this.#advance(1)) !== 0;
  }

  /** Returns a copy, because a small slice would keep the socket's whole chunk in memory. */
  buffer(): Uint8Array {
    const length = Math.max(0, this.int());
    const start = this.#advance(length);
    return new Uint8Array(this.#bytes.subarray(start, start + length));
  }

  string(): string {
    const length = Math.max(0, this.int());
    const start = this.#advance(length);
    return this.#bytes.toString("utf8", start, start + length);
  }

  strings(): readonly string[] {
    const found: string[] = [];
    for (let left = this.int(); left > 0; left--) found.push(this.string());
    return found;
  }

  skip(count: number): void {
    this.#advance(count);
  }

  #advance(count: number): number {
    const start = this.#position;
    if (start + count > this.#bytes.length) {
      throw new JuteError(`${count} bytes at offset ${start} of a reply of ${this.#bytes.length}`);
    }
    this.#position = start + count;
    return start;
  }
}
