/**
 * The frames of the stream between two nodes: `u32 length of the payload, u8 kind, u16 check, payload`, little-endian.
 * docs/design/peers.md#peer-transport explains the design.
 *
 * The check is a CRC-16 of length and kind. Without it, a single changed bit in a length would make the receiver treat
 * the next megabytes of the stream as one payload: the link would look alive but deliver nothing.
 */
import { crc32 } from "../crc32.ts";
import { invariant } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "../utf8.ts";
import { peerFrameBytesMax } from "./peer-limits.ts";

/** Versions of the stream that this code supports; both sides use the highest common one. */
export const linkVersionMin = 2;
export const linkVersionMax = 3;

/** These numbers are on the wire: never reuse one. Kinds below 16 are used before both sides are authenticated. */
export const linkKind = {
  hello: 1,
  proof: 2,
  welcome: 3,
  /** Text that says why the sender closes the connection. */
  refusal: 4,
  /** The sender has changed its identity (it became another member, or joined a cluster): connect again to learn it. */
  renewal: 5,
  datagram: 16,
  control: 17,
  ping: 18,
  pong: 19,
  /** The sender has new secrets or certificates: open another connection, and use this one until then. */
  relink: 20,
} as const;

/** Length and kind. */
const plainHeaderBytes = 5;
/** Length, kind and check. */
export const linkHeaderBytes: number = plainHeaderBytes + 2;

/** A hello takes about 80 bytes; the rest is reserved for fields of later versions. */
export const helloBytesMax = 512;
/** SHA-256. */
export const proofBytes = 32;
/** A node proves each of its secrets. It has two while one replaces the other. */
export const proofsMax = 2;
/** One readable sentence. */
export const refusalBytesMax = 512;
/** JSON of a control message: names and numbers of one cluster, no user data. */
export const controlBytesMax: number = 16 * 1024;
/** A float64: the sender's time, which the answer returns, plus the time that the answer has waited. */
export const beatBytes = 8;

const checksumBytes = 4;

/** Minimum and maximum size of the payload, by kind. */
const payloadBytes: ReadonlyMap<number, readonly [min: number, max: number]> = new Map([
  [linkKind.hello, [1, helloBytesMax]],
  [linkKind.proof, [proofBytes, proofsMax * proofBytes]],
  [linkKind.welcome, [0, 0]],
  [linkKind.refusal, [0, refusalBytesMax]],
  [linkKind.renewal, [0, 0]],
  [linkKind.datagram, [1, peerFrameBytesMax]],
  [linkKind.control, [checksumBytes, checksumBytes + controlBytesMax]],
  [linkKind.ping, [beatBytes, beatBytes]],
  [linkKind.pong, [beatBytes, beatBytes]],
  [linkKind.relink, [0, 0]],
]);

const firstOpenKind = 16;

/**
 * Returns the reason to refuse a frame, or undefined. Uses only the header, so that it can run before memory is
 * allocated. Hellos and proofs are allowed only before the link is open, kinds from 16 on only after.
 */
function headerFault(length: number, kind: number, isOpen: boolean): string | undefined {
  const range = payloadBytes.get(kind);
  if (range === undefined) {
    return `a frame of unknown kind ${kind}: it does not speak the protocol between nodes (port 7381 by default)`;
  }
  if (length < range[0] || length > range[1]) return `a frame of kind ${kind} with ${length} bytes, limit ${range[1]}`;
  const isEither = kind === linkKind.refusal || kind === linkKind.renewal;
  if (!isEither && kind >= firstOpenKind !== isOpen) {
    return `a frame of kind ${kind} ${isOpen ? "on a link that is open already" : "before authentication"}`;
  }
  return undefined;
}

export function writeLinkHeader(into: Uint8Array, at: number, length: number, kind: number): void {
  into[at] = length;
  into[at + 1] = length >>> 8;
  into[at + 2] = length >>> 16;
  into[at + 3] = length >>> 24;
  into[at + 4] = kind;
  const check = headerCheck(into, at);
  into[at + plainHeaderBytes] = check;
  into[at + plainHeaderBytes + 1] = check >>> 8;
}

/**
 * CRC-16 with the polynomial of X.25: detects up to three changed bits in so few bytes, and any burst of up to 16 bits.
 */
const checkPolynomial = 0x1021;
const checkTable = Uint16Array.from({ length: 256 }, (_, byte) => {
  let remainder = byte << 8;
  for (let bit = 0; bit < 8; bit++) remainder = (remainder << 1) ^ (remainder & 0x8000 ? checkPolynomial : 0);
  return remainder;
});

function headerCheck(header: Uint8Array, at: number): number {
  let check = 0xffff;
  for (let i = at; i < at + plainHeaderBytes; i++) {
    check = ((check << 8) & 0xffff) ^ (checkTable[(check >>> 8) ^ (header[i] as number)] as number);
  }
  return check;
}

const nothing = new Uint8Array(0);

