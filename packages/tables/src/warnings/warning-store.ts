/**
 * The latest warnings of a shard, and the position up to which they were delivered to the webhook
 * (docs/design/state-machine.md#warnings). They are part of the replicated state, so no warning is lost when the leader
 * changes.
 */
import { type ByteReader, ByteWriter, codec, DecodeError, type Int64, type Lsn } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { copiedKeyFields, positionCodec } from "../common/codec-fields.ts";
import { clientDatabaseOf, clientKeyOf, fieldOf, firstFieldDatabase } from "../common/field-name.ts";
import type { HashSum } from "../common/hash.ts";
import type { KeyName, Position } from "../common/keys.ts";
import { writeEntry } from "../common/store-entry.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import type { WarningEnd } from "../rules/warning-level.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { StateTable } from "../storage/state-table.ts";
import { importedSlot, type TableMerge, valueOf } from "../storage/table-merge.ts";
import { type SplitChild, splitBySlot, type TableSplit } from "../storage/table-split.ts";

/**
 * A warning that a rule has raised, and its encoding (docs/design/state-machine.md#warnings).
 *
 * A report that a counter, or a field of a hash, was beyond a threshold of its rule after a record.
 */
export interface Warning extends KeyName {
  /** The record, and a number among the warnings of that record. */
  readonly position: Position;
  /** The original position, if a merge has given the warning another place in the order of delivery. */
  readonly raisedAt?: Position;
  /** Log time. */
  readonly atMs: number;
  readonly end: WarningEnd;
  readonly limit: Int64;
  /** The value after the record. */
  readonly value: Int64;
}

/** The name in a warning, as clients know it. `field` is null for a counter. */
export interface WarnedName extends KeyName {
  readonly field: Uint8Array | null;
}

export function warnedName({ database, key }: KeyName): WarnedName {
  const field = database < firstFieldDatabase ? null : fieldOf(key);
  return { database: clientDatabaseOf(database), key: clientKeyOf(database, key), field };
}

function warningSlot({ key }: Warning): number {
  return keySlot(key);
}

/** A warning without its position, which is in the store key. `raisedAt` follows it, if there is one. */
const warningCodec = codec.struct<Omit<Warning, "position" | "raisedAt">>({
  ...copiedKeyFields,
  atMs: codec.varint,
  end: codec.oneOf(["below", "above"]),
  limit: codec.int64,
  value: codec.int64,
});

/** Compares two positions; negative if `left` comes first. */
function comparePositions(left: Position, right: Position): number {
  return left.lsn - right.lsn || left.index - right.index;
}

const noPosition: Position = { lsn: 0 as Lsn, index: 0 };
/** The warnings that the source of a merge has delivered are filed below this position. */
const beforeRecords: Position = { lsn: 0 as Lsn, index: 2 ** 31 };

/** First byte of its keys in the store. */
const prefix = 0x61; // a

/**
 * The most warnings that a shard keeps: a few megabytes. If more are raised at once, a user has to read the counters
 * instead.
 */
export const warningsMax = 10_000;

/** Warnings with longer keys share {@link longKeysBytesMax}, so that they push out no others. */
const usualKeyBytesMax = 512;
export const longKeysBytesMax: number = 4 * 1024 * 1024;

const longBytesOf = ({ key }: Warning): number => (key.length > usualKeyBytesMax ? key.length : 0);

/** LSN and index. */
const positionBytes = 12;

/** The entry with the position up to which all warnings were delivered. */
interface Delivered {
  readonly deliveredUpTo: Position;
}

type Entry = Warning | Delivered;

