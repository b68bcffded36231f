/** The basic functions (Lua 5.1 reference manual, §5.1), without those that load code or change environments. */
import { Arguments, type LibraryFunction } from "./arguments.ts";
import { resultsMax } from "./limits.ts";
import type { Runtime } from "./runtime.ts";
import { isTrue, LuaError, noValues, typeName } from "./value.ts";
import type { Value } from "./table.ts";

type Values = readonly Value[];

const next: LibraryFunction = (args, read) => {
  const found = read.runtime.next(read.table(args, 1), args[1]);
  if (found === null) throw new LuaError("invalid key to 'next'");
  return found ?? [undefined];
};

const tonumber: LibraryFunction = (args, read) => {
  const base = read.int(args, 2, 10);
  const value = read.any(args, 1);
  if (base === 10) return [read.runtime.numberOf(value)];
  const text = read.string(args, 1).trim().toLowerCase();
  if (base < 2 || base > 36) throw read.error(2, "base out of range");
  read.runtime.spend(text.length);
  return [wholeNumber(text, base)];
};

const unsignedMax = 2n ** 64n - 1n;

/**
 * Parses an integer like C's strtoul: negative numbers wrap around, and numbers that are too large become the maximum.
 */
function wholeNumber(text: string, base: number): number | undefined {
  const [, sign = "", digits = ""] =
    /^([-+]?)([\da-z]+)$/.exec(base === 16 ? text.replace(/^([-+]?)0x/, "$1") : text) ?? [];
  let value = 0n;
  for (const digit of digits) {
    const next = Number.parseInt(digit, 36);
    if (next >= base) return undefined;
    if (value <= unsignedMax) value = value * BigInt(base) + BigInt(next);
  }
  if (digits === "") return undefined;
  if (value > unsignedMax) return Number(unsignedMax);
  return Number(sign === "-" ? BigInt.asUintN(64, -value) : value);
}

const error: LibraryFunction = (args, read) => {
  const [message] = args;
  const up = read.int(args, 2, 1);
  const text = up > 0 ? read.runtime.textFrom(message) : undefined;
  throw new LuaError(text === undefined ? message : read.runtime.where(up) + text);
};

const select: LibraryFunction = (args, read) => {
  if (args[0] === "#") return [args.length - 1];
  const from = read.int(args, 1);
  const first = from < 0 ? args.length + from : from;
  if (from === 0 || first < 1) throw read.error(1, "index out of range");
  return args.slice(first);
};

const setmetatable: LibraryFunction = (args, read) => {
  const table = read.table(args, 1);
  const metatable = args[1];
  if (args.length < 2 || (metatable !== undefined && typeof metatable !== "object")) {
    throw read.error(2, "nil or table expected");
  }
  if (table.metatable?.get("__metatable") !== undefined)
    throw read.runtime.error("cannot change a protected metatable");
  if (table.isReadOnly) throw new LuaError("Attempt to modify a readonly table");
  table.metatable = metatable;
  return [table];
};

const unpack: LibraryFunction = (args, read) => {
  const table = read.table(args, 1);
  const first = read.int(args, 2, 1);
  const last = read.int(args, 3, table.length);
  if (last - first >= resultsMax) throw read.runtime.error("too many results to unpack");
  const values: Value[] = [];
  // Count from 0, because `at++` changes nothing from 2^53 on.
  for (let index = 0; index <= last - first; index++) values.push(read.runtime.field(table, first + index));
  return values;
};

function protectedCall(read: Arguments, run: () => Values, fail: (value: Value) => Values): Values {
  return read.runtime.protect<Values>(
    () => [true, ...run()],
    (value) => [false, ...fail(value)],
  );
}

export const baseFunctions: Readonly<Record<string, LibraryFunction>> = {
  assert: (args, read) => {
    if (isTrue(read.any(args, 1))) return args;
    throw read.runtime.error(read.string(args, 2, "assertion failed!"));
  },
  // A stub: there is nothing to collect, and the memory in use would differ between replicas.
  collectgarbage: () => [0],
  error,
  getmetatable: (args, read) => {
    const metatable = read.runtime.metatable(read.any(args, 1));
    return [metatable?.get("__metatable") ?? metatable];
  },
  next,
  pcall: (args, read) => {
    const called = read.any(args, 1);
    return protectedCall(
      read,
      () => read.runtime.callBack(called, args.slice(1)),
      (value) => {
        if (typeof value !== "object") return [value];
        // As in Redis, pcall returns only the text of a command's error. For other tables, it returns the table
        // followed by its `err` field.
        const text = value.get("err");
        return typeof text === "string" || typeof text === "number" ? [text] : [value, text];
      },
    );
  },
  rawequal: (args, read) => [read.any(args, 1) === read.any(args, 2)],
  rawget: (args, read) => [read.runtime.field(read.table(args, 1), read.any(args, 2))],
  rawset: (args, read) => {
    const table = read.table(args, 1);
    read.runtime.setField(table, read.any(args, 2), read.any(args, 3));
    return [table];
  },
  select,
  setmetatable,
  tonumber,
  tostring: (args, read) => [read.runtime.textOf(read.any(args, 1))],
  type: (args, read) => [typeName(read.any(args, 1))],
  unpack,
  xpcall: (args, read) => {
    const [called, handler] = [args[0], read.any(args, 2)];
    return protectedCall(
      read,
      () => read.runtime.callBack(called, noValues),
      (value) => read.runtime.callBack(handler, [value]),
    );
  },
};

/** Returns `ipairs`. Its iterator runs for each item, so it is charged fewer steps than other library functions. */
export function ipairsOf(runtime: Runtime): LibraryFunction {
  const ofItem = new Arguments(runtime, "?");
  const nextItem = (args: Values): Values => {
    const at = ofItem.int(args, 2) + 1;
    const value = runtime.field(ofItem.table(args, 1), at);
    return value === undefined ? noValues : [at, value];
  };
  return (args, read) => [nextItem, read.table(args, 1), 0];
}

/** Returns `pairs`. Its iterator is `next`, which scripts may compare with the global one. */
export function pairsOf(nextFunction: Value): LibraryFunction {
  return (args, read) => [nextFunction, read.table(args, 1), undefined];
}
