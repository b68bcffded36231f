/**
 * The file format of backups (docs/design/backup-format.md). A part consists of a header and chunks. Each chunk is
 * compressed, and has a tag that also covers the name of the part and the index of the chunk. The tag is that of
 * AES-256-GCM if there is a key, and a checksum otherwise. So a chunk that was changed, moved, repeated or omitted is
 * detected.
 */
import { createCipheriv, createDecipheriv, createHash, hkdfSync, timingSafeEqual } from "node:crypto";
import { brotliDecompress, brotliDecompressSync, type BrotliOptions, inflateRawSync } from "node:zlib";
import { fromEarlyBuild, invalidConfiguration, QuipuError } from "@quipu/core";
import { type BackupKey, type BackupLocation, type OnRead, randomBytes } from "../common/context.ts";

const magic = Buffer.from("quipubak");
const formatVersion = 1;
const encryptedFlag = 1;
const saltBytes = 16;
const headBytes: number = magic.length + 2 + saltBytes;

/** The size of a chunk's header: `u32 size | u32 size before compression`. The bytes and then the tag follow it. */
const chunkHeadBytes = 8;
const tagBytes = 16;
/** The bit in a chunk's size field that marks the last chunk of a part. */
const lastChunk = 0x8000_0000;
/** The size limit of a chunk. The largest item is a log record, of at most 64 MiB. */
const chunkBytesMax = 128 * 1024 * 1024;

/** The smallest `chunkSize` that zlib accepts. */
const chunkSizeMin = 64;

/** Encrypts or checksums the chunks of one part, and verifies them. */
class Seal {
  readonly #name: Buffer;
  readonly #salt: Uint8Array;
  /** The key derived for this part. Each part has its own, so the chunk index is a nonce that never repeats. */
  readonly #key: Uint8Array | undefined;

  constructor(name: string, salt: Uint8Array, key: BackupKey | undefined) {
    this.#name = Buffer.from(name);
    this.#salt = salt;
    this.#key = key && new Uint8Array(hkdfSync("sha256", key, salt, "quipu backup part", 32));
  }

