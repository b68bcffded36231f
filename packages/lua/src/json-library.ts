/**
 * The library `cjson`, with the default settings and the messages of Lua CJSON 2.1.0
 * (https://redis.io/docs/latest/develop/programmability/lua-api/#cjson-library). Strings are bytes, and need not be UTF-8.
 */
import type { LibraryFunction } from "./arguments.ts";
import { numberOfText } from "./number.ts";
import type { Runtime } from "./runtime.ts";
import { jsonNull, LuaTable, type Value } from "./table.ts";
import { type LuaError, textOfC, typeName } from "./value.ts";

/** The deepest nesting of arrays and objects, as in Redis. */
const nestingMax = 1_000;
/** The stack levels that each array or object takes. */
const nestingDepth = 2;
/** The steps charged for each token or entry, for each table, and for each escape in a string. */
const itemSteps = 3;
const tableSteps = 10;
const escapeSteps = 2;
const unicodeSteps = 10;
/** A longer array is refused if more than half of its items are nil. */
const sparseLengthMax = 10;

/** The bytes that have a short escape, and the letters of these escapes. */
const escapedBytes = '"\\/\b\f\n\r\t';
const escapeLetters = '"\\/bfnrt';

/** The escape of each byte that needs one. */
const escapes: readonly (string | undefined)[] = Array.from({ length: 256 }, (_, byte) => {
  const letter = escapeLetters[escapedBytes.indexOf(String.fromCharCode(byte))];
  if (letter !== undefined) return `\\${letter}`;
  return byte < 0x20 || byte === 0x7f ? `\\u${byte.toString(16).padStart(4, "0")}` : undefined;
});

class Encoder {
  text = "";
  readonly #runtime: Runtime;
  #nesting = 0;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  value(value: Value): void {
    this.#runtime.spend(itemSteps);
    if (typeof value !== "object") return this.#scalar(value);
    this.#descend();
    const length = this.#arrayLength(value);
    if (length > 0) this.#array(value, length);
    else this.#object(value);
    this.#nesting--;
    this.#runtime.ascend(nestingDepth);
  }

  #descend(): void {
    const runtime = this.#runtime;
    if (++this.#nesting > nestingMax) throw runtime.error(`Cannot serialise, excessive nesting (${this.#nesting})`);
    runtime.descend(nestingDepth);
  }

  #write(text: string): void {
    this.#runtime.makeString(text.length);
    this.text += text;
  }

  #refusal(value: Value, reason: string): LuaError {
    return this.#runtime.error(`Cannot serialise ${typeName(value)}: ${reason}`);
  }

  #scalar(value: Exclude<Value, LuaTable>): void {
    if (typeof value === "function") throw this.#refusal(value, "type not supported");
    if (typeof value === "string") this.#string(value);
    else if (typeof value === "number") this.#write(this.#numberText(value));
    else this.#write(typeof value === "boolean" ? String(value) : "null");
  }

  #numberText(value: number): string {
    if (!Number.isFinite(value)) throw this.#refusal(value, "must not be NaN or Inf");
    return this.#runtime.textFrom(value) as string;
  }

  #string(text: string): void {
    this.#runtime.walkString(text.length);
    this.#write('"');
    let start = 0;
    for (let at = 0; at < text.length; at++) {
      const escape = escapes[text.charCodeAt(at)];
      if (escape === undefined) continue;
      this.#runtime.spend(escapeSteps);
      this.#write(text.slice(start, at) + escape);
      start = at + 1;
    }
    this.#write(`${text.slice(start)}"`);
  }

  /** Returns the highest key if all keys are positive 32-bit integers, otherwise 0. */
  #arrayLength(table: LuaTable): number {
    const runtime = this.#runtime;
    let [length, count] = [0, 0];
    for (let entry = runtime.next(table, undefined); entry; entry = runtime.next(table, entry[0])) {
      const key = entry[0];
      runtime.spend(1);
      if (typeof key !== "number" || key < 1 || key !== (key | 0)) return 0;
      length = Math.max(length, key);
      count++;
    }
    if (length > sparseLengthMax && length > 2 * count) throw this.#refusal(table, "excessively sparse array");
    return length;
  }

  #array(table: LuaTable, length: number): void {
    for (let key = 1; key <= length; key++) {
      this.#write(key === 1 ? "[" : ",");
      this.value(this.#runtime.field(table, key));
    }
    this.#write("]");
  }

  #object(table: LuaTable): void {
    this.#write("{");
    let entry = this.#runtime.next(table, undefined);
    while (entry) {
      this.#key(entry[0]);
      this.value(entry[1]);
      entry = this.#runtime.next(table, entry[0]);
      if (entry) this.#write(",");
    }
    this.#write("}");
  }

  #key(key: Value): void {
    this.#runtime.spend(itemSteps);
    if (typeof key === "number") this.#string(this.#numberText(key));
    else if (typeof key === "string") this.#string(key);
    else throw this.#refusal(key, "table key must be a number or string");
    this.#write(":");
  }
}

