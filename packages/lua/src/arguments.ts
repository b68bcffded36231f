/** Reads the arguments of library functions. Messages are those of Lua. */
import type { Runtime } from "./runtime.ts";
import { LuaTable, type LuaFunction, type Value } from "./table.ts";
import { type LuaError, typeName } from "./value.ts";

type Values = readonly Value[];

/** Reads and checks the arguments of one library function. Arguments are numbered from 1, as in error messages. */
export class Arguments {
  readonly runtime: Runtime;
  readonly #function: string;

  constructor(runtime: Runtime, name: string) {
    this.runtime = runtime;
    this.#function = name;
  }

  error(number: number, text: string): LuaError {
    const { line } = this.runtime;
    // Lua takes a function's name from the call site, so a call from a library has no name.
    const name = line === 0 ? "?" : this.#function;
    if (line < 0 && number === 1) return this.runtime.error(`calling '${name}' on bad self (${text})`);
    // In a method call, the object does not count as an argument.
    return this.runtime.error(`bad argument #${line < 0 ? number - 1 : number} to '${name}' (${text})`);
  }

  #wrongType(args: Values, number: number, expected: string): LuaError {
    const got = number > args.length ? "no value" : typeName(args[number - 1]);
    return this.error(number, `${expected} expected, got ${got}`);
  }

  any(args: Values, number: number): Value {
    if (number > args.length) throw this.error(number, "value expected");
    return args[number - 1];
  }

  number(args: Values, number: number): number {
    const value = this.runtime.numberOf(args[number - 1]);
    if (value === undefined) throw this.#wrongType(args, number, "number");
    return value;
  }

  /** Reads a number argument, truncated to an integer. */
  integer(args: Values, number: number, otherwise?: number): number {
    if (otherwise !== undefined && args[number - 1] === undefined) return otherwise;
    const value = Math.trunc(this.number(args, number));
    // C converts numbers that are too large to the lowest 64-bit integer.
    return Math.abs(value) < 2 ** 63 ? value : -(2 ** 63);
  }

  /** Like {@link integer}, for functions that store the argument in a C `int`, so that only its low 32 bits count. */
  int(args: Values, number: number, otherwise?: number): number {
    const value = this.integer(args, number, otherwise);
    return value === (value | 0) ? value : Number(BigInt.asIntN(32, BigInt(value)));
  }

  string(args: Values, number: number, otherwise?: string): string {
    const value = args[number - 1];
    if (otherwise !== undefined && value === undefined) return otherwise;
    const text = this.runtime.textFrom(value);
    if (text === undefined) throw this.#wrongType(args, number, "string");
    return text;
  }

  table(args: Values, number: number): LuaTable {
    const value = args[number - 1];
    if (typeof value !== "object") throw this.#wrongType(args, number, "table");
    return value;
  }

  function(args: Values, number: number): LuaFunction {
    const value = args[number - 1];
    if (typeof value !== "function") throw this.#wrongType(args, number, "function");
    return value;
  }
}

/** A function of a library, which reads its arguments with `read`. */
export type LibraryFunction = (args: Values, read: Arguments) => Values;

/** The steps charged for a call, besides those for its arguments and results. */
const callSteps = 20;
/**
 * The stack levels that a library function takes. Library functions can call each other without a script function in
 * between.
 */
const callDepth = 8;

/** Returns the functions as a table that scripts cannot change. */
export function libraryOf(
  runtime: Runtime,
  functions: Readonly<Record<string, LibraryFunction>>,
  table: LuaTable = new LuaTable(),
): LuaTable {
  for (const [name, run] of Object.entries(functions)) {
    const read = new Arguments(runtime, name);
    table.set(name, (args: Values) => {
      runtime.spend(callSteps + args.length);
      for (const value of args) if (typeof value === "string") runtime.readString(value);
      runtime.descend(callDepth);
      const results = run(args, read);
      runtime.ascend(callDepth);
      runtime.spend(results.length);
      return results;
    });
  }
  return table;
}
