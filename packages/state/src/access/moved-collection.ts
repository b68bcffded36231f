/** Copies a hash, set or sorted set for RENAME. The names of its fields contain its key, so each field has to move. */
import { ByteReader, ByteWriter, codec, type Codec, type Int64 } from "@quipu/core";
import { listOf } from "@quipu/tables/common/codec-fields";
import { type Collection, collectionValue } from "@quipu/tables/common/counter-entry";
import { fieldName, fieldNameBytes, fieldStartOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { State } from "@quipu/tables/state";
import { notACounter } from "./apply-run.ts";
import { refusalOfEntry } from "./bounds.ts";
import { refusalOfValue } from "./hold-refusal.ts";
import { entrySteps, fieldsOf, sizeOfKey } from "./key-image.ts";
import { putCollection, putField } from "./put-content.ts";

/** A flag says whether the value is a byte string. */
export const valueCodec: Codec<Int64 | Uint8Array> = {
  bytesMin: 2,
  write(writer, value) {
    codec.flag.write(writer, typeof value === "object");
    if (typeof value === "object") writer.bytesWithLength(value);
    else writer.int64(value);
  },
  read: (reader) => (codec.flag.read(reader) ? reader.bytes() : reader.int64()),
};

export const movedCodec = codec.struct({
  type: codec.oneOf(["hash", "set", "zset"]),
  packed: codec.copiedBytes,
  fields: listOf(codec.struct({ name: codec.bytes, value: valueCodec, ordinal: codec.varint })),
});

export type MovedCollection = codec.ValueOf<typeof movedCodec>;

export function encodeMoved(moved: MovedCollection): Uint8Array {
  const writer = new ByteWriter(256);
  movedCodec.write(writer, moved);
  return writer.copy();
}

/** Decodes the collection in an outcome of `dump`. */
export function decodeMoved(bytes: Uint8Array): MovedCollection {
  return movedCodec.read(new ByteReader(bytes));
}

/** The largest collection that is renamed, by {@link sizeOfKey}: as large as a string, and within the steps of a request. */
const movedBytesMax = 1024 * 1024;

export const tooLargeToMove: OutcomeValue = failure("VALUE_TOO_LARGE", { type: "collection", problem: "rename" });

/** Copies the collection with this name and id. Returns undefined if it is too large. Throws OutOfSteps. */
export function copyCollection(state: State, name: KeyName, id: number): MovedCollection | undefined {
  const { counters, budget } = state;
  const bytes = sizeOfKey(state, name, movedBytesMax);
  if (bytes > movedBytesMax) return undefined;
  budget.spend(bytes >> 4);
  const start = fieldStartOf(name.key.length);
  const fields = fieldsOf(state, id)
    .map((each) => ({
      name: counters.key(each).slice(start),
      value: counters.value(each),
      ordinal: counters.fields.ordinalOf(each),
    }))
    .sort((left, right) => left.ordinal - right.ordinal || compareBytes(left.name, right.name));
  return { ...(counters.collections.get(id) as Collection), fields };
}

/** Returns the size of the names and values under a key of this length. */
export function movedBytesOf({ packed, fields }: MovedCollection, keyBytes: number): number {
  let bytes = packed.length;
  for (const { name, value } of fields)
    bytes += fieldNameBytes + keyBytes + name.length + (typeof value === "object" ? value.length : 0);
  return bytes;
}

/** Returns the error if the collection breaks a rule or a limit under its new key. Spends the steps to store it. */
export function refusalOfMoved(state: State, target: KeyName, moved: MovedCollection): OutcomeValue | undefined {
  const { counters, budget, limits } = state;
  const { database, key } = target;
  const bytes = key.length + movedBytesOf(moved, key.length);
  budget.spend(moved.fields.length * entrySteps + (bytes >> 3));
  if (counters.rules.inherited(database, key).rate !== null) return notACounter;
  if (moved.type !== "hash" && refusalOfEntry(counters, target, collectionValue) !== null)
    return failure("WRONG_TYPE", { type: "collection", problem: "bounded" });
  for (const { name, value } of moved.fields) {
    if (fieldStartOf(key.length) + name.length > limits.keyBytesMax) return failure("KEY_TOO_LARGE");
    const field = fieldName(database, key, name);
    const refusal = refusalOfEntry(counters, field, value);
    if (refusal !== null) return refusalOfValue(state, field, value, refusal);
  }
  return state.hasRoomForKeys(1 + moved.fields.length) && state.hasRoomFor(bytes) ? undefined : failure("OVERLOADED");
}

/** Stores the collection under a key that does not exist, and returns its id. */
export function putMoved(state: State, target: KeyName, { type, packed, fields }: MovedCollection): number {
  const id = putCollection(state, target, { type, packed }, -1);
  for (const { name, value, ordinal } of fields) {
    const field = fieldName(target.database, target.key, name);
    state.counters.fields.setOrdinal(
      putField(state, field, typeof value === "object" ? value.slice() : value),
      ordinal,
    );
  }
  return id;
}
