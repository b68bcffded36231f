/** The operations on whole hashes. A single field uses those of counters and strings, under its own name. */
import { codec, type Codec, SeededRandom } from "@quipu/core";
import { orderedFieldsMax } from "@quipu/tables/collections/hash-fields";
import { bytesOrNull, keyFields } from "@quipu/tables/common/codec-fields";
import { fieldStartOf, hashNameOf } from "@quipu/tables/common/field-name";
import {
  array,
  bytes,
  failure,
  integer,
  isZero,
  itemBytes,
  outcomeBytes,
  type OutcomeValue,
  valueOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { pageOf } from "@quipu/tables/counters/key-page";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import type { State } from "@quipu/tables/state";
import { positionEnd } from "@quipu/tables/storage/slot-lists";
import { listSteps, checkSteps, slotPageKeys } from "../access/key-search.ts";
import { findForRead } from "../access/overdue.ts";
import { globMatches } from "../common/glob.ts";
import { orderOf, type PackedStrings } from "../common/sort-bytes.ts";
import { pageBytesMax } from "./databases.ts";
import { define, oneKey, type OperationOf } from "./kind.ts";
import { type SetMany, setMany } from "./strings.ts";

/** HLEN: integer, the number of fields; 0 if there is no such hash. */
const countFields = define("countFields", keyFields).reads({
  opcode: 100,
  on: "hash",
  keys: oneKey,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    return id < 0 ? zero : integer(state.counters.fields.count(id));
  },
  hits: (outcome) => (isZero(outcome) ? 0 : 1),
});

/**
 * Returns the size of the items in the outcome, and the steps for long names. `start` is the offset at which each field
 * begins in its name.
 */
function measure(
  counters: KeyStore,
  ids: Int32Array,
  start: number,
  what: Fields["what"],
): { readonly size: number; readonly steps: number } {
  let [size, steps] = [0, 0];
  for (let at = 0; at < ids.length; at++) {
    const id = ids[at] as number;
    const length = counters.keyLength(id) - start;
    // Also for HVALS, which sorts by the names.
    steps += length >> 6;
    if (what !== "values") size += itemBytes + length;
    if (what !== "names") size += itemBytes + counters.textBytes(id);
  }
  return { size, steps };
}

/** HGETALL, HKEYS, HVALS: array of fields, values, or both in turn, in the order of {@link SortedFields}. */
const fields = define("fields", { ...keyFields, what: codec.oneOf(["all", "names", "values"]) }).reads({
  opcode: 101,
  stepsMax: Infinity,
  on: "hash",
  keys: oneKey,
  evaluate(state, { database, key, what }, bytesMax) {
    const { counters } = state;
    const hash = findForRead(state, database, key);
    if (hash < 0) return array([]);
    const count = counters.fields.count(hash);
    if (count > state.limits.hashFieldsReadMax) {
      return failure("VALUE_TOO_LARGE", { type: "largeHash", key: key.slice(), max: state.limits.hashFieldsReadMax });
    }
    // This check needs no access to the fields.
    if (count * itemBytes > bytesMax) return failure("VALUE_TOO_LARGE");
    state.budget.spend(count * (checkSteps + listSteps));
    // Sort the ids into memory order, because the entries are read several times.
    const ids = new Int32Array(counters.fields.lists.idsOf(counters.fields.listOf(hash))).sort();
    const { size, steps } = measure(counters, ids, fieldStartOf(key.length), what);
    state.budget.spend(steps);
    if (size > bytesMax) return failure("VALUE_TOO_LARGE");
    const sorted = new SortedFields(counters, ids, key.length, count);
    const items: OutcomeValue[] = [];
    for (let index = 0; index < sorted.length; index++) {
      if (what !== "values") items.push(bytes(sorted.name(index)));
      if (what !== "names") items.push(valueOutcome(counters.value(sorted.id(index))));
    }
    return array(items);
  },
  hits: (outcome) => (outcome.type === "array" && outcome.items.length > 0 ? 1 : 0),
});