/** The tokens of one character or none, with the names that messages use. */
const punctuation: ReadonlyMap<string, string> = new Map([
  ["{", "T_OBJ_BEGIN"],
  ["}", "T_OBJ_END"],
  ["[", "T_ARR_BEGIN"],
  ["]", "T_ARR_END"],
  [":", "T_COLON"],
  [",", "T_COMMA"],
  ["", "T_END"],
]);
const literals = [
  { text: "true", token: "T_BOOLEAN", value: true },
  { text: "false", token: "T_BOOLEAN", value: false },
  { text: "null", token: "T_NULL", value: jsonNull },
] as const;

const spacePattern = /[ \t\n\r]*/y;
const unescapedPattern = /[^"\\]*/y;
/** What C's strtod accepts, which is more than JSON allows. */
const numberPattern =
  /(?!\.)[-+]?(?:0x(?=\.?[\da-f])[\da-f]*\.?[\da-f]*(?:p[-+]?\d+)?|(?=\.?\d)\d*\.?\d*(?:e[-+]?\d+)?|inf(?:inity)?|nan)/iy;
/** A pair of surrogates, or a code unit that is no surrogate. */
const unicodePattern = /\\u[dD][89abAB][\da-fA-F]{2}\\u[dD][c-fC-F][\da-fA-F]{2}|\\u(?![dD][89a-fA-F])[\da-fA-F]{4}/y;

/** Returns the bytes of a code point in UTF-8 (RFC 3629, §3). */
function utf8Of(point: number): string {
  if (point < 0x80) return String.fromCharCode(point);
  const following = point < 0x800 ? 1 : point < 0x1_0000 ? 2 : 3;
  let bytes = String.fromCharCode(((0xff80 >> following) & 0xff) | (point >> (6 * following)));
  for (let at = following - 1; at >= 0; at--) bytes += String.fromCharCode(0x80 | ((point >> (6 * at)) & 0x3f));
  return bytes;
}

class Decoder {
  readonly #runtime: Runtime;
  readonly #text: string;
  #at = 0;
  #nesting = 0;
  /** The name of the present token, or what is wrong with it. */
  #token = "";
  /** The offset of the present token, or of its mistake. */
  #tokenAt = 0;
  /** The value of the present token, if it has one. */
  #scalar: Value;

  constructor(runtime: Runtime, text: string) {
    this.#runtime = runtime;
    this.#text = text;
  }

  document(): Value {
    this.#next();
    const value = this.#value();
    if (this.#next() !== "T_END") throw this.#expected("the end");
    return value;
  }

  #expected(what: string): LuaError {
    return this.#runtime.error(`Expected ${what} but found ${this.#token} at character ${this.#tokenAt + 1}`);
  }

  /** Reads the value that begins with the present token. */
  #value(): Value {
    if (this.#scalar !== undefined) return this.#scalar;
    if (this.#token !== "T_ARR_BEGIN" && this.#token !== "T_OBJ_BEGIN") throw this.#expected("value");
    this.#descend();
    const table = this.#token === "T_ARR_BEGIN" ? this.#array() : this.#object();
    this.#nesting--;
    this.#runtime.ascend(nestingDepth);
    return table;
  }

  #descend(): void {
    if (++this.#nesting > nestingMax) {
      throw this.#runtime.error(`Found too many nested data structures (${this.#nesting}) at character ${this.#at}`);
    }
    this.#runtime.spend(tableSteps);
    this.#runtime.descend(nestingDepth);
  }

  #array(): LuaTable {
    const table = new LuaTable();
    if (this.#next() === "T_ARR_END") return table;
    do table.set(table.length + 1, this.#value());
    while (this.#hasMore("T_ARR_END", "comma or array end"));
    return table;
  }

  #object(): LuaTable {
    const table = new LuaTable();
    if (this.#next() === "T_OBJ_END") return table;
    do this.#runtime.setField(table, this.#key(), this.#value());
    while (this.#hasMore("T_OBJ_END", "comma or object end"));
    return table;
  }

  #key(): string {
    const key = this.#scalar;
    if (typeof key !== "string") throw this.#expected("object key string");
    if (this.#next() !== "T_COLON") throw this.#expected("colon");
    this.#next();
    return key;
  }

  #hasMore(end: string, expected: string): boolean {
    if (this.#next() === end) return false;
    if (this.#token !== "T_COMMA") throw this.#expected(expected);
    this.#next();
    return true;
  }

  /** Passes and returns what the pattern matches here; empty if it does not match. */
  #take(pattern: RegExp): string {
    const start = this.#at;
    pattern.lastIndex = start;
    if (pattern.test(this.#text)) this.#at = pattern.lastIndex;
    return this.#text.slice(start, this.#at);
  }

  #next(): string {
    this.#runtime.spend(itemSteps);
    this.#take(spacePattern);
    this.#tokenAt = this.#at;
    this.#scalar = undefined;
    const first = this.#text.charAt(this.#at);
    const token = punctuation.get(first);
    if (token !== undefined) this.#at++;
    this.#token = token ?? (first === '"' ? this.#string() : this.#word(first));
    return this.#token;
  }

  #word(first: string): string {
    const literal = literals.find(({ text }) => this.#text.startsWith(text, this.#at));
    if (literal !== undefined) {
      this.#at += literal.text.length;
      this.#scalar = literal.value;
      return literal.token;
    }
    this.#runtime.spend(itemSteps);
    this.#scalar = numberOfText(this.#take(numberPattern));
    if (this.#scalar !== undefined) return "T_NUMBER";
    return /[-+\d]/.test(first) ? "invalid number" : "invalid token";
  }

  #string(): string {
    this.#at++;
    let text = this.#take(unescapedPattern);
    while (this.#text[this.#at] !== '"') {
      const isUnicode = this.#text[this.#at + 1] === "u";
      const bytes = isUnicode ? this.#unicode() : this.#shortEscape();
      if (bytes === "") {
        this.#tokenAt = this.#at;
        if (this.#at === this.#text.length) return "unexpected end of string";
        return isUnicode ? "invalid unicode escape code" : "invalid escape code";
      }
      text += bytes + this.#take(unescapedPattern);
    }
    this.#at++;
    this.#runtime.makeString(text.length);
    this.#scalar = text;
    return "T_STRING";
  }

  #shortEscape(): string {
    this.#runtime.spend(escapeSteps);
    const byte = escapedBytes.charAt(escapeLetters.indexOf(this.#text[this.#at + 1] ?? "\0"));
    this.#at += 2 * byte.length;
    return byte;
  }

  #unicode(): string {
    this.#runtime.spend(unicodeSteps);
    const units = this.#take(unicodePattern).split("\\u").slice(1);
    const point = String.fromCharCode(...units.map((digits) => Number.parseInt(digits, 16))).codePointAt(0);
    return point === undefined ? "" : utf8Of(point);
  }
}

export const jsonFunctions: Readonly<Record<string, LibraryFunction>> = {
  encode: (args, read) => {
    if (args.length !== 1) throw read.error(1, "expected 1 argument");
    const encoder = new Encoder(read.runtime);
    encoder.value(args[0]);
    return [encoder.text];
  },
  decode: (args, read) => {
    if (args.length !== 1) throw read.error(1, "expected 1 argument");
    const { runtime } = read;
    const text = read.string(args, 1);
    if (text.length >= 2 && text.slice(0, 2).includes("\0")) {
      throw runtime.error("JSON parser does not support UTF-16 or UTF-32");
    }
    runtime.walkString(text.length);
    return [new Decoder(runtime, textOfC(text)).document()];
  },
};
