/**
 * Incremental parser for Redis requests: multibulk and inline commands from chunks of any size.
 *
 * This is the hot path of the server: a command takes about 100 ns and no allocation; arguments are offsets into {@link
 * RespRequestParser.bytes}. Rules and error texts are those of Redis 7 (networking.c, processMultibulkBuffer and
 * processInlineBuffer): lengths are canonical decimals, the CR LF after an argument is skipped without a check, empty
 * lines and counts <= 0 are ignored, errors are final.
 */
import { int64Parse } from "@quipu/core";
import { ByteWindow } from "./byte-window.ts";
import { hasQuotes, splitInline } from "./inline-arguments.ts";
import {
  lineBytesMax,
  type RequestLimits,
  requestLimits,
  unauthenticatedArgumentsMax,
  unauthenticatedBulkBytesMax,
} from "./resp-limits.ts";

/** `command`: read its arguments. `more`: feed the next chunk. `error`: reply with errorText and close. */
export type RequestEvent = "command" | "more" | "error";

const lineFeed = 10;
const carriageReturn = 13;
const dollar = 36;
const asterisk = 42;
/** Begins every TLS connection: a record of type handshake (RFC 8446 §5.1). */
const tlsHandshake = 0x16;

/** Results of #readLength, besides lengths >= 0. */
const lengthIncomplete = -1;
const lengthNegative = -2;
const lengthMalformed = -3;

/** Initial capacity for arguments, and the largest capacity kept between commands. */
const firstArguments = 16;
const retainedArgumentsMax = 4096;

export class RespRequestParser {
  /** If false, Redis' strict limits for unauthenticated clients apply. May change between two calls of next(). */
  authenticated = true;
  /** Set once next() has returned `error`: `ERR Protocol error: …`. */
  errorText: string | undefined = undefined;
  /** Number of arguments of the current command; argument 0 is its name. At least 1. */
  argumentCount = 0;

  readonly #limits: RequestLimits;
  readonly #window = new ByteWindow();
  #starts = new Int32Array(firstArguments);
  #ends = new Int32Array(firstArguments);
  /** First unparsed byte. */
  #position = 0;
  /** First byte of the current command; commandStart <= position <= window.end. */
  #commandStart = 0;
  /** Bytes before this were searched for the end of the current line, so that no byte is searched twice. */
  #searched = 0;
  /** Missing arguments of the current multibulk command; 0 between commands. */
  #argumentsLeft = 0;
  /** Size of the argument whose header was read; -1 before its header. */
  #bulkBytes = -1;

  constructor(limits: RequestLimits = requestLimits) {
    this.#limits = limits;
  }

  /** The memory that the offsets refer to. Read it again after each next(); it stays the same until the next feed(). */
  get bytes(): Uint8Array {
    return this.#window.bytes;
  }

  argumentStart(index: number): number {
    return this.#starts[index] as number;
  }

  argumentEnd(index: number): number {
    return this.#ends[index] as number;
  }

  /** A view that is valid until the next feed(); copy it to keep it longer. */
  argument(index: number): Uint8Array {
    return this.#window.bytes.subarray(this.#starts[index], this.#ends[index]);
  }

  /** Approximate size of the allocated memory. */
  get heldBytes(): number {
    return this.#window.heldBytes + 8 * this.#starts.length;
  }

  /** Number of buffered bytes of an unfinished or unread command. */
  get bufferedBytes(): number {
    return this.#window.end - this.#commandStart;
  }