type Fields = OperationOf<typeof fields>;

/** HSCAN: array [next cursor (integer, 0 = done), array of fields, or of fields and values in turn]. */
const scanFields = define("scanFields", {
  ...keyFields,
  /** The position of the next field: see {@link SlotLists}. */
  cursor: codec.varint,
  count: codec.varint,
  pattern: bytesOrNull,
  withValues: codec.flag,
}).reads({
  opcode: 102,
  stepsMax: Infinity,
  on: "hash",
  keys: oneKey,
  evaluate(state, { database, key, cursor, count, pattern, withValues }, bytesMax) {
    const { counters, budget } = state;
    const id = findForRead(state, database, key);
    if (id < 0 || cursor >= positionEnd) return array([zero, array([])]);
    const { fields } = counters;
    // A small hash comes as a whole, as in Redis.
    const room = { keys: Math.max(slotPageKeys, count), bytes: Math.min(bytesMax, pageBytesMax), isEmpty: true };
    budget.spend(Math.min(room.keys, fields.count(id)) * (checkSteps + listSteps));
    const { ids, end } = pageOf(state, fields.lists, fields.listOf(id), cursor, room);
    const sorted = new SortedFields(counters, Int32Array.from(ids), key.length, fields.count(id));
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (let index = 0; index < sorted.length; index++) {
      const field = sorted.name(index);
      budget.spend(field.length >> 5);
      if (pattern !== null && !globMatches(pattern, field, budget)) continue;
      const each = sorted.id(index);
      bytesLeft -= itemBytes + field.length + (withValues ? itemBytes + counters.textBytes(each) : 0);
      if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
      items.push(bytes(field));
      if (withValues) items.push(valueOutcome(counters.value(each)));
    }
    return array([integer(end >= positionEnd ? 0 : end), array(items)]);
  },
});

export type ScanFields = OperationOf<typeof scanFields>;

/** Returns at least `count` fields, or all. In a large hash they follow a random position, in the order of HSCAN. */
function someFields(state: State, hash: number, count: number, random: SeededRandom): readonly number[] {
  const { fields } = state.counters;
  const list = fields.listOf(hash);
  const room = { keys: Math.max(slotPageKeys, count), bytes: Infinity, isEmpty: true };
  state.budget.spend(Math.min(2 * room.keys, fields.count(hash)) * (checkSteps + listSteps));
  if (fields.count(hash) <= 2 * room.keys) return fields.lists.idsOf(list);
  const { ids } = pageOf(state, fields.lists, list, random.below(positionEnd), room);
  if (ids.length >= room.keys) return ids;
  return [...ids, ...pageOf(state, fields.lists, list, 0, { ...room, keys: room.keys - ids.length }).ids];
}

/** HRANDFIELD: array of fields, or of fields and values in turn. */
const randomFields = define("randomFields", {
  ...keyFields,
  /** The most distinct fields. If it is negative, exactly that many, of which some may be the same. */
  count: codec.safeInteger,
  withValues: codec.flag,
}).reads({
  opcode: 84,
  stepsMax: Infinity,
  on: "hash",
  keys: oneKey,
  evaluate(state, { database, key, count, withValues }, bytesMax) {
    const { counters, budget } = state;
    const hash = findForRead(state, database, key);
    if (hash < 0) return array([]);
    // The seed is not a part of the operation, because a retry must have the same bytes.
    const moment =
      state.context.pinnedMs ??
      ((state.lsn + state.context.unloggedRead) % 2 ** 30) * 2 ** 20 + state.index + budget.left;
    const random = new SeededRandom(moment + bytesMax);
    const ids = Int32Array.from(someFields(state, hash, Math.abs(count), random));
    const length = count < 0 ? -count : Math.min(count, ids.length);
    budget.spend(length * listSteps + measure(counters, ids, fieldStartOf(key.length), "names").steps);
    const sorted = new SortedFields(counters, ids, key.length, counters.fields.count(hash));
    const items: OutcomeValue[] = [];
    for (let [next, left] = [0, length]; left > 0; next++) {
      // Selection sampling (Knuth, TAOCP 3.4.2, algorithm S).
      if (count > 0 && random.below(ids.length - next) >= left) continue;
      const index = count > 0 ? next : random.below(ids.length);
      items.push(bytes(sorted.name(index)));
      if (withValues) items.push(valueOutcome(counters.value(sorted.id(index))));
      left--;
    }
    return outcomeBytes(array(items)) > bytesMax ? failure("VALUE_TOO_LARGE") : array(items);
  },
});

