/**
 * The last warnings of a shard, and up to where they were delivered to the webhook (decision 0053). This belongs to the replicated state, so no
 * warning is lost when another node leads.
 */
import { type ByteReader, type ByteWriter, DecodeError, type Lsn } from "@quipu/core";
import { readPosition, writePosition } from "../../common/codec-fields.ts";
import type { HashSum } from "../../common/hash.ts";
import type { Position } from "../../common/keys.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../../common/store-key.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../../storage/kept-entries.ts";
import type { StateTable } from "../../storage/state-table.ts";
import { comparePositions, noPosition, readWarning, type Warning, warningSlot, writeWarning } from "./warning.ts";

/** First byte of its keys in the store. */
const prefix = 0x61; // a

/** Of each shard: a megabyte or two. Who wants more of them at once looks at the counters. */
export const warningsMax = 10_000;

/** LSN and index. */
const positionBytes = 12;

/** All warnings up to there were delivered. */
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
    if ("deliveredUpTo" in entry) writePosition(writer, entry.deliveredUpTo);
    else writeWarning(writer, entry);
  },
};

export class WarningStore implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Entry>;
  /** Ids of the warnings, the oldest first. */
  #ids: number[] = [];
  #deliveredId = -1;

  constructor(writer: ByteWriter, sum: HashSum) {
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.#ids.length;
  }

  /** The oldest goes if there are too many. */
  add(warning: Warning): void {
    if (this.#ids.length === warningsMax) this.entries.remove(this.#ids.shift() as number);
    this.#ids.push(this.entries.add(warning));
  }

  get deliveredUpTo(): Position {
    if (this.#deliveredId < 0) return noPosition;
    return (this.entries.item(this.#deliveredId) as Delivered).deliveredUpTo;
  }

  /** Never goes back. */
  delivered(upTo: Position): void {
    if (comparePositions(upTo, this.deliveredUpTo) <= 0) return;
    if (this.#deliveredId >= 0) this.entries.remove(this.#deliveredId);
    this.#deliveredId = this.entries.add({ deliveredUpTo: upTo });
  }

  /** Those after the position, the oldest first; up to `count`. */
  after(position: Position, count: number = warningsMax): readonly Warning[] {
    let from = 0;
    let to = this.#ids.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      if (comparePositions(this.#at(middle).position, position) > 0) to = middle;
      else from = middle + 1;
    }
    return this.#ids.slice(from, from + count).map((id) => this.entries.item(id) as Warning);
  }

  /** Those of later records. */
  afterRecord(lsn: number): readonly Warning[] {
    return this.after({ lsn: lsn as Lsn, index: Number.POSITIVE_INFINITY });
  }

  #at(index: number): Warning {
    return this.entries.item(this.#ids[index] as number) as Warning;
  }

  /** The warning is on another shard from now on. */
  drop(id: number): void {
    this.entries.remove(id);
    this.#ids.splice(this.#ids.indexOf(id), 1);
  }

  /** The slot of a warning. Undefined: the entry says how far they are delivered. */
  slotOf(id: number): number | undefined {
    const entry = this.entries.item(id);
    return "deliveredUpTo" in entry ? undefined : warningSlot(entry);
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    if (storeKey.length === storeKeyHeadBytes) {
      if (this.#deliveredId >= 0) throw new DecodeError("key twice");
      this.#deliveredId = this.entries.add({ deliveredUpTo: readPosition(reader) });
      return;
    }
    if (storeKey.length !== storeKeyHeadBytes + positionBytes) throw new DecodeError("not the key of a warning");
    const view = new DataView(storeKey.buffer, storeKey.byteOffset + storeKeyHeadBytes);
    const position = { lsn: Number(view.getBigUint64(0)) as Lsn, index: view.getUint32(8) };
    const warning = readWarning(reader, position);
    if (warningSlot(warning) !== slot)
      throw new DecodeError(`warning of slot ${warningSlot(warning)} filed under ${slot}`);
    if (this.#ids.length === warningsMax) throw new DecodeError("more warnings than the limit");
    this.#ids.push(this.entries.add(warning));
  }

  finishLoad(): void {
    this.#ids.sort((left, right) => {
      const [one, other] = [left, right].map((id) => (this.entries.item(id) as Warning).position);
      return comparePositions(one as Position, other as Position);
    });
  }
}