  /**
   * Takes the next bytes. `chunk` is used in place: its owner may reuse it once next() has returned `more`. The
   * arguments of the last command become invalid.
   */
  feed(chunk: Uint8Array): void {
    if (this.errorText !== undefined) return;
    // The bytes of the previous command are no longer needed.
    if (this.#argumentsLeft === 0) {
      this.#commandStart = this.#position;
      this.argumentCount = 0;
      if (this.#starts.length > retainedArgumentsMax) this.#dropArguments();
    }
    this.#keep();
    this.#window.append(chunk);
  }

  /** Advances to the end of the next command. */
  next(): RequestEvent {
    if (this.errorText !== undefined) return "error";
    if (this.#argumentsLeft === 0) {
      const begun = this.#begin();
      if (begun !== undefined) return begun;
    }
    return this.#readArguments();
  }

  /** Reads up to the first argument of a multibulk command (undefined), or a whole inline command. */
  #begin(): RequestEvent | undefined {
    const window = this.#window;
    this.argumentCount = 0;
    for (;;) {
      const start = this.#position;
      this.#commandStart = start;
      if (start >= window.end) return this.#more();
      if (window.bytes[start] !== asterisk) {
        // Redis would wait for the end of a line here, which leaves the client waiting for its handshake.
        if (window.bytes[start] === tlsHandshake) return this.#fail("the client uses TLS, and this port does not");
        const inline = this.#readInline(start);
        if (inline !== undefined) return inline;
        continue;
      }
      const count = this.#readLength(start + 1, "too big mbulk count string");
      if (count > 0) {
        if (count > this.#limits.argumentsMax) return this.#fail("invalid multibulk length");
        if (count > unauthenticatedArgumentsMax && !this.authenticated) {
          return this.#fail("unauthenticated multibulk length");
        }
        this.#argumentsLeft = count;
        return undefined;
      }
      if (count === lengthIncomplete) return this.#more();
      if (count === lengthMalformed) return this.#fail("invalid multibulk length");
      // Redis ignores `*0` and `*-1`.
    }
  }

  #readArguments(): RequestEvent {
    const window = this.#window;
    const end = window.end;
    while (this.#argumentsLeft > 0) {
      let length = this.#bulkBytes;
      if (length < 0) {
        length = this.#readBulkHeader();
        if (length < 0) return this.errorText === undefined ? this.#more() : "error";
      }
      const start = this.#position;
      const stop = start + length;
      if (stop + 2 > end) {
        this.#bulkBytes = length;
        return this.#more();
      }
      const index = this.argumentCount;
      if (index === this.#starts.length) this.#growArguments();
      this.#starts[index] = start;
      this.#ends[index] = stop;
      this.argumentCount = index + 1;
      this.#position = stop + 2;
      this.#bulkBytes = -1;
      this.#argumentsLeft--;
    }
    return "command";
  }

  /** Returns the size of the next argument, or -1 if more data is needed or parsing failed. */
  #readBulkHeader(): number {
    const at = this.#position;
    const window = this.#window;
    if (at >= window.end) return -1;
    const first = window.bytes[at] as number;
    const tooBig = "too big bulk count string";
    const length = first === dollar ? this.#readLength(at + 1, tooBig) : this.#readUnusualLength(at, tooBig);
    if (length === lengthIncomplete) return -1;
    if (first !== dollar) this.#fail(`expected '$', got '${String.fromCharCode(first)}'`);
    else if (length < 0 || length > this.#limits.bulkBytesMax) this.#fail("invalid bulk length");
    else if (length > unauthenticatedBulkBytesMax && !this.authenticated) this.#fail("unauthenticated bulk length");
    else if (this.#position - this.#commandStart + length > this.#limits.commandBytesMax) this.#fail("too big request");
    else return length;
    return -1;
  }

  /**
   * Reads a decimal and its CR LF at `at`, and advances #position past them; #position stays if they are incomplete.
   */
  #readLength(at: number, tooBig: string): number {
    const bytes = this.#window.bytes;
    const lastByte = this.#window.end - 1;
    if (at < lastByte) {
      let value = (bytes[at] as number) - 48;
      if (value >= 1 && value <= 9) {
        const stop = at + 9 < lastByte ? at + 9 : lastByte;
        let next = at + 1;
        for (; next < stop; next++) {
          const digit = (bytes[next] as number) - 48;
          if (digit < 0 || digit > 9) break;
          value = value * 10 + digit;
        }
        if (next < lastByte && bytes[next] === carriageReturn) {
          this.#position = next + 2;
          return value;
        }
      }
    }
    return this.#readUnusualLength(at, tooBig);
  }

  /** Handles lengths that are zero, negative, long, malformed or incomplete. */
  #readUnusualLength(at: number, tooBig: string): number {
    const { bytes, end } = this.#window;
    const stop = this.#find(carriageReturn, at);
    if (stop < 0) {
      if (end - (at - 1) > lineBytesMax) this.#fail(tooBig);
      return lengthIncomplete;
    }
    if (stop + 1 >= end) return lengthIncomplete;
    this.#position = stop + 2;
    this.#searched = 0;
    const value = int64Parse(bytes, at, stop);
    if (value === undefined) return lengthMalformed;
    if (value < 0) return lengthNegative;
    return typeof value === "number" ? value : lengthMalformed;
  }

