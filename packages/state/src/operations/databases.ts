/** The operations on whole databases: counting, listing and flushing keys, and ending sessions. */
import type { KeyType } from "@quipu/tables/common/counter-entry";
import { periodDatabaseOf, planDatabaseOf, ruleDatabaseOf } from "@quipu/tables/common/field-name";
import { codec, type Codec, DecodeError, tableWalkSteps } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import {
  allDatabases,
  databaseCodec,
  databaseOrAll,
  systemDatabase,
  userNameCodec,
} from "@quipu/tables/common/codec-fields";
import type { Database } from "@quipu/tables/common/keys";
import { array, bytes, failure, integer, nil, ok, type OutcomeValue } from "@quipu/tables/common/outcome";
import { pageOf, type Room } from "@quipu/tables/counters/key-page";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import type { State } from "@quipu/tables/state";
import {
  listsTogether,
  positionEnd,
  positionOfCursor,
  scanCursor,
  type SlotLists,
  slotOfCursor,
} from "@quipu/tables/storage/slot-lists";
import { listSteps, Search, slotPageKeys } from "../access/key-search.ts";
import { isOverdue } from "../access/overdue.ts";
import { isAnyKeyInDoubt } from "../access/time-in-doubt.ts";
import { rangeCodec, type WindowRange } from "../access/window-history.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import { define, type OperationOf } from "./kind.ts";
import { scanWindows } from "./windows.ts";

/** DBSIZE: integer. */
const databaseSize = define("databaseSize", { database: databaseCodec }).reads({
  opcode: 69,
  keys: null,
  evaluate: (state, { database }) => integer(state.keysIn(database)),
});

/** KEYS: array of keys that match a glob. */
const keys = define("keys", { database: databaseCodec, pattern: codec.bytes }).reads({
  opcode: 71,
  stepsMax: Infinity,
  dependsOnTime: isAnyKeyInDoubt,
  keys: null,
  evaluate(state, { database, pattern }, bytesMax) {
    state.budget.spend(slotCount >> 3);
    const search = new Search(state, pattern, bytesMax);
    const lists = state.counters.slotLists(database);
    for (let slot = 0; lists !== undefined && slot < slotCount; slot++) {
      if (slot % listsTogether === 0) lists.prefetch(slot);
      if (state.keysInSlot(database, slot) > 0 && !search.take(lists.idsOf(slot))) return failure("VALUE_TOO_LARGE");
    }
    return array(search.found());
  },
});

export interface Scan {
  readonly type: "scan";
  readonly database: Database;
  readonly cursor: number;
  readonly count: number;
  readonly pattern: Uint8Array | null;
  /**
   * If set, lists only the keys of this type, or the keys that have rules, whether they exist or not.
   * `period` lists the names of the customers that have a period.
   * `plan` lists those of the customers that have a plan of their own.
   * `balance` lists every key as a `listedBalance`; only nodes ask for that.
   * `usage` needs `range`, and lists an `allowanceUsage` for each key of an allowance; only nodes ask for that.
   */
  readonly of?: KeyType | "rule" | "period" | "plan" | "balance" | "usage";
  /** If set, lists a `keyWindows` for each key that has windows in this range. */
  readonly range?: WindowRange;
}

/** The values of `of`, by their tag in the encoding. 0 means all types. */
const types = [
  undefined,
  "hash",
  "string",
  "rule",
  "balance",
  "set",
  "zset",
  "range",
  "period",
  "plan",
  "usage",
] as const;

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

const scanCodec: Codec<Scan> = {
  bytesMin: 4,
  write(writer, { database, cursor, count, pattern, of, range }) {
    databaseCodec.write(writer, database);
    writer.varint(cursor);
    writer.varint(count);
    // The first bit says whether there is a pattern.
    writer.u8((types.indexOf(range === undefined || of === "usage" ? of : "range") << 1) | (pattern === null ? 0 : 1));
    if (pattern !== null) writer.bytesWithLength(pattern);
    if (range !== undefined) rangeCodec.write(writer, range);
  },
  read(reader) {
    const database = databaseCodec.read(reader);
    const [cursor, count, flags] = [reader.varint(), reader.varint(), reader.u8()];
    if (flags >> 1 >= types.length) throw new DecodeError(`unknown flags ${flags} of a scan`);
    const of = types[flags >> 1];
    const pattern = (flags & 1) === 0 ? null : reader.bytes();
    if (of === "range") return { type: "scan", database, cursor, count, pattern, range: rangeCodec.read(reader) };
    if (of === "usage") return { type: "scan", database, cursor, count, pattern, of, range: rangeCodec.read(reader) };
    return { type: "scan", database, cursor, count, pattern, ...(of === undefined ? {} : { of }) };
  },
};

