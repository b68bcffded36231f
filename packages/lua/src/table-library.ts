/** The library `table` (§5.5). */
import type { Arguments, LibraryFunction } from "./arguments.ts";
import type { LuaTable, Value } from "./table.ts";
import { type IsLess, TableSort } from "./table-sort.ts";
import { isTrue, typeName } from "./value.ts";

const concat: LibraryFunction = (args, read) => {
  const separator = read.string(args, 2, "");
  const table = read.table(args, 1);
  const first = read.int(args, 3, 1);
  const last = read.int(args, 4, table.length);
  const parts: string[] = [];
  for (let at = first; at <= last; at++) {
    read.runtime.spend(2);
    const value = read.runtime.field(table, at);
    const text = read.runtime.textFrom(value);
    if (text === undefined) {
      throw read.runtime.error(`invalid value (${typeName(value)}) at index ${at} in table for 'concat'`);
    }
    read.runtime.makeString(text.length + separator.length);
    parts.push(text);
  }
  return [parts.join(separator)];
};

const insert: LibraryFunction = (args, read) => {
  const table = read.table(args, 1);
  const end = table.length + 1;
  if (args.length !== 2 && args.length !== 3) throw read.runtime.error("wrong number of arguments to 'insert'");
  const index = args.length === 2 ? end : read.int(args, 2);
  read.runtime.spend(Math.max(0, end - index));
  for (let at = Math.max(end, index); at > index; at--)
    read.runtime.setField(table, at, read.runtime.field(table, at - 1));
  read.runtime.setField(table, index, args.at(-1));
  return [];
};

const remove: LibraryFunction = (args, read) => {
  const table = read.table(args, 1);
  const end = table.length;
  const index = read.int(args, 2, end);
  if (index < 1 || index > end) return [];
  const removed = table.get(index);
  read.runtime.spend(end - index);
  for (let at = index; at < end; at++) read.runtime.setField(table, at, table.get(at + 1));
  read.runtime.setField(table, end, undefined);
  return [removed];
};

/** The stack levels that the sort takes below a comparison function: one for each halving of the longest list. */
const sortDepth = 20;

const sort: LibraryFunction = (args, read) => {
  const table = read.table(args, 1);
  const order = args[1] === undefined ? undefined : read.function(args, 2);
  const { runtime } = read;
  const isLess: IsLess = (left, right) => {
    runtime.spend(2);
    return order === undefined ? runtime.isLess(left, right, 0) : isTrue(runtime.callBack(order, [left, right])[0]);
  };
  runtime.descend(sortDepth);
  new TableSort(runtime, table, isLess).sort(1, table.length);
  runtime.ascend(sortDepth);
  return [];
};

function each(read: Arguments, visit: Value, from: (key: Value) => ReturnType<LuaTable["next"]>): readonly Value[] {
  for (let found = from(undefined); found !== undefined && found !== null; found = from(found[0])) {
    read.runtime.spend(1);
    const result = read.runtime.callBack(visit, found)[0];
    if (result !== undefined) return [result];
  }
  return [];
}

export const tableFunctions: Readonly<Record<string, LibraryFunction>> = {
  concat,
  foreach: (args, read) => {
    const table = read.table(args, 1);
    return each(read, read.function(args, 2), (key) => read.runtime.next(table, key));
  },
  foreachi: (args, read) => {
    const table = read.table(args, 1);
    return each(read, read.function(args, 2), (key) => {
      const at = ((key as number | undefined) ?? 0) + 1;
      return at > table.length ? undefined : [at, table.get(at)];
    });
  },
  getn: (args, read) => [read.table(args, 1).length],
  insert,
  maxn: (args, read) => {
    const table = read.table(args, 1);
    read.runtime.spend(table.size);
    return [table.highestNumber()];
  },
  remove,
  sort,
};