  close(index: number, head: Uint8Array, bytes: Uint8Array): readonly [bytes: Uint8Array, tag: Uint8Array] {
    if (this.#key === undefined) return [bytes, this.#checksum(index, head, bytes)];
    const cipher = createCipheriv("aes-256-gcm", this.#key, nonceOf(index)).setAAD(this.#context(head));
    const sealed = Buffer.concat([cipher.update(bytes), cipher.final()]);
    return [sealed, cipher.getAuthTag()];
  }

  /** Verifies and decrypts a chunk. Returns undefined if it was changed or the key is wrong. */
  open(index: number, head: Uint8Array, bytes: Uint8Array, tag: Uint8Array): Uint8Array | undefined {
    if (this.#key === undefined) return timingSafeEqual(tag, this.#checksum(index, head, bytes)) ? bytes : undefined;
    const cipher = createDecipheriv("aes-256-gcm", this.#key, nonceOf(index));
    cipher.setAAD(this.#context(head)).setAuthTag(tag);
    const opened = cipher.update(bytes);
    try {
      cipher.final();
      return opened;
    } catch {
      return undefined;
    }
  }

  #context(head: Uint8Array): Uint8Array {
    return Buffer.concat([head, this.#name]);
  }

  #checksum(index: number, head: Uint8Array, bytes: Uint8Array): Uint8Array {
    const hash = createHash("sha256").update(this.#salt).update(nonceOf(index)).update(this.#context(head));
    return hash.update(bytes).digest().subarray(0, tagBytes);
  }
}

function nonceOf(index: number): Uint8Array {
  const nonce = Buffer.alloc(12);
  nonce.writeUInt32LE(index);
  return nonce;
}

interface Compressed {
  /** The length before compression. */
  readonly length: number;
  readonly body: Uint8Array;
}

/** Builds one part in memory. */
export class PartWriter {
  readonly name: string;
  readonly #seal: Seal;
  readonly #compress: BackupLocation["compress"];
  readonly #pieces: Uint8Array[] = [];
  #byteLength = 0;
  #chunks = 0;
  /** The newest chunk. It is held back until it is known whether it is the last one. */
  #pending: Compressed | undefined;

  constructor(name: string, { key, random, compress }: Pick<BackupLocation, "key" | "random" | "compress">) {
    this.name = name;
    this.#compress = compress;
    const salt = randomBytes(random, saltBytes);
    this.#seal = new Seal(name, salt, key);
    this.#push(Buffer.concat([magic, Uint8Array.of(formatVersion, key === undefined ? 0 : encryptedFlag), salt]));
  }

  get byteLength(): number {
    return this.#byteLength;
  }

  async add(chunk: Uint8Array): Promise<void> {
    if (this.#pending !== undefined) this.#write(this.#pending, 0);
    const compressed = await this.#compress(chunk);
    this.#pending = { length: chunk.length, body: compressed.length < chunk.length ? compressed : chunk };
  }

  finish(): Uint8Array {
    this.#write(this.#pending ?? { length: 0, body: new Uint8Array(0) }, lastChunk);
    return Buffer.concat(this.#pieces);
  }

  #write({ length, body }: Compressed, flag: number): void {
    const head = Buffer.alloc(chunkHeadBytes);
    head.writeUInt32LE(body.length + flag);
    head.writeUInt32LE(length, 4);
    const [sealed, tag] = this.#seal.close(this.#chunks++, head, body);
    for (const piece of [head, sealed, tag]) this.#push(piece);
  }

  #push(piece: Uint8Array): void {
    this.#pieces.push(piece);
    this.#byteLength += piece.length;
  }
}

/** Stores these chunks as one part. */
export async function putPart(location: BackupLocation, name: string, chunks: readonly Uint8Array[]): Promise<void> {
  const part = new PartWriter(name, location);
  for (const chunk of chunks) await part.add(chunk);
  await location.blobs.put(name, part.finish());
}

export interface PartReading {
  /**
   * True if the part's manifest was opened with the same key, or also without one. A mismatch then means that the part
   * is damaged.
   */
  readonly isKeyRight?: boolean;
  /** True if the chunks are only checked, and not decompressed or yielded. */
  readonly isOnlyChecked?: boolean;
  /** Called after each chunk, with the number of bytes of the part read so far. */
  readonly onRead?: OnRead | undefined;
}

/**
 * Yields the chunks of a part. Throws BACKUP_CORRUPT with the name of the part, or INVALID_CONFIGURATION if a key is
 * missing.
 */
export function* chunksOfPart(...part: Parameters<typeof checkedChunks>): Generator<Uint8Array, void> {
  for (const chunk of checkedChunks(...part)) yield decompressed(part[0], chunk);
}

/** For a smaller chunk, the way through the thread pool costs more than it saves. */
const pooledBytesMin = 256 * 1024;
/** The number of chunks that are decompressed while the caller works on an earlier one. */
const chunksAhead = 2;

/** Like {@link chunksOfPart}, but the thread pool of Node.js decompresses large chunks ahead. */
export async function* streamOfPart(...part: Parameters<typeof checkedChunks>): AsyncGenerator<Uint8Array, void> {
  const ahead: (() => Promise<Uint8Array>)[] = [];
  for (const chunk of checkedChunks(...part)) {
    const isPooled = chunk.length >= pooledBytesMin && chunk.body.length !== chunk.length;
    const pooled = isPooled ? decompressedInPool(chunk) : undefined;
    // After a failure, the second attempt throws the error, when somebody waits for it.
    ahead.push(async () => (await pooled) ?? decompressed(part[0], chunk));
    for (const next of ahead.splice(0, ahead.length - (isPooled ? chunksAhead : 0))) yield await next();
  }
  for (const next of ahead) yield await next();
}

function* checkedChunks(
  name: string,
  bytes: Uint8Array,
  key: BackupKey | undefined,
  { isKeyRight = false, isOnlyChecked = false, onRead }: PartReading = {},
): Generator<Compressed, void> {
  const file = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  requireHead(name, file, key, isKeyRight);
  const seal = sealOf(name, file, key);
  for (let at = headBytes, index = 0, isLast = false; !isLast; index++) {
    const chunk = chunkAt(file, at);
    if (chunk === undefined) throw damaged(name, `its end is missing, or the length at offset ${at} is wrong`);
    const { fullLength } = chunk;
    const body = seal.open(index, chunk.head, chunk.bytes, chunk.tag);
    if (body === undefined || fullLength > chunkBytesMax) {
      if (key === undefined || index > 0 || isKeyRight) throw damaged(name, changed(at));
      throw new QuipuError(
        "BACKUP_CORRUPT",
        `cannot decrypt ${name}: check the key. If it is right, the file is damaged`,
      );
    }
    at = chunk.end;
    isLast = chunk.isLast;
    if (isLast && at < file.length) throw damaged(name, `it has ${file.length - at} extra bytes after its end`);
    if (!isOnlyChecked) yield { length: fullLength, body };
    onRead?.(name, at);
  }
}

function optionsFor({ length }: Compressed): BrotliOptions {
  // By default, Node.js joins pieces of 16 KiB. The extra byte keeps it from allocating a second buffer.
  return { maxOutputLength: Math.max(1, length), chunkSize: Math.max(chunkSizeMin, length + 1) };
}

/** Resolves to undefined if the chunk cannot be decompressed. */
function decompressedInPool(chunk: Compressed): Promise<Uint8Array | undefined> {
  return new Promise((resolve) => {
    brotliDecompress(chunk.body, optionsFor(chunk), (error, bytes) => resolve(error === null ? bytes : undefined));
  });
}

function decompressed(name: string, chunk: Compressed): Uint8Array {
  try {
    return chunk.body.length === chunk.length ? chunk.body : brotliDecompressSync(chunk.body, optionsFor(chunk));
  } catch {
    if (isDeflated(chunk)) throw fromEarlyBuild(name);
    throw damaged(name, "its checksum matches, but it cannot be decompressed");
  }
}

/** The first builds that made backups compressed them with deflate. */
function isDeflated(chunk: Compressed): boolean {
  try {
    return inflateRawSync(chunk.body, optionsFor(chunk)).length === chunk.length;
  } catch {
    return false;
  }
}

/** Parses the chunks as one JSON document. Returns undefined if they are not valid JSON. */
export function jsonOf(chunks: readonly Uint8Array[]): unknown {
  try {
    return JSON.parse(Buffer.concat(chunks).toString());
  } catch {
    return undefined;
  }
}

/** True if the header of a part says that it is encrypted. It does not check that the bytes are a part. */
export function isEncrypted(bytes: Uint8Array): boolean {
  return bytes[magic.length + 1] === encryptedFlag;
}

interface SealedChunk {
  readonly head: Uint8Array;
  readonly bytes: Uint8Array;
  readonly tag: Uint8Array;
  /** The length before compression. */
  readonly fullLength: number;
  readonly isLast: boolean;
  /** The offset after the chunk. */
  readonly end: number;
}

/** Parses the chunk at an offset. Returns undefined if the file ends too early. */
function chunkAt(file: Buffer, at: number): SealedChunk | undefined {
  const from = at + chunkHeadBytes;
  if (from > file.length) return undefined;
  const head = file.subarray(at, from);
  const to = from + (head.readUInt32LE() % lastChunk);
  const end = to + tagBytes;
  if (end > file.length) return undefined;
  const [bytes, tag] = [file.subarray(from, to), file.subarray(to, end)];
  return { head, bytes, tag, fullLength: head.readUInt32LE(4), isLast: head.readUInt32LE() >= lastChunk, end };
}

function sealOf(name: string, file: Buffer, key: BackupKey | undefined): Seal {
  return new Seal(name, file.subarray(headBytes - saltBytes, headBytes), key);
}

/** True if the first chunk verifies in this format with `key`, or without a key if that is undefined. */
function opensWith(name: string, file: Buffer, key: BackupKey | undefined): boolean {
  const chunk = chunkAt(file, headBytes);
  return chunk !== undefined && sealOf(name, file, key).open(0, chunk.head, chunk.bytes, chunk.tag) !== undefined;
}

/**
 * Checks the header of a part. No tag covers the version and the flag, so if they are unexpected, the first chunk is
 * used to tell whether they are damaged.
 */
function requireHead(name: string, file: Buffer, key: BackupKey | undefined, isKeyRight: boolean): void {
  if (file.length < headBytes || !file.subarray(0, magic.length).equals(magic)) {
    throw damaged(name, "it does not start like a backup file");
  }
  const version = file[magic.length];
  if (version === 0) throw damaged(name, "it has format 0, which does not exist");
  if (version !== formatVersion) {
    if (opensWith(name, file, key) || opensWith(name, file, undefined)) {
      throw damaged(name, `its header says format ${version}, but its content has format ${formatVersion}`);
    }
    throw new QuipuError(
      "VERSION_TOO_OLD",
      `${name} has format ${version}; this version of Quipu reads ${formatVersion}. It was written by a later version, or it is damaged`,
    );
  }
  const flags = file[magic.length + 1] as number;
  if (flags > encryptedFlag) throw damaged(name, `it has unknown flags, ${flags}`);
  if (flags === encryptedFlag) {
    if (opensWith(name, file, undefined)) throw damaged(name, "its header says that it is encrypted, but it is not");
    if (key !== undefined) return;
    if (isKeyRight) throw damaged(name, "its header says that it is encrypted, but its manifest is not");
    throw invalidConfiguration("the backup is encrypted: pass its key with --key-file");
  }
  if (key === undefined) return;
  if (opensWith(name, file, key)) throw damaged(name, "its header says that it is not encrypted, but it is");
  if (!opensWith(name, file, undefined)) throw damaged(name, changed(headBytes));
  if (isKeyRight) throw damaged(name, "it is not encrypted, but its manifest is");
  throw invalidConfiguration(`${name} is not encrypted: if that is expected, omit --key-file`);
}

function changed(offset: number): string {
  return `checksum mismatch at offset ${offset}`;
}

export function damaged(name: string, what: string): QuipuError {
  return new QuipuError("BACKUP_CORRUPT", `${name} is damaged: ${what}`);
}
