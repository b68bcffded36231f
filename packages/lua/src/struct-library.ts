/**
 * The library `struct` (https://redis.io/docs/latest/develop/programmability/lua-api/#struct-library). Sizes and the
 * default byte order are those of x86-64, on every machine.
 */
import type { Arguments, LibraryFunction } from "./arguments.ts";
import { unsignedOf } from "./format.ts";
import { resultsMax } from "./limits.ts";
import type { Value } from "./table.ts";
import { textOfC } from "./value.ts";

/** The size in bytes of each option that stands for data. After `i`, `I` and `c`, a number can give another. */
const sizes: ReadonlyMap<string, number> = new Map(
  Object.entries({ b: 1, B: 1, h: 2, H: 2, i: 4, I: 4, l: 8, L: 8, T: 8, f: 4, d: 8, x: 1, c: 1, s: 0 }),
);
const integerBytesMax = 32;
/** The steps charged for each byte of a format, and for each number besides its bytes. */
const optionSteps = 2;
const numberSteps = 8;

/** Holds one number, lowest byte first. */
const scratch = new DataView(new ArrayBuffer(8));

/** Reads the options of a format one by one. */
class Format {
  letter = "";
  /** The bytes of the present option; 0 if they depend on the data. */
  size = 0;
  #isBigEndian = false;
  #alignment = 1;
  #at = 0;
  readonly #text: string;
  readonly #read: Arguments;

