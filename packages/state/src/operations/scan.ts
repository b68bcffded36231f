/**
 * SCAN: array [next cursor (integer, 0 = done), array of keys]. Walks slots, in each by position: see scan-cursor.ts.
 */
import { DecodeError } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { pageOf, type Room, Search, slotPageKeys } from "../access/key-search.ts";
import { databaseCodec } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, failure, integer } from "../common/outcomes.ts";
import { positionOfCursor, scanCursor, slotOfCursor } from "../storage/scan-cursor.ts";
import { positionEnd } from "../storage/slot-lists.ts";
import type { State } from "../tables/state.ts";
import type { ReadKind } from "./kind.ts";

export interface Scan {
  readonly type: "scan";
  readonly database: Database;
  readonly cursor: number;
  readonly count: number;
  readonly pattern: Uint8Array | null;
  /** If set, lists only hashes, or only counters and strings. */
  readonly of?: "hash" | "string";
}

/** The values of `of`, by their tag in the encoding. 0 means all types. */
const types: readonly Scan["of"][] = [undefined, "hash", "string"];

/**
 * Total size of keys after which a SCAN stops, whatever its COUNT, so that long keys do not make its reply too long.
 */
export const pageBytesMax: number = 1024 * 1024;

/** Steps to look into a slot, which may be empty. */
const slotSteps = 2;
/**
 * Steps to find a key of a page. Unlike KEYS, SCAN follows one list at a time, and waits for the memory of each key.
 */
const pageKeySteps = 12;

export const scan: ReadKind<Scan> = {
  opcode: 70,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  keys: null,
  encoding: {
    bytesMin: 4,
    write(writer, { database, cursor, count, pattern, of }) {
      databaseCodec.write(writer, database);
      writer.varint(cursor);
      writer.varint(count);
      // The first bit says whether there is a pattern.
      writer.u8((types.indexOf(of) << 1) | (pattern === null ? 0 : 1));
      if (pattern !== null) writer.bytesWithLength(pattern);
    },
    read(reader) {
      const database = databaseCodec.read(reader);
      const [cursor, count, flags] = [reader.varint(), reader.varint(), reader.u8()];
      if (flags >> 1 >= types.length) throw new DecodeError(`unknown flags ${flags} of a scan`);
      const of = types[flags >> 1];
      const pattern = (flags & 1) === 0 ? null : reader.bytes();
      return { type: "scan", database, cursor, count, pattern, ...(of === undefined ? {} : { of }) };
    },
  },
  evaluate: scanFrom,
};

function scanFrom(state: State, operation: Scan, bytesMax: number): OutcomeValue {
  const { database, cursor, pattern } = operation;
  const lists = state.counters.slotLists(database);
  if (lists === undefined) return array([integer(0), array([])]);
  const count = Math.max(1, operation.count);
  const pageBytes = Math.min(bytesMax, pageBytesMax);
  const search = new Search(state, pattern, bytesMax, operation.of);
  let slot = slotOfCursor(cursor);
  let position = positionOfCursor(cursor);
  while (slot < slotCount && search.keys < count) {
    const room: Room = {
      keys: Math.max(slotPageKeys, count - search.keys),
      bytes: pageBytes - search.bytes,
      isEmpty: search.keys === 0,
    };
    state.budget.spend(slotSteps);
    const page = pageOf(state, lists, slot, position, room);
    state.budget.spend(page.ids.length * pageKeySteps);
    if (!search.take(page.ids)) return failure("VALUE_TOO_LARGE");
    position = page.end;
    if (position < positionEnd) break;
    slot++;
    position = 0;
  }
  const next = scanCursor(slot, position);
  return array([integer(slot === slotCount ? 0 : next), array(search.found())]);
}
