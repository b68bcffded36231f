/**
 * The operations of running scripts on values: calls, fields, operators, metatables (Lua 5.1 reference manual, §2.5 and
 * §2.8).
 */
import type { Budget } from "@quipu/core";
import { power } from "./deterministic-math.ts";
import type { LuaLimits } from "./limits.ts";
import { isShortInteger, numberOfText, textOfNumber } from "./number.ts";
import { LuaTable, type Value } from "./table.ts";
import { isTrue, LuaError, LuaLimitError, typeName } from "./value.ts";

/** The name of a value in an error message, such as `local 'x'`. Empty if it has no name. */
export type Named = string;

/** The steps charged for a caught error. JavaScript takes long to create one. */
export const errorSteps = 500;
/** The steps charged for formatting a number that is not a short integer. */
export const fractionSteps = 60;
/** The steps charged for a power or a logarithm. */
export const powerSteps = 30;
/** The steps charged for a number as a table key outside the table's list. */
const numberKeySteps = 6;
/** Node.js hashes only the length of longer strings, so a table compares such a key with all others. */
const hashedLength = 16_383;
/** The length above which reading a string is charged steps. */
const shortLength = 64;

/** The maximum length of a chain of `__index` or `__newindex` (Lua's MAXTAGLOOP). */
const metatablesMax = 100;

const metamethods = { "+": "__add", "-": "__sub", "*": "__mul", "/": "__div", "%": "__mod", "^": "__pow" } as const;
export type Arithmetic = keyof typeof metamethods;

export class Runtime {
  readonly limits: LuaLimits;
  /** The name of the script in messages. */
  readonly chunk: string;
  /** The functions of strings, which `("x"):rep(3)` finds. */
  readonly strings: LuaTable = new LuaTable();
  readonly stringMetatable: LuaTable = new LuaTable();
  readonly #budget: Budget;
  /** The number of keys longer than {@link hashedLength} that the script has added to tables. */
  #longKeys = 0;
  bytesLeft = 0;
  #depth = 0;
  /** Number of calls of the script's functions that are running. */
  #level = 0;
  /**
   * The current line of each running call. It is negative while a method is called there, and 0 for a call from a
   * library.
   */
  readonly #lines: number[] = [];
  /** The numbers given to tables and functions that the script has converted to text, in place of addresses. */
  #numbered = new Map<Value, number>();

  constructor(chunk: string, budget: Budget, limits: LuaLimits) {
    this.#budget = budget;
    this.chunk = chunk;
    this.limits = limits;
    this.stringMetatable.set("__index", this.strings);
  }