const kind: EntryKind<Entry> = {
  storeKey(entry) {
    if ("deliveredUpTo" in entry) return makeStoreKey(prefix, 0, 0, 0);
    const key = makeStoreKey(prefix, warningSlot(entry), 0, positionBytes);
    const view = new DataView(key.buffer);
    view.setBigUint64(storeKeyHeadBytes, BigInt(entry.position.lsn));
    view.setUint32(storeKeyHeadBytes + 8, entry.position.index);
    return key;
  },
  storeKeyTie: (entry) => bytesTie(kind.storeKey(entry)),
  encode(writer, entry) {
    if ("deliveredUpTo" in entry) return positionCodec.write(writer, entry.deliveredUpTo);
    warningCodec.write(writer, entry);
    if (entry.raisedAt !== undefined) positionCodec.write(writer, entry.raisedAt);
  },
};

export class WarningStore implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Entry>;
  /** Ids of the warnings, the oldest first. */
  #ids: number[] = [];
  #deliveredId = -1;
  /** The size of the long keys of all warnings. */
  #longBytes = 0;

  constructor(writer: ByteWriter, sum: HashSum) {
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.#ids.length;
  }

  /** Adds a warning, and drops the oldest if there are too many. */
  add(warning: Warning): void {
    if (this.#ids.length === warningsMax) this.#remove(this.#ids.shift() as number);
    this.#ids.push(this.#store(warning));
  }

  /** Drops the oldest warnings with long keys, until the others fit into their bytes. */
  dropLong(): void {
    if (this.#longBytes <= longKeysBytesMax) return;
    this.#ids = this.#ids.filter((id) => {
      const stays = this.#longBytes <= longKeysBytesMax || longBytesOf(this.entries.item(id) as Warning) === 0;
      if (!stays) this.#remove(id);
      return stays;
    });
  }

  #store(warning: Warning): number {
    this.#longBytes += longBytesOf(warning);
    return this.entries.add(warning);
  }

  #remove(id: number): void {
    this.#longBytes -= longBytesOf(this.entries.item(id) as Warning);
    this.entries.remove(id);
  }

  get deliveredUpTo(): Position {
    if (this.#deliveredId < 0) return noPosition;
    return (this.entries.item(this.#deliveredId) as Delivered).deliveredUpTo;
  }

  /** Advances the delivered position; it never goes back. */
  delivered(upTo: Position): void {
    if (comparePositions(upTo, this.deliveredUpTo) <= 0) return;
    if (this.#deliveredId >= 0) this.entries.remove(this.#deliveredId);
    this.#deliveredId = this.entries.add({ deliveredUpTo: upTo });
  }

  /** Returns up to `count` warnings after the position, the oldest first. */
  after(position: Position, count: number = warningsMax): readonly Warning[] {
    const from = this.#countUpTo(position);
    return this.#ids.slice(from, from + count).map((id) => this.entries.item(id) as Warning);
  }

  #countUpTo(position: Position): number {
    let from = 0;
    let to = this.#ids.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      if (comparePositions(this.#at(middle).position, position) > 0) to = middle;
      else from = middle + 1;
    }
    return from;
  }

  /** Returns the warnings of the records after `lsn`. */
  afterRecord(lsn: number): readonly Warning[] {
    return this.after({ lsn: lsn as Lsn, index: Number.POSITIVE_INFINITY });
  }

  /** Like {@link WarningStore.afterRecord}, but by the original positions, and not in their order. */
  raisedAfter(lsn: number): readonly Warning[] {
    const candidates = [...this.after(noPosition, this.#countUpTo(beforeRecords)), ...this.afterRecord(lsn)];
    return candidates.filter(({ position, raisedAt = position }) => raisedAt.lsn > lsn);
  }

  /** True if the warning at this position is one of the slot. */
  has(position: Position, slot: number): boolean {
    const [found] = this.after({ lsn: position.lsn, index: position.index - 1 }, 1);
    return found !== undefined && comparePositions(found.position, position) === 0 && warningSlot(found) === slot;
  }

  #at(index: number): Warning {
    return this.entries.item(this.#ids[index] as number) as Warning;
  }

  /** Removes a warning that has moved to another shard. */
  #drop(id: number): void {
    this.#remove(id);
    this.#ids.splice(this.#ids.indexOf(id), 1);
  }

  /** Returns the slot of a warning, or undefined for the entry with the delivered position. */
  #slotOf(id: number): number | undefined {
    const entry = this.entries.item(id);
    return "deliveredUpTo" in entry ? undefined : warningSlot(entry);
  }

  /** Both shards get the delivered position. This is safe, because the positions of the new shard are higher. */
  split(child: SplitChild): TableSplit {
    return splitBySlot(
      this.entries,
      child,
      (id) => this.#slotOf(id),
      (id) => this.#drop(id),
    );
  }

  /** Warnings travel after the freeze, because the target would deliver them too. */
  merge(): TableMerge {
    return {
      export: ({ out }) => ({ writeFrozen: () => this.#export(out) }),
      import: (entry, target) => this.#import(importedSlot(entry, target), entry.key, valueOf(entry), target.lsn),
      discard: ({ merge: { sourceSlots } }) => {
        for (const id of this.#ids.filter((each) => sourceSlots.has(this.#slotOf(each) as number))) this.#drop(id);
        return true;
      },
    };
  }

  /** Writes the warnings for the target of a merge. Each value begins with the position up to which they were delivered. */
  *#export(out: ByteWriter): Generator<void> {
    for (const id of this.#ids) {
      const value = new ByteWriter();
      positionCodec.write(value, this.deliveredUpTo);
      value.raw(this.entries.storeValue(id));
      yield writeEntry(out, this.entries.storeKey(id), value.bytes());
    }
  }

  /** Takes an exported warning. It comes before all others if it was delivered, and otherwise in the record `now`. */
  #import(slot: number, storeKey: Uint8Array, reader: ByteReader, now: Lsn): void {
    const deliveredThere = positionCodec.read(reader);
    const warning = readWarning(slot, storeKey, reader);
    const isDelivered = comparePositions(warning.position, deliveredThere) <= 0;
    if (isDelivered) this.delivered(beforeRecords);
    const lsn = isDelivered ? beforeRecords.lsn : now;
    const at = this.#countUpTo({ lsn, index: Infinity });
    const before = at > 0 ? this.#at(at - 1).position : noPosition;
    const position = { lsn, index: before.lsn === lsn ? before.index + 1 : 0 };
    this.#ids.splice(at, 0, this.#store({ raisedAt: warning.position, ...warning, position }));
    if (this.#ids.length > warningsMax) this.#remove(this.#ids.shift() as number);
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    if (storeKey.length === storeKeyHeadBytes) {
      if (this.#deliveredId >= 0) throw new DecodeError("key twice");
      this.#deliveredId = this.entries.add({ deliveredUpTo: positionCodec.read(reader) });
      return;
    }
    const warning = readWarning(slot, storeKey, reader);
    if (this.#ids.length === warningsMax) throw new DecodeError("more warnings than the limit");
    this.#ids.push(this.#store(warning));
  }

  finishLoad(): void {
    this.#ids.sort((left, right) => {
      const [one, other] = [left, right].map((id) => (this.entries.item(id) as Warning).position);
      return comparePositions(one as Position, other as Position);
    });
  }
}

function readWarning(slot: number, storeKey: Uint8Array, reader: ByteReader): Warning {
  if (storeKey.length !== storeKeyHeadBytes + positionBytes) throw new DecodeError("not the key of a warning");
  const view = new DataView(storeKey.buffer, storeKey.byteOffset + storeKeyHeadBytes);
  const position = { lsn: Number(view.getBigUint64(0)) as Lsn, index: view.getUint32(8) };
  const warning = { position, ...warningCodec.read(reader) };
  if (warningSlot(warning) !== slot)
    throw new DecodeError(`warning of slot ${warningSlot(warning)} filed under ${slot}`);
  return reader.remaining > 0 ? { ...warning, raisedAt: positionCodec.read(reader) } : warning;
}
