/**
 * Checks the ids of records. For each node, it knows the current incarnation and the number of its last record.
 *
 * Only the next number is applied. A lower number is a duplicate. A higher one is void: a record before it was lost,
 * and the node appends again from there. The first record of a new incarnation makes all later records of older ones
 * void.
 *
 * The records of a forwarding node, which has no replica, are numbered separately: when the node gets a replica, both
 * may write for a moment.
 *
 * A writer is forgotten after {@link successorsMax} others have appeared under its node number without a record of its
 * own in between. So the table levels off, however often nodes are replaced.
 */
import { type ByteReader, type ByteWriter, DecodeError, nodeNumberMax } from "@quipu/core";
import type { CounterFailpoint } from "../common/failpoint.ts";
import type { HashSum } from "../common/hash.ts";
import type { RecordId } from "../common/record-header.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { StateTable } from "../storage/state-table.ts";
import { staysInSource, type TableMerge } from "../storage/table-merge.ts";
import { staysInParent, type TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x77; // w

interface Writer {
  readonly node: number;
  readonly isRemote: boolean;
  incarnation: number;
  lastNumber: number;
  /** The writers that have appeared under its node number since its last record. */
  successors: number;
}

/**
 * A forgotten writer's first record would be applied again. But that record would have to be in flight while the cluster
 * removes and replaces its node this many times.
 */
const successorsMax = 16;

/** The byte after the node in the store key of a forwarding node. */
const forwarderMark = 1;

/** Returns the map key of a writer. Node numbers have 32 bits, so the next bit can mark a forwarding node. */
function numberOf(node: number, isRemote: boolean): number {
  return isRemote ? node + 2 ** 32 : node;
}

export type Admission = "apply" | "duplicate" | "void";

const kind: EntryKind<Writer> = {
  storeKey({ node, isRemote }) {
    const key = makeStoreKey(prefix, 0, 0, isRemote ? 5 : 4);
    new DataView(key.buffer).setUint32(storeKeyHeadBytes, node);
    if (isRemote) key[storeKeyHeadBytes + 4] = forwarderMark;
    return key;
  },
  storeKeyTie: (writer) => bytesTie(kind.storeKey(writer)),
  encode(writer, { incarnation, lastNumber, successors }) {
    writer.u32(incarnation);
    writer.varint(lastNumber);
    if (successors > 0) writer.u8(successors);
  },
};

export class Writers implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Writer>;
  /** Ids among the entries, by {@link numberOf}. */
  readonly #ids = new Map<number, number>();
  readonly #failpoint: CounterFailpoint | undefined;

  constructor(failpoint: CounterFailpoint | undefined, writer: ByteWriter, sum: HashSum) {
    this.#failpoint = failpoint;
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.#ids.size;
  }

  #get(node: number, isRemote: boolean): Writer | undefined {
    const id = this.#ids.get(numberOf(node, isRemote));
    return id === undefined ? undefined : this.entries.item(id);
  }

  /**
   * Returns the number of the last record of this incarnation of the node; 0 if it has written none, or is not the
   * current incarnation.
   */
  lastNumber(node: number, incarnation: number, isRemote: boolean): number {
    const writer = this.#get(node, isRemote);
    return writer?.incarnation === incarnation ? writer.lastNumber : 0;
  }

  /** The present incarnation of the node; 0 if it has written no record. */
  currentIncarnation(node: number, isRemote: boolean): number {
    return this.#get(node, isRemote)?.incarnation ?? 0;
  }

  /** True if {@link Writers.admit} would apply the record. */
  expects({ node, incarnation, number, isRemote = false }: RecordId): boolean {
    const writer = this.#get(node, isRemote);
    if (writer === undefined) return number === 1;
    if (incarnation !== writer.incarnation) return incarnation > writer.incarnation && number === 1;
    return number === writer.lastNumber + 1;
  }

  /** Decides whether to apply the record. If so, it becomes the last one of its incarnation. */
  admit({ node, incarnation, number, isRemote = false }: RecordId): Admission {
    const id = this.#ids.get(numberOf(node, isRemote));
    const writer = id === undefined ? undefined : this.entries.item(id);
    const allowsGap = this.#failpoint === "writer-gap-accepted";
    if (id === undefined || writer === undefined || incarnation > writer.incarnation) {
      if (number !== 1 && !allowsGap) return "void";
    } else {
      if (incarnation < writer.incarnation) return "void";
      if (number <= writer.lastNumber) return "duplicate";
      if (number !== writer.lastNumber + 1 && !allowsGap) return "void";
    }
    if (id === undefined || writer === undefined) {
      this.#succeed(node, isRemote);
      this.#add({ node, isRemote, incarnation, lastNumber: number, successors: 0 });
    } else {
      this.entries.beforeChange(id);
      writer.incarnation = incarnation;
      writer.lastNumber = number;
      writer.successors = 0;
    }
    return "apply";
  }

  /** Counts a new writer against the earlier ones with its node number, which is in the low bits of `node`. */
  #succeed(node: number, isRemote: boolean): void {
    for (const [key, id] of this.#ids) {
      if ((key & nodeNumberMax) !== (node & nodeNumberMax)) continue;
      const earlier = this.entries.item(id);
      if (earlier.isRemote !== isRemote) continue;
      this.entries.beforeChange(id);
      if (++earlier.successors < successorsMax) continue;
      this.entries.remove(id);
      this.#ids.delete(key);
    }
  }

  #add(writer: Writer): void {
    this.#ids.set(numberOf(writer.node, writer.isRemote), this.entries.add(writer));
  }

  /** The log of the new shard has no records yet. */
  split(): TableSplit {
    return staysInParent;
  }

  /** The numbers are those of records in the log that ends. */
  merge(): TableMerge {
    return staysInSource;
  }

  load(_: number, storeKey: Uint8Array, reader: ByteReader): void {
    const isRemote = storeKey.length === storeKeyHeadBytes + 5 && storeKey.at(-1) === forwarderMark;
    if (!isRemote && storeKey.length !== storeKeyHeadBytes + 4) throw new DecodeError("not the key of a writer");
    const node = new DataView(storeKey.buffer, storeKey.byteOffset).getUint32(storeKeyHeadBytes);
    if (this.#ids.has(numberOf(node, isRemote))) throw new DecodeError("key twice");
    const [incarnation, lastNumber] = [reader.u32(), reader.varint()];
    const successors = reader.remaining > 0 ? reader.u8() : undefined;
    if (successors === 0) throw new DecodeError("a writer without successors has no byte for them");
    this.#add({ node, isRemote, incarnation, lastNumber, successors: successors ?? 0 });
  }
}