/**
 * Parses frames from chunks of any size: `push` a chunk, call {@link LinkFrameParser.next} until it returns false, then
 * check {@link LinkFrameParser.fault}. A payload must not be changed, and may be a view of its chunk: copy a small part
 * of it to keep it for long.
 */
export class LinkFrameParser {
  /** True once both sides are authenticated. */
  isOpen = false;
  /** The current frame, after `next()` has returned true. */
  kind = 0;
  payload: Uint8Array = nothing;

  #chunk: Uint8Array = nothing;
  #position = 0;
  readonly #header = new Uint8Array(linkHeaderBytes);
  #headerLength = 0;
  /** A payload that is spread over several chunks. */
  #partial: Uint8Array | undefined;
  #partialLength = 0;
  #fault: string | undefined;

  /** The reason why parsing stopped, if the stream is invalid. The start of the next frame is then unknown. */
  get fault(): string | undefined {
    return this.#fault;
  }

  /** The parser owns the chunk from now on. Call only after `next()` has returned false. */
  push(chunk: Uint8Array): void {
    invariant(this.#position === this.#chunk.length, `${this.#chunk.length - this.#position} bytes not read yet`);
    this.#chunk = chunk;
    this.#position = 0;
  }

  /** Advances to the next frame. Returns true if `kind` and `payload` now hold one. */
  next(): boolean {
    if (this.#fault !== undefined) return this.#nothingMore();
    if (this.#partial !== undefined) return this.#fill(this.#partial);
    if (!this.#readHeader()) return this.#nothingMore();
    const header = this.#header;
    const length =
      ((header[0] as number) | ((header[1] as number) << 8) | ((header[2] as number) << 16)) +
      (header[3] as number) * 0x100_0000;
    const kind = header[4] as number;
    const fault = headerFault(length, kind, this.isOpen);
    // Before the link is open, the other side is more likely to speak another protocol than to be damaged.
    const isDamaged = (this.isOpen || fault === undefined) && this.#isHeaderDamaged();
    this.#fault = isDamaged ? "a frame header with a wrong checksum" : fault;
    if (this.#fault !== undefined) return this.#nothingMore();
    this.kind = kind;
    this.#headerLength = 0;
    const end = this.#position + length;
    if (end > this.#chunk.length) {
      this.#partial = new Uint8Array(length);
      this.#partialLength = 0;
      return this.#fill(this.#partial);
    }
    this.payload = this.#take(this.#position, end);
    this.#position = end;
    return true;
  }

  #take(start: number, end: number): Uint8Array {
    const { buffer, byteOffset } = this.#chunk;
    // Not subarray: on a Buffer it returns a Buffer, which is several times slower.
    return new Uint8Array(buffer, byteOffset + start, end - start);
  }

  #readHeader(): boolean {
    while (this.#headerLength < linkHeaderBytes && this.#position < this.#chunk.length) {
      this.#header[this.#headerLength++] = this.#chunk[this.#position++] as number;
    }
    return this.#headerLength === linkHeaderBytes;
  }

  #isHeaderDamaged(): boolean {
    const header = this.#header;
    const check = (header[plainHeaderBytes] as number) | ((header[plainHeaderBytes + 1] as number) << 8);
    return check !== headerCheck(header, 0);
  }

  #fill(partial: Uint8Array): boolean {
    const count = Math.min(partial.length - this.#partialLength, this.#chunk.length - this.#position);
    partial.set(this.#chunk.subarray(this.#position, this.#position + count), this.#partialLength);
    this.#partialLength += count;
    this.#position += count;
    if (this.#partialLength < partial.length) return this.#nothingMore();
    this.payload = partial;
    this.#partial = undefined;
    return true;
  }

  #nothingMore(): false {
    this.#chunk = nothing;
    this.#position = 0;
    this.payload = nothing;
    return false;
  }
}

/** Payload of a control message: CRC-32, JSON. Undefined if it is larger than {@link controlBytesMax}. */
export function encodeControl(message: unknown): Uint8Array | undefined {
  const text = encodeUtf8(JSON.stringify(message) ?? "null");
  if (text.length > controlBytesMax) return undefined;
  const payload = new Uint8Array(checksumBytes + text.length);
  payload.set(text, checksumBytes);
  new DataView(payload.buffer).setUint32(0, crc32(text), true);
  return payload;
}

/** Returns a `fault` unless {@link encodeControl} could have produced the payload. */
export function decodeControl(
  payload: Uint8Array,
): { readonly message: unknown; readonly fault?: undefined } | { readonly fault: string } {
  const view = new DataView(payload.buffer, payload.byteOffset, payload.byteLength);
  const text = payload.subarray(checksumBytes);
  if (crc32(text) !== view.getUint32(0, true)) return { fault: "a control message with a wrong checksum" };
  try {
    return { message: JSON.parse(decodeUtf8(text)) as unknown };
  } catch {
    return { fault: "a control message that is not JSON" };
  }
}