/**
 * SCAN: array [next cursor (integer, 0 = done), array of keys]. Walks slots, in each by position: see slot-lists.ts.
 */
const scan = define("scan", scanCodec).reads({
  opcode: 70,
  needsVersion2: ({ of }) => of === "plan" || of === "usage",
  stepsMax: Infinity,
  dependsOnTime: isAnyKeyInDoubt,
  keys: null,
  evaluate: (state, operation, bytesMax, nowMs) =>
    operation.range === undefined
      ? scanFrom(state, operation, bytesMax)
      : scanWindows(state, operation, operation.range, bytesMax, nowMs()),
});

const companionDatabases = { rule: ruleDatabaseOf, period: periodDatabaseOf, plan: planDatabaseOf };
const noPage = { ids: [], end: positionEnd };

function scanFrom(state: State, operation: Scan, bytesMax: number): OutcomeValue {
  const { cursor, pattern, of } = operation;
  const isCompanion = of === "rule" || of === "period" || of === "plan";
  const database = isCompanion ? companionDatabases[of](operation.database) : operation.database;
  const lists = state.counters.slotLists(database);
  if (lists === undefined) return array([integer(0), array([])]);
  const count = Math.max(1, operation.count);
  const pageBytes = Math.min(bytesMax, pageBytesMax);
  const search = new Search(
    state,
    pattern,
    bytesMax,
    isCompanion || of === "balance" || of === "usage" ? undefined : of,
  );
  let slot = slotOfCursor(cursor);
  let position = positionOfCursor(cursor);
  while (slot < slotCount && search.keys < count) {
    const room: Room = {
      keys: Math.max(slotPageKeys, count - search.keys),
      bytes: pageBytes - search.bytes,
      isEmpty: search.keys === 0,
    };
    state.budget.spend(slotSteps);
    const page = state.keysInSlot(database, slot) === 0 ? noPage : pageOf(state, lists, slot, position, room);
    state.budget.spend(page.ids.length * pageKeySteps);
    if (!search.take(page.ids)) return failure("VALUE_TOO_LARGE");
    position = page.end;
    if (position < positionEnd) break;
    slot++;
    position = 0;
  }
  const next = scanCursor(slot, position);
  const found = of === "balance" ? search.balances(database) : search.found();
  return array([integer(slot === slotCount ? 0 : next), array(found)]);
}

/** The most slots that are tried while all their keys have expired. Redis tries as often. */
const randomKeyTriesMax = 100;

/** RANDOMKEY: bytes | nil; `choice` is a random unsigned 32-bit integer drawn by the caller. */
const randomKey = define("randomKey", { database: databaseCodec, choice: codec.u32 }).reads({
  opcode: 72,
  stepsMax: Infinity,
  dependsOnTime: isAnyKeyInDoubt,
  keys: null,
  evaluate: anyKey,
});

type RandomKey = OperationOf<typeof randomKey>;

/** The low bits choose a slot, the others a key of the first slot from there that has one. */
function anyKey(state: State, { database, choice }: RandomKey): OutcomeValue {
  const lists = state.counters.slotLists(database);
  if (lists === undefined || state.keysIn(database) === 0) return nil;
  const rest = Math.floor(choice / slotCount);
  let slot = choice % slotCount;
  for (let tries = 0; tries < randomKeyTriesMax; tries++) {
    let passed = 0;
    for (; state.keysInSlot(database, slot) === 0; passed++) slot = (slot + 1) % slotCount;
    state.budget.spend((passed >> 3) + Math.min(lists.sizeOf(slot), slotPageKeys) * listSteps);
    const isLarge = lists.sizeOf(slot) > slotPageKeys;
    const ids = isLarge ? firstFrom(state, lists, slot, rest * slotCount) : lists.idsOf(slot);
    const present = state.hasOverdue ? ids.filter((id) => !isOverdue(state, id)) : ids;
    state.budget.spend(present.reduce((sum, id) => sum + (state.counters.keyLength(id) >> 5), 0));
    const keys = sortBytes(present.map((id) => state.counters.key(id)));
    if (keys.length > 0) return bytes(keys[rest % keys.length] as Uint8Array);
    slot = (slot + 1) % slotCount;
  }
  return nil;
}