export interface SetFields extends Pick<SetMany, "database" | "pairs"> {
  readonly type: "setFields";
}

const setFieldsCodec: Codec<SetFields> = codec.mapped(
  codec.variant("type", "setMany", setMany.encoding),
  asSetMany,
  ({ database, pairs }) => ({
    type: "setFields",
    database,
    pairs,
  }),
);

/**
 * HSET: integer, how many fields are new | error. All or nothing, as MSET. Its keys are those of fields
 * (common/field-name.ts), all of one hash.
 */
const setFields = define("setFields", setFieldsCodec).writes({
  opcode: 62,
  keys: ({ pairs }, take) => pairs.forEach(({ key }) => take(key)),
  apply(state, operation) {
    const before = countOf(state, operation);
    const outcome = setMany.apply(state, asSetMany(operation));
    return outcome.type === "error" ? outcome : integer(countOf(state, operation) - before);
  },
});

function asSetMany({ database, pairs }: SetFields): SetMany {
  return { type: "setMany", database, pairs, ifNoneExists: false };
}

function countOf({ counters }: State, { database, pairs: [first] }: SetFields): number {
  if (first === undefined) return 0;
  const name = hashNameOf({ database, key: first.key });
  const id = counters.find(name.database, name.key);
  return id < 0 ? 0 : counters.fields.count(id);
}

export const hashKinds = [countFields, fields, scanFields, randomFields, setFields];

/**
 * The fields of a small hash in the order of insertion, and of a large one in alphabetical order.
 * Their names share one buffer, because creating an object for each would
 * cost more than sorting.
 */
class SortedFields {
  readonly #ids: Int32Array;
  readonly #names: PackedStrings;
  /** The buffer of the names, cached because reading `.buffer` each time is slow. */
  readonly #buffer: ArrayBuffer;
  readonly #order: Uint32Array;

  /** `ids` are the fields, in any order, of a hash with `size` fields whose key has `hashKeyLength` bytes. */
  constructor(counters: KeyStore, ids: Int32Array, hashKeyLength: number, size: number) {
    const from = fieldStartOf(hashKeyLength);
    const starts = new Uint32Array(ids.length + 1);
    for (let index = 0; index < ids.length; index++) {
      starts[index + 1] = (starts[index] as number) + counters.keyLength(ids[index] as number) - from;
    }
    const bytes = new Uint8Array(starts[ids.length] as number);
    for (let index = 0; index < ids.length; index++) {
      counters.fields.copyName(ids[index] as number, bytes, starts[index] as number, from);
    }
    this.#ids = ids;
    this.#names = { bytes, starts };
    this.#buffer = bytes.buffer;
    this.#order = orderOf(this.#names);
    if (size > orderedFieldsMax) return;
    const ordinalAt = (index: number): number => counters.fields.ordinalOf(ids[index] as number);
    this.#order.sort((left, right) => ordinalAt(left) - ordinalAt(right));
  }

  get length(): number {
    return this.#ids.length;
  }

  /** Returns the entry id of field number `index`. */
  id(index: number): number {
    return this.#ids[this.#order[index] as number] as number;
  }

  /** Returns the name of field number `index`, as a view of a buffer that does not change. */
  name(index: number): Uint8Array {
    const { starts } = this.#names;
    const itemIndex = this.#order[index] as number;
    const start = starts[itemIndex] as number;
    return new Uint8Array(this.#buffer, start, (starts[itemIndex + 1] as number) - start);
  }
}