  constructor(args: readonly Value[], read: Arguments) {
    this.#text = textOfC(read.string(args, 1));
    this.#read = read;
    read.runtime.spend(this.#text.length * optionSteps);
  }

  /** Moves to the next option. Returns false at the end. */
  next(): boolean {
    const letter = this.#text[this.#at++];
    if (letter === undefined) return false;
    const size = sizes.get(letter) ?? 0;
    this.letter = letter;
    this.size = "iIc".includes(letter) ? this.#number(size) : size;
    if (letter !== "c" && this.size > integerBytesMax) {
      throw this.#read.runtime.error(`integral size ${this.size} is larger than limit of ${integerBytesMax}`);
    }
    return true;
  }

  #number(otherwise: number): number {
    let value: number | undefined;
    for (; /\d/.test(this.#text.charAt(this.#at)); this.#at++) {
      value = 10 * (value ?? 0) + Number(this.#text[this.#at]);
      if (value > 0x7fff_ffff) throw this.#read.runtime.error("integral size overflow");
    }
    return value ?? otherwise;
  }

  /** Applies an option that stands for no data. */
  configure(): void {
    const { letter } = this;
    if (letter === "<" || letter === ">") this.#isBigEndian = letter === ">";
    else if (letter === "!") {
      const bytes = this.#number(8);
      if (bytes === 0 || (bytes & (bytes - 1)) !== 0) {
        throw this.#read.runtime.error(`alignment ${bytes} is not a power of 2`);
      }
      this.#alignment = bytes;
    } else if (letter !== " ") throw this.#read.error(1, `invalid format option '${letter}'`);
  }

  /** The bytes that align the present option, if `offset` bytes come before it. */
  padding(offset: number): number {
    if (this.size === 0 || this.letter === "c") return 0;
    const mask = Math.min(this.size, this.#alignment) - 1;
    return (mask + 1 - (offset & mask)) & mask;
  }

  /** The significance of a number's byte at `offset`: 0 for the lowest. */
  #rank(offset: number): number {
    return this.#isBigEndian ? this.size - 1 - offset : offset;
  }

  packNumber(args: readonly Value[], number: number): string {
    const { letter, size } = this;
    this.#read.runtime.spend(numberSteps + size);
    const value = this.#read.number(args, number);
    if (letter !== "f" && letter !== "d") scratch.setBigUint64(0, unsignedOf(this.#read, args, number), true);
    // The bits of NaN differ between machines. These are those of 0/0 on x86-64.
    else if (Number.isNaN(value)) scratch.setBigUint64(0, letter === "f" ? 0xffc0_0000n : 0xfff8n << 48n, true);
    else if (letter === "f") scratch.setFloat32(0, value, true);
    else scratch.setFloat64(0, value, true);
    let text = "";
    for (let at = 0; at < size; at++) {
      text += String.fromCharCode(this.#rank(at) < 8 ? scratch.getUint8(this.#rank(at)) : 0);
    }
    return text;
  }

  unpackNumber(data: string, offset: number): number {
    const { letter, size } = this;
    this.#read.runtime.spend(numberSteps + size);
    scratch.setFloat64(0, 0);
    for (let at = 0; at < size; at++) {
      if (this.#rank(at) < 8) scratch.setUint8(this.#rank(at), data.charCodeAt(offset + at));
    }
    if (letter === "f") return scratch.getFloat32(0, true);
    if (letter === "d") return scratch.getFloat64(0, true);
    const bits = scratch.getBigUint64(0, true);
    return Number("bhil".includes(letter) ? BigInt.asIntN(8 * Math.min(size, 8), bits) : bits);
  }
}

const pack: LibraryFunction = (given, read) => {
  const format = new Format(given, read);
  // Redis reports a missing argument as nil.
  const args = [...given, undefined];
  let [text, number] = ["", 2];
  while (format.next()) {
    const { letter, size } = format;
    let part = "\0".repeat(format.padding(text.length));
    if (!sizes.has(letter)) format.configure();
    else if (letter === "x") part += "\0";
    else if (letter === "s") part += `${read.string(args, number++)}\0`;
    else if (letter === "c") {
      const whole = read.string(args, number++);
      if (whole.length < size) throw read.error(number, "string too short");
      part += size === 0 ? whole : whole.slice(0, size);
    } else part += format.packNumber(args, number++);
    read.runtime.makeString(part.length);
    text += part;
  }
  return [text];
};

const unpack: LibraryFunction = (args, read) => {
  const { runtime } = read;
  const format = new Format(args, read);
  const data = read.string(args, 2);
  let at = read.integer(args, 3, 1) - 1;
  if (at === -1) throw read.error(3, "offset must be 1 or greater");
  const requireBytes = (count: number): void => {
    if (!(at >= 0 && count >= 0 && at + count <= data.length)) throw read.error(2, "data string too short");
  };
  const values: Value[] = [];
  while (format.next()) {
    const { letter } = format;
    let { size } = format;
    at += format.padding(at);
    requireBytes(size);
    if (args.length + values.length + 2 > resultsMax) throw runtime.error("stack overflow (too many results)");
    if (!sizes.has(letter)) format.configure();
    else if (letter === "s") {
      size = data.indexOf("\0", at) + 1 - at;
      if (size <= 0) throw runtime.error("unfinished string in data");
      values.push(data.slice(at, at + size - 1));
    } else if (letter === "c") {
      const length = size > 0 ? size : runtime.numberOf(values.pop());
      if (length === undefined) throw runtime.error("format 'c0' needs a previous size");
      size = Math.trunc(length);
      requireBytes(size);
      values.push(data.slice(at, at + size));
    } else if (letter !== "x") values.push(format.unpackNumber(data, at));
    at += size;
  }
  return [...values, at + 1];
};

const size: LibraryFunction = (args, read) => {
  const format = new Format(args, read);
  let bytes = 0;
  while (format.next()) {
    const { letter } = format;
    if (letter === "s") throw read.error(1, "option 's' has no fixed size");
    if (letter === "c" && format.size === 0) throw read.error(1, "option 'c0' has no fixed size");
    // Redis ignores unknown letters and digits here.
    if (!/[a-z\d]/i.test(letter)) format.configure();
    bytes += format.padding(bytes) + format.size;
  }
  return [bytes];
};

export const structFunctions: Readonly<Record<string, LibraryFunction>> = { pack, unpack, size };
