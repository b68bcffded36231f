/**
 * Encodes the reply of a script in RESP2, so that a status, an error and nested tables pass through logs and stored
 * replies as one byte string (https://redis.io/docs/latest/develop/programmability/lua-api/, "Data type conversion").
 */
import { formatGeneral, fractionSteps, LuaTable, type Runtime, textOfC, type Value } from "@quipu/lua";

/** The deepest nesting of tables in a reply. Deeper ones are refused, as in Redis. */
const depthMax = 100;

/** Steps of a table, besides those of its items. */
const tableSteps = 10;

export const nullReply = "$-1\r\n";

export function errorReply(text: string): string {
  return `-${oneLine(text)}\r\n`;
}

/** Makes one line of the text of an error or status. Redis treats such a text as a C string. */
function oneLine(text: string): string {
  return textOfC(text).replace(/[\r\n]/g, " ");
}

export class ReplyTooLong extends Error {}

/** Writes the reply of a value. */
export class ScriptReply {
  readonly #parts: string[] = [];
  #bytesLeft: number;

  readonly #runtime: Runtime;

  constructor(runtime: Runtime, bytesMax: number) {
    this.#runtime = runtime;
    this.#bytesLeft = bytesMax;
  }

  /** Throws ReplyTooLong or OutOfSteps. */
  static of(runtime: Runtime, value: Value, bytesMax: number): string {
    const writer = new ScriptReply(runtime, bytesMax);
    writer.#value(value, 0);
    return writer.#parts.join("");
  }

  #push(text: string): void {
    this.#bytesLeft -= text.length;
    if (this.#bytesLeft < 0) throw new ReplyTooLong();
    this.#runtime.spend(3 + (text.length >> 4));
    this.#parts.push(text);
  }

  /** Returns the table's field `name` as one line, if it is a string. */
  #line(table: LuaTable, name: string): string | undefined {
    const text = table.get(name);
    if (typeof text !== "string") return undefined;
    this.#runtime.spend(2 * text.length);
    return oneLine(text);
  }

  #entries(table: LuaTable, withValues: boolean): LuaTable {
    const runtime = this.#runtime;
    const items: Value[] = [];
    for (let entry = runtime.next(table, undefined); entry; entry = runtime.next(table, entry[0])) {
      runtime.spend(2);
      items.push(entry[0]);
      if (withValues) items.push(entry[1]);
    }
    return new LuaTable(items);
  }

  #value(value: Value, depth: number): void {
    switch (typeof value) {
      case "string":
        return this.#push(`$${value.length}\r\n${value}\r\n`);
      case "number":
        return this.#push(`:${integerText(value)}\r\n`);
      case "boolean":
        return this.#push(value ? ":1\r\n" : nullReply);
      case "object":
        return this.#table(value, depth);
      default:
        return this.#push(nullReply);
    }
  }

  /**
   * Types that only RESP3 has, as Redis shows them to clients with RESP2: strings, and lists of the keys of a table.
   */
  #specialOf(table: LuaTable): Value {
    const number = this.#line(table, "big_number");
    if (number !== undefined) return number;
    const verbatim = table.get("verbatim_string");
    if (typeof verbatim === "object" && typeof verbatim.get("format") === "string") {
      const text = verbatim.get("string");
      if (typeof text === "string") return text;
    }
    const map = table.get("map");
    if (typeof map === "object") return this.#entries(map, true);
    const set = table.get("set");
    return typeof set === "object" ? this.#entries(set, false) : undefined;
  }

  #table(table: LuaTable, depth: number): void {
    if (depth === depthMax) return this.#push(errorReply("ERR reached lua stack limit"));
    this.#runtime.spend(tableSteps);
    const error = this.#line(table, "err");
    if (error !== undefined) return this.#push(`-${error}\r\n`);
    const status = this.#line(table, "ok");
    if (status !== undefined) return this.#push(`+${status}\r\n`);
    const double = table.get("double");
    if (typeof double === "number") {
      this.#runtime.spend(fractionSteps);
      return this.#value(formatGeneral(double, 17, false), depth);
    }
    const special = this.#specialOf(table);
    if (special !== undefined) return this.#value(special, depth);
    let length = 0;
    while (table.get(length + 1) !== undefined) length++;
    this.#push(`*${length}\r\n`);
    for (let at = 1; at <= length; at++) this.#value(table.get(at), depth + 1);
  }
}

/** Formats a number without its fraction. As in C, a number that does not fit becomes the lowest integer. */
function integerText(value: number): string {
  if (Number.isSafeInteger(value)) return value === 0 ? "0" : String(value);
  return Math.abs(value) < 2 ** 63 ? BigInt(Math.trunc(value)).toString() : "-9223372036854775808";
}