  /** Begins a run. */
  reset(): void {
    this.#longKeys = 0;
    this.bytesLeft = this.limits.bytes;
    this.#depth = 0;
    this.#level = 0;
    this.#lines[0] = 0;
    if (this.#numbered.size > 0) this.#numbered = new Map();
  }

  spend(steps: number): void {
    this.#budget.spend(steps);
  }

  /**
   * Charges the steps for reading a string. Call it before a string is compared or searched, unless it is known to be
   * short.
   */
  readString(text: string): void {
    if (text.length > shortLength) this.spend(text.length >> 5);
  }

  /** The value of a key, without metatables. */
  field(table: LuaTable, key: Value): Value {
    this.#readKey(table, key);
    return table.get(key);
  }

  #readKey(table: LuaTable, key: Value): void {
    if (typeof key === "number") {
      if (!table.isInList(key)) this.spend(numberKeySteps);
    } else if (typeof key === "string" && key.length > shortLength) {
      this.spend((key.length >> 5) * (key.length > hashedLength ? 1 + this.#longKeys : 1));
    }
  }

  /** Call this before a string is read or made character by character. */
  walkString(length: number): void {
    // A shift would turn a length of 2 GiB into negative steps.
    this.spend(Math.floor(length / 4));
  }

  /** Call this before a string of this length is made. */
  makeString(length: number): void {
    this.bytesLeft -= length;
    if (this.bytesLeft < 0) {
      throw new LuaLimitError(`the script allocates more than ${this.limits.bytes} bytes of strings`);
    }
    this.spend(length >> 6);
  }

  /** Called when a function of the script begins, with its cost in steps and its stack depth. */
  enter(cost: number, depth: number): void {
    this.spend(cost);
    this.descend(depth);
    this.#lines[++this.#level] = 0;
  }

  /** Counts levels of the JavaScript stack. After an error, {@link Runtime.protect} restores the count. */
  descend(depth: number): void {
    if (this.#depth + depth > this.limits.depth) throw this.error("stack overflow");
    this.#depth += depth;
  }

  ascend(depth: number): void {
    this.#depth -= depth;
  }

  leave(depth: number): void {
    this.#depth -= depth;
    this.#level--;
  }

  /** Runs `body`. If it raises a Lua error, unwinds to the current function of the script and calls `fail`. */
  protect<Result>(body: () => Result, fail: (value: Value) => Result): Result {
    const [depth, level, line] = [this.#depth, this.#level, this.#lines[this.#level] as number];
    this.#lines[level] = 0;
    try {
      return body();
    } catch (error) {
      if (!(error instanceof LuaError)) throw error;
      this.#depth = depth;
      this.#level = level;
      this.spend(errorSteps);
      return fail(error.value);
    } finally {
      this.#lines[level] = line;
    }
  }

  /** The line that the running function of the script has reached; negative while it calls a method. */
  get line(): number {
    return this.#lines[this.#level] as number;
  }

  /** An error in the present line. */
  error(text: string, line: number = this.line): LuaError {
    if (line !== 0) this.#lines[this.#level] = line;
    return new LuaError(`${line === 0 ? "" : `${this.chunk}:${Math.abs(line)}: `}${text}`);
  }

  /** Returns the position of the running function (1), its caller (2), and so on, as in `user_script:3: `. */
  where(up: number): string {
    const line = this.#lines[this.#level + 1 - up] ?? 0;
    return up < 1 || line === 0 ? "" : `${this.chunk}:${Math.abs(line)}: `;
  }

  metatable(value: Value): LuaTable | undefined {
    if (typeof value === "object") return value.metatable;
    return typeof value === "string" ? this.stringMetatable : undefined;
  }

  metamethod(value: Value, name: string): Value {
    return this.metatable(value)?.get(name);
  }

  call(callee: Value, args: readonly Value[], line: number, named: Named = ""): readonly Value[] {
    this.#lines[this.#level] = line;
    if (typeof callee === "function") return callee(args);
    const method = this.metamethod(callee, "__call");
    if (typeof method !== "function") throw this.#typeError("call", callee, line, named);
    this.spend(args.length);
    return method([callee, ...args]);
  }

  /** Calls a function on behalf of a library function. */
  callBack(callee: Value, args: readonly Value[]): readonly Value[] {
    return this.call(callee, args, Math.abs(this.line));
  }

  /** The next key and value of a table: see {@link LuaTable.next}. */
  next(table: LuaTable, key: Value): ReturnType<LuaTable["next"]> {
    this.#readKey(table, key);
    const found = table.next(key);
    this.spend(table.passed >> 3);
    return found;
  }

  #typeError(action: string, value: Value, line: number, named: Named): LuaError {
    const type = typeName(value);
    return this.error(`attempt to ${action} ${named === "" ? `a ${type} value` : `${named} (a ${type} value)`}`, line);
  }

  index(object: Value, key: Value, line: number, named: Named): Value {
    let from = object;
    for (let turn = 0; turn < metatablesMax; turn++) {
      let next: Value;
      if (typeof from === "object") {
        const value = this.field(from, key);
        if (value !== undefined || from.metatable === undefined) return value;
        next = from.metatable.get("__index");
        if (next === undefined) return undefined;
      } else {
        next = this.metamethod(from, "__index");
        if (next === undefined) throw this.#typeError("index", from, line, named);
      }
      if (typeof next === "function") return this.call(next, [from, key], line)[0];
      this.spend(2);
      from = next;
    }
    throw this.error("loop in gettable", line);
  }

  setIndex(object: Value, key: Value, value: Value, line: number, named: Named): void {
    let into = object;
    for (let turn = 0; turn < metatablesMax; turn++) {
      let next: Value;
      if (typeof into === "object") {
        next = into.metatable === undefined ? undefined : into.metatable.get("__newindex");
        if (next === undefined || this.field(into, key) !== undefined) return this.setField(into, key, value, line);
      } else {
        next = this.metamethod(into, "__newindex");
        if (next === undefined) throw this.#typeError("index", into, line, named);
      }
      if (typeof next === "function") {
        this.call(next, [into, key, value], line);
        return;
      }
      this.spend(2);
      into = next;
    }
    throw this.error("loop in settable", line);
  }

  /** Sets a field, ignoring metatables. Library functions pass no line. */
  setField(table: LuaTable, key: Value, value: Value, line: number = 0): void {
    if (table.isReadOnly) throw this.error("Attempt to modify a readonly table", line);
    if (key === undefined) throw this.error("table index is nil", line);
    if (typeof key === "number" && Number.isNaN(key)) throw this.error("table index is NaN", line);
    this.#readKey(table, key);
    const { size } = table;
    table.set(key, value);
    if (table.size <= size) return;
    this.spend(4);
    if (typeof key === "string" && key.length > hashedLength) this.#longKeys++;
  }

  /** The slow path of arithmetic, for when an operand is not a number. */
  arithmetic(operator: Arithmetic, left: Value, right: Value, line: number, names: readonly [Named, Named]): Value {
    const [a, b] = [this.numberOf(left), this.numberOf(right)];
    if (a !== undefined && b !== undefined) return calculate(operator, a, b);
    const name = metamethods[operator];
    const method = this.metamethod(left, name) ?? this.metamethod(right, name);
    if (method !== undefined) return this.call(method, [left, right], line)[0];
    throw a === undefined
      ? this.#typeError("perform arithmetic on", left, line, names[0])
      : this.#typeError("perform arithmetic on", right, line, names[1]);
  }

  negate(value: Value, line: number, named: Named): Value {
    const number = this.numberOf(value);
    if (number !== undefined) return -number;
    const method = this.metamethod(value, "__unm");
    if (method === undefined) throw this.#typeError("perform arithmetic on", value, line, named);
    return this.call(method, [value, value], line)[0];
  }

  length(value: Value, line: number, named: Named): Value {
    if (typeof value === "object" || typeof value === "string") return value.length;
    throw this.#typeError("get length of", value, line, named);
  }

  numberOf(value: Value): number | undefined {
    if (typeof value === "number") return value;
    if (typeof value !== "string") return undefined;
    this.spend(4);
    this.walkString(value.length);
    return numberOfText(value);
  }

  areEqual(left: Value, right: Value, line: number): boolean {
    if (typeof left === "string") this.readString(left);
    if (left === right) return true;
    if (typeof left !== "object" || typeof right !== "object") return false;
    const method = this.#sharedMethod(left, right, "__eq");
    return method !== undefined && isTrue(this.call(method, [left, right], line)[0]);
  }

  /** Returns the metamethod that both operands share. Comparisons need the same one on both sides (§2.8). */
  #sharedMethod(left: Value, right: Value, name: string): Value {
    const method = this.metamethod(left, name);
    return method !== undefined && method === this.metamethod(right, name) ? method : undefined;
  }

  isLess(left: Value, right: Value, line: number): boolean {
    if (typeof left === "number" && typeof right === "number") return left < right;
    if (typeof left === "string" && typeof right === "string") {
      this.readString(left);
      return left < right;
    }
    return isTrue(this.call(this.#orderOf(left, right, "__lt", line), [left, right], line)[0]);
  }

  isAtMost(left: Value, right: Value, line: number): boolean {
    if (typeof left === "number" && typeof right === "number") return left <= right;
    if (typeof left === "string" && typeof right === "string") {
      this.readString(left);
      return left <= right;
    }
    const method = typeof left === typeof right ? this.#sharedMethod(left, right, "__le") : undefined;
    if (method !== undefined) return isTrue(this.call(method, [left, right], line)[0]);
    return !isTrue(this.call(this.#orderOf(right, left, "__lt", line, true), [right, left], line)[0]);
  }

  #orderOf(left: Value, right: Value, name: string, line: number, isSwapped: boolean = false): Value {
    const method = typeof left === typeof right ? this.#sharedMethod(left, right, name) : undefined;
    if (method !== undefined) return method;
    const [a, b] = isSwapped ? [typeName(right), typeName(left)] : [typeName(left), typeName(right)];
    throw this.error(a === b ? `attempt to compare two ${a} values` : `attempt to compare ${a} with ${b}`, line);
  }

  /** Concatenates values from right to left, because `..` is right-associative. */
  concat(values: readonly Value[], line: number, names: (index: number) => Named): Value {
    let result = values.at(-1);
    for (let at = values.length - 2; at >= 0; at--) {
      const left = values[at];
      const [a, b] = [this.textFrom(left), this.textFrom(result)];
      if (a !== undefined && b !== undefined) {
        this.makeString(a.length + b.length);
        result = a + b;
        continue;
      }
      const method = this.metamethod(left, "__concat") ?? this.metamethod(result, "__concat");
      if (method === undefined) {
        const index = a === undefined ? at : at + 1;
        const isOperand = a === undefined || index === values.length - 1;
        throw this.#typeError("concatenate", a === undefined ? left : result, line, isOperand ? names(index) : "");
      }
      result = this.call(method, [left, result], line)[0];
    }
    return result;
  }

  /** Like {@link stringOf}, for use in a running script. */
  textFrom(value: Value): string | undefined {
    if (typeof value === "number" && !isShortInteger(value)) this.spend(fractionSteps);
    return stringOf(value);
  }

  /** Converts a value to text, like the function `tostring`. */
  textOf(value: Value): Value {
    const method = this.metamethod(value, "__tostring");
    if (method !== undefined) return this.callBack(method, [value])[0];
    if (value === undefined) return "nil";
    if (typeof value === "symbol") return "userdata: (nil)";
    if (typeof value === "boolean") return String(value);
    return this.textFrom(value) ?? this.#numberedText(value);
  }

  /**
   * Returns the text of a table or function, with a serial number. Lua writes the memory address, which would differ
   * between replicas.
   */
  #numberedText(value: Value): string {
    const number = this.#numbered.get(value) ?? this.#numbered.size + 1;
    this.#numbered.set(value, number);
    return `${typeName(value)}: 0x${number.toString(16).padStart(12, "0")}`;
  }
}

/** Converts a string or a number to a string. Returns undefined for other values. */
export function stringOf(value: Value): string | undefined {
  if (typeof value === "string") return value;
  return typeof value === "number" ? textOfNumber(value) : undefined;
}

export function calculate(operator: Arithmetic, left: number, right: number): number {
  switch (operator) {
    case "+":
      return left + right;
    case "-":
      return left - right;
    case "*":
      return left * right;
    case "/":
      return left / right;
    case "%":
      return left - Math.floor(left / right) * right;
    case "^":
      return power(left, right);
    default:
      return operator satisfies never;
  }
}
