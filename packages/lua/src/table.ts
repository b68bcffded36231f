/**
 * Tables of Lua: a list for the keys 1, 2, 3, …, and an index for all others. `pairs` goes through the list, and then
 * through the other keys in the order in which they were added, so that every replica sees the same order.
 */

/**
 * A value of Lua 5.1. A string is a JavaScript string in which each character is one byte (0 to 255); nil is undefined.
 * Numbers are doubles.
 */
export type Value = undefined | boolean | number | string | LuaTable | LuaFunction | symbol;

/** `cjson.null`, the only symbol and the only value of the type `userdata`. */
export const jsonNull: symbol = Symbol("cjson.null");

/** Takes all arguments and returns all results. */
export type LuaFunction = (args: readonly Value[]) => readonly Value[];

/** The keys outside the list, with their values, in insertion order. */
interface Others {
  readonly indexes: Map<Value, number>;
  readonly keys: Value[];
  /** The values. A removed key has nil and keeps its place, so that a loop over the table can remove keys. */
  readonly values: Value[];
  removed: number;
  /** All keys before this index were removed. */
  first: number;
}

/**
 * Returns the key to use in the index. Node.js hashes strings with a secret, but numbers without one: a client could
 * choose thousands of numbers with the same hash, and each access would scan all of them. So numbers become strings,
 * with a first character that no Lua string has.
 */
function indexKey(key: Value): Value {
  return typeof key === "number" ? `\u0100${key}` : key;
}

export class LuaTable {
  /** The values of the keys 1 to length. The last one is never nil. */
  readonly list: Value[];
  #others: Others | undefined;
  metatable: LuaTable | undefined;
  /** True if scripts cannot change the table, as for the libraries and the table of global variables. */
  isReadOnly = false;
  /** The number of removed keys that the last {@link next} has skipped. */
  passed = 0;

  /**
   * The size that the array part would have in Lua 5.1, which determines the length of a list with nil in it. It is
   * exact only for tables that have no other keys.
   */
  #arraySize: number;
  #hasHoles = false;

  constructor(list: Value[] = []) {
    this.list = list;
    this.#arraySize = list.length;
    this.#hasHoles = list.includes(undefined);
    this.#trim();
  }

  get length(): number {
    const { list } = this;
    if (!this.#hasHoles || list.length === this.#arraySize) return list.length;
    // Like luaH_getn, find any index that has a value and is followed by nil.
    let [some, none] = [0, this.#arraySize];
    while (none - some > 1) {
      const middle = (some + none) >> 1;
      if (list[middle - 1] === undefined) none = middle;
      else some = middle;
    }
    return some;
  }

  /** The number of indexes, including those of removed keys. */
  get size(): number {
    return this.list.length + (this.#others?.keys.length ?? 0);
  }

  /** True for the keys of the list, and the next one. */
  isInList(key: number): boolean {
    return key >= 1 && key <= this.list.length + 1 && Number.isInteger(key);
  }

  get(key: Value): Value {
    if (typeof key === "number" && key <= this.list.length && this.isInList(key)) return this.list[key - 1];
    if (this.#others === undefined) return undefined;
    const index = this.#others.indexes.get(indexKey(key));
    return index === undefined ? undefined : this.#others.values[index];
  }

  /** Sets or removes a key, which must be neither nil nor NaN. */
  set(key: Value, value: Value): void {
    if (typeof key === "number" && this.isInList(key)) {
      this.#setInList(key, value);
    } else {
      this.#setOther(key, value);
    }
  }

  #setInList(key: number, value: Value): void {
    const { list } = this;
    if (key <= list.length) {
      list[key - 1] = value;
      if (value !== undefined) return;
      if (key === list.length) this.#trim();
      else this.#hasHoles = true;
      return;
    }
    if (this.#others === undefined) {
      if (value !== undefined) this.#push(value);
      return;
    }
    this.#setOther(key, undefined);
    if (value === undefined) return;
    this.#push(value);
    // The following keys may have been set before this one, so move them into the list.
    for (let next = this.get(list.length + 1); next !== undefined; next = this.get(list.length + 1)) {
      this.#setOther(list.length + 1, undefined);
      this.#push(next);
    }
  }

  /** Appends to the list. As in Lua, a full array part grows to the next power of two. */
  #push(value: Value): void {
    const { list } = this;
    list.push(value);
    if (list.length > this.#arraySize) this.#arraySize = 1 << (32 - Math.clz32(list.length - 1));
  }

  #trim(): void {
    const { list } = this;
    while (list.length > 0 && list[list.length - 1] === undefined) list.pop();
  }

  #setOther(key: Value, value: Value): void {
    const index = this.#others?.indexes.get(indexKey(key));
    if (this.#others === undefined || index === undefined) {
      if (value !== undefined) this.#addOther(key, value);
      return;
    }
    const { values } = this.#others;
    if ((values[index] === undefined) !== (value === undefined)) this.#others.removed += value === undefined ? 1 : -1;
    values[index] = value;
    if (index < this.#others.first) this.#others.first = index;
  }

  #addOther(key: Value, value: Value): void {
    const others: Others = (this.#others ??= { indexes: new Map(), keys: [], values: [], removed: 0, first: 0 });
    if (others.removed > 8 && others.removed * 2 > others.keys.length) this.#forgetRemoved(others);
    others.indexes.set(indexKey(key), others.keys.length);
    others.keys.push(key);
    others.values.push(value);
  }

  /** Frees the indexes of removed keys. Called only when a key is added, which a loop over the table must not do. */
  #forgetRemoved(others: Others): void {
    const keys = others.keys.splice(0);
    const values = others.values.splice(0);
    others.indexes.clear();
    others.removed = 0;
    others.first = 0;
    for (const [at, key] of keys.entries()) {
      if (values[at] === undefined) continue;
      others.indexes.set(indexKey(key), others.keys.length);
      others.keys.push(key);
      others.values.push(values[at]);
    }
  }

  /**
   * Returns the key and value after `key`, or the first ones for nil. Returns null if the table has no such key, and
   * undefined after the last key.
   */
  next(key: Value): readonly [key: Value, value: Value] | undefined | null {
    let at = 0;
    this.passed = 0;
    if (typeof key === "number" && key >= 1 && key <= this.list.length && Number.isInteger(key)) at = key;
    else if (key !== undefined) return this.#nextOther(key);
    for (; at < this.list.length; at++) {
      if (this.list[at] !== undefined) return [at + 1, this.list[at]];
      this.passed++;
    }
    return this.#otherFrom(0);
  }

  #nextOther(key: Value): readonly [Value, Value] | undefined | null {
    const index = this.#others?.indexes.get(indexKey(key));
    if (index !== undefined) return this.#otherFrom(index + 1);
    // The last keys of the list were removed during the loop.
    return typeof key === "number" && key >= 1 && Number.isInteger(key) ? this.#otherFrom(0) : null;
  }

  #otherFrom(first: number): readonly [Value, Value] | undefined {
    if (this.#others === undefined) return undefined;
    const { keys, values } = this.#others;
    const start = Math.max(first, this.#others.first);
    let index = start;
    while (index < keys.length && values[index] === undefined) index++;
    this.passed += index - start;
    if (first === 0) this.#others.first = index;
    return index < keys.length ? [keys[index], values[index]] : undefined;
  }

  /** The highest positive number among the keys, or 0. */
  highestNumber(): number {
    let highest = this.list.length;
    for (const [at, key] of (this.#others?.keys ?? []).entries()) {
      if (typeof key === "number" && key > highest && this.#others?.values[at] !== undefined) highest = key;
    }
    return highest;
  }
}