  /** Reads an inline command; undefined if the line has no words. */
  #readInline(start: number): RequestEvent | undefined {
    const lineEnd = this.#find(lineFeed, start);
    if (lineEnd < 0) {
      if (this.#window.end - start > lineBytesMax) return this.#fail("too big inline request");
      return this.#more();
    }
    this.#searched = 0;
    this.#position = lineEnd + 1;
    let stop = lineEnd;
    if (stop > start && this.#window.bytes[stop - 1] === carriageReturn) stop--;
    if (stop - start > this.#limits.commandBytesMax) return this.#fail("too big request");
    // Unescaping writes in place, and a chunk belongs to its owner, so first move the line to the parser's own memory.
    const moved = !this.#window.owned && hasQuotes(this.#window.bytes, start, stop) ? this.#keep() : 0;
    const balanced = splitInline(this.#window.bytes, start - moved, stop - moved, (from, to) => {
      const index = this.argumentCount;
      if (index === this.#starts.length) this.#growArguments();
      this.#starts[index] = from;
      this.#ends[index] = to;
      this.argumentCount = index + 1;
    });
    if (!balanced) return this.#fail("unbalanced quotes in request");
    return this.argumentCount > 0 ? "command" : undefined;
  }

  /** Position of the first `byte` at or after `from`, or -1. Remembers how far it has searched. */
  #find(byte: number, from: number): number {
    const { bytes, end } = this.#window;
    const found = bytes.indexOf(byte, Math.max(from, this.#searched));
    if (found >= 0 && found < end) return found;
    this.#searched = end;
    return -1;
  }

  #more(): RequestEvent {
    if (this.errorText !== undefined) return "error";
    this.#keep();
    return "more";
  }

  #fail(reason: string): RequestEvent {
    this.errorText ??= `ERR Protocol error: ${reason}`;
    this.argumentCount = 0;
    return "error";
  }

  /** Copies the current command before its chunk becomes invalid. Returns by how much offsets decreased. */
  #keep(): number {
    const shift = this.#window.keep(this.#commandStart);
    if (shift === 0) return 0;
    this.#position -= shift;
    this.#commandStart = 0;
    this.#searched = Math.max(0, this.#searched - shift);
    for (let index = 0; index < this.argumentCount; index++) {
      this.#starts[index] = (this.#starts[index] as number) - shift;
      this.#ends[index] = (this.#ends[index] as number) - shift;
    }
    return shift;
  }

  /** Discards all buffered data; no more will come. */
  drop(): void {
    this.#window.drop();
    this.#position = 0;
    this.#commandStart = 0;
    this.#searched = 0;
    this.#argumentsLeft = 0;
    this.#bulkBytes = -1;
    this.argumentCount = 0;
    this.#dropArguments();
  }

  /** Release the capacity: one command with a million arguments must not keep eight megabytes per connection. */
  #dropArguments(): void {
    this.#starts = new Int32Array(firstArguments);
    this.#ends = new Int32Array(firstArguments);
  }

  /** Doubles with the number of arguments that arrived, never with the number in a header. */
  #growArguments(): void {
    const starts = new Int32Array(this.#starts.length * 2);
    const ends = new Int32Array(this.#ends.length * 2);
    starts.set(this.#starts);
    ends.set(this.#ends);
    this.#starts = starts;
    this.#ends = ends;
  }
}
