/** Encodes the work of a branch: watches, conditions, and operations with their places. */
import { type ByteReader, type ByteWriter, DecodeError, invariant } from "@quipu/core";
import {
  itemsMax,
  readDatabase,
  readFlag,
  readPosition,
  writeDatabase,
  writeFlag,
  writeItemCount,
  writePosition,
} from "../common/codec-fields.ts";
import { type Operation, readOperation, writeOperation } from "../operations/operations.ts";
import type { BranchWork, Condition, Watch } from "./step-commands.ts";

/** The shortest operation: an opcode and a database. */
const operationBytesMin = 2;
/** The shortest watch: a database, a length, an LSN and an index. */
const watchBytesMin = 4;
/** The shortest condition: a kind, a database, a length and a flag. */
const conditionBytesMin = 4;

/** The watches, conditions and operations that are applied together, at one position. */
type Together = Omit<BranchWork, "places">;

export function writeWork(writer: ByteWriter, work: BranchWork): void {
  invariant(work.places.length === work.operations.length, `${work.places.length} places of operations`);
  writeTogether(writer, work);
  for (const place of work.places) writer.varint(place);
}

export function readWork(reader: ByteReader): BranchWork {
  const { watches, conditions, atomicity, operations } = readTogether(reader);
  const places = operations.map(() => reader.varint());
  return { watches, conditions, atomicity, operations, places };
}

export function writeTogether(writer: ByteWriter, { watches, conditions, atomicity, operations }: Together): void {
  writeItemCount(writer, watches.length);
  for (const watch of watches) {
    writeDatabase(writer, watch.database);
    writer.bytesWithLength(watch.key);
    writePosition(writer, watch.version);
  }
  writeFlag(writer, atomicity === "all");
  writeItemCount(writer, conditions.length);
  for (const condition of conditions) {
    writer.u8(conditionTypes.indexOf(condition.type));
    writeDatabase(writer, condition.database);
    writer.bytesWithLength(condition.key);
    if (condition.type === "exists") writeFlag(writer, condition.expected);
    else writer.int64(condition.value);
  }
  writeOperations(writer, operations);
}

export function readTogether(reader: ByteReader): Together {
  const watches = readList(reader, watchBytesMin, readWatch);
  const atomicity = readFlag(reader) ? "all" : "each";
  const conditions = readList(reader, conditionBytesMin, readCondition);
  return { watches, conditions, atomicity, operations: readOperations(reader) };
}

function readList<Item>(reader: ByteReader, itemBytesMin: number, read: (reader: ByteReader) => Item): Item[] {
  const count = reader.itemCount(itemsMax, itemBytesMin);
  const items: Item[] = [];
  for (let index = 0; index < count; index++) items.push(read(reader));
  return items;
}

export function writeOperations(writer: ByteWriter, operations: readonly Operation[]): void {
  writeItemCount(writer, operations.length);
  for (const operation of operations) writeOperation(writer, operation);
}

export function readOperations(reader: ByteReader): Operation[] {
  return readList(reader, operationBytesMin, (from) => readOperation(from));
}

/** The types of conditions, by their tag in the encoding. */
const conditionTypes: readonly Condition["type"][] = ["exists", "equals", "atLeast", "atMost", "locked"];

function readWatch(reader: ByteReader): Watch {
  const database = readDatabase(reader);
  const key = reader.bytes();
  return { database, key, version: readPosition(reader) };
}

function readCondition(reader: ByteReader): Condition {
  const type = conditionTypes[reader.u8()];
  if (type === undefined) throw new DecodeError("unknown condition");
  const database = readDatabase(reader);
  const key = reader.bytes();
  return type === "exists"
    ? { type, database, key, expected: readFlag(reader) }
    : { type, database, key, value: reader.int64() };
}