/**
 * The keys at the first position from `start` on that has any. Sorting all keys of a large slot would take too long.
 */
function firstFrom(state: State, lists: SlotLists, slot: number, start: number): readonly number[] {
  const { ids } = pageOf(state, lists, slot, start, { keys: 1, bytes: Infinity, isEmpty: true });
  return ids.length > 0 ? ids : firstFrom(state, lists, slot, 0);
}

/**
 * The most keys, and bytes, that a flush records as removed one by one, which takes a few milliseconds. After a larger
 * flush, every missing key looks as if it was just removed.
 */
export const notedKeysMax = 10_000;
const notedBytesMax = 16 * 1024 * 1024;

/**
 * FLUSHDB, FLUSHALL (database null): ok. The rules of single keys go too. Data of the cluster itself stays.
 *
 * The keys are hidden at once, however many there are, and each replica removes them later
 * (docs/design/state-machine.md#flush).
 */
const flush = define("flush", { database: databaseOrAll }).writes({
  opcode: 27,
  stepsMax: Infinity,
  keys: null,
  apply(state, operation) {
    const { counters, holds } = state;
    const all = Array.from({ length: systemDatabase }, (_, database) => database);
    const databases = all.filter((database) => database === (operation.database ?? database));
    const keys = databases.reduce((sum, database) => sum + counters.databaseSize(database), 0);
    const bytes = databases.reduce((sum, database) => sum + counters.databaseBytes(database), 0);
    const areFew = keys <= notedKeysMax && bytes <= notedBytesMax;
    state.budget.spend(tableWalkSteps + (areFew ? 20 * keys + (bytes >> 6) : 0));
    const noted = areFew ? databases.flatMap((database) => noteRemovals(state, database)) : [];
    if (!areFew) counters.removals.addAll(state.lsn, state.index);
    // The ids of earlier grants of this command must be stored with the old count of flushes.
    holds.moveClosed();
    for (const database of databases) {
      counters.flush(database);
      holds.lostNames.flush(database);
      state.flushes[database] = (state.flushes[database] as number) + 1;
    }
    // The entries that a merge has imported are gone too, so it has to begin again.
    state.merge.stopImport();
    removeSome(counters, noted, state.limits.flushedAtOnceMax);
    return ok;
  },
});

/** Records the removal of every key of the database, for watchers. Returns the ids of the keys. */
function noteRemovals(state: State, database: number): readonly number[] {
  const { counters, lsn, index } = state;
  const lists = counters.slotLists(database);
  const ids: number[] = [];
  for (let slot = 0; lists !== undefined && slot < slotCount; slot++) {
    if (state.keysInSlot(database, slot) > 0) for (const id of lists.idsOf(slot)) ids.push(id);
  }
  for (const id of ids) {
    counters.tracker.beforeChange(id);
    counters.removals.add({ database, key: counters.key(id) }, lsn, index);
  }
  return ids;
}

/**
 * Removes hidden keys with their fields, up to `count` entries, so that a small flush leaves nothing to sweep. A sweep
 * visits the whole table, and checkpoints wait for it.
 */
function removeSome(counters: KeyStore, ids: readonly number[], count: number): void {
  const { fields } = counters;
  let left = count;
  for (const id of ids) {
    const isHash = fields.hasFields(id);
    left -= 1 + (isHash ? fields.count(id) : 0);
    if (left < 0) return;
    if (isHash) for (const field of fields.lists.idsOf(fields.listOf(id))) counters.departed?.remove(field);
    counters.departed?.remove(id);
  }
}

/**
 * Ends all sessions of a user: ok. Their stored replies are dropped, and they no longer count. Each stays refused until
 * its own expiry, so a late copy of a batch is not applied again. Nodes send it to every shard when an admin asks for
 * it.
 */
const endSessions = define("endSessions", { database: allDatabases, owner: userNameCodec }).writes({
  opcode: 36,
  keys: null,
  apply({ sessions }, { owner }) {
    sessions.revokeAll(owner);
    return ok;
  },
});

export const databaseKinds = [databaseSize, keys, scan, randomKey, flush, endSessions];
