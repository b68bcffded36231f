/**
 * Idempotency entries: the fingerprint of a request and its outcome, until they expire.
 *
 * Small outcomes (safe integers, OK, nil, errors) are stored inline: such an entry costs about 70 bytes besides its id.
 * The name space of the table is the slot, which is the scope of the id.
 */
import { ByteReader, type ByteWriter, codec, DecodeError, invariant } from "@quipu/core";
import { errorCodesByNumber, errorNumbers, readOutcome, viewOutcome, writeOutcome } from "../common/codec-outcome.ts";
import type { ContentHash, HashSum } from "../common/hash.ts";
import { failure, integer, nil, ok, type OutcomeValue } from "../common/outcome.ts";
import { ownerOf, OwnerUsage } from "../common/owners.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { ByteColumn } from "../storage/byte-column.ts";
import { ByteTable, type EntryChunks, ownerField, shapeField } from "../storage/byte-table.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import { type CopiedEntries, endDeparted, type LargeTable } from "../storage/copied-entries.ts";
import { ExpiryHeap } from "../storage/expiry-heap.ts";
import type { EndContext, EndingTable } from "../storage/state-table.ts";

/** First byte of its keys in the store. */
const prefix = 0x69; // i

// The fields of an entry in the table. The fingerprint comes first.
const fieldLow: number = ownerField;
const fieldHigh: number = ownerField + 1;
/** Double: an integer outcome. */
const fieldInteger: number = ownerField + 2;
const fieldTag: number = ownerField + 4;
const entryWords = 6;

const tagAbsent = 0;
const tagInteger = 1;
const tagOk = 2;
const tagNil = 3;
const tagEncoded = 4;
/** The tag of an entry that stores an encoded outcome and a description of the counter. */
const tagDescribed = 5;
/** The base of the tags of errors; the number of the error code is added to it. */
const tagError = 256;

/** A buffer for one id, with its owner. */
const scratch = new Uint8Array(512);

export class IdempotencyStore implements EndingTable, TrackedEntries, LargeTable {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly #table: ByteTable;
  readonly #words: EntryChunks;
  readonly #encoded = new ByteColumn();
  readonly #writer: ByteWriter;
  readonly #reader = new ByteReader();
  readonly expiry: ExpiryHeap;
  readonly tracker: ChangeTracker;
  departed: CopiedEntries | undefined = undefined;
  // These sizes include departed entries.
  #size = 0;
  #outcomeBytes = 0;
  #idBytes = 0;
  readonly #owned = new OwnerUsage();

  constructor(seed: number, writer: ByteWriter, sum: HashSum) {
    this.#table = new ByteTable(seed, entryWords, 0);
    this.#words = this.#table.entries;
    this.#writer = writer;
    this.expiry = new ExpiryHeap(this.#table);
    this.tracker = new ChangeTracker(this, sum);
  }

  /** Live entries. */
  get size(): number {
    return this.#size - (this.departed?.count ?? 0);
  }

  /** Size of the encoded outcomes. */
  get outcomeBytes(): number {
    return this.#outcomeBytes - (this.departed?.sizes[1] ?? 0);
  }

  /** Live entries of one user. */
  sizeOf(owner: string | undefined): number {
    return this.#owned.countOf(owner) - (this.departed?.owned.countOf(owner) ?? 0);
  }

  outcomeBytesOf(owner: string | undefined): number {
    return this.#owned.bytesOf(owner) - (this.departed?.owned.bytesOf(owner) ?? 0);
  }

  addOwned(id: number, owned: OwnerUsage, sign: 1 | -1): void {
    owned.add(this.#ownerOf(id), sign, this.#isEncoded(id) ? sign * this.#encoded.lengthOf(id) : 0);
  }

  #ownerOf(id: number): string | undefined {
    if (this.#owned.isEmpty) return undefined;
    const length = this.#table.keyLength(id);
    if (length > scratch.length) return ownerOf(this.#table.key(id));
    this.#table.copyKey(id, scratch, 0);
    return ownerOf(scratch, 0, length);
  }

  /** Bytes of the ids of live entries. */
  get idBytes(): number {
    return this.#idBytes - (this.departed?.sizes[0] ?? 0);
  }

  /** Adds the bytes of the entry's id to `sizes[0]`, and those of its outcome to `sizes[1]`. */
  addSizes(id: number, sizes: Float64Array, sign: 1 | -1): void {
    sizes[0] = (sizes[0] as number) + sign * this.#table.keyLength(id);
    if (this.#isEncoded(id)) sizes[1] = (sizes[1] as number) + sign * this.#encoded.lengthOf(id);
  }

  get idLimit(): number {
    return this.#table.idLimit;
  }

  /** The entry of the id `bytes[start, end)` in slot `slot`, which may be a tombstone, or -1. */
  lookup(slot: number, bytes: Uint8Array, start: number, end: number): number {
    const id = this.#table.find(slot, bytes, start, end);
    if (this.departed === undefined || id < 0 || !this.departed.has(id)) return id;
    this.departed.remove(id);
    return this.#table.find(slot, bytes, start, end);
  }

  slot(id: number): number {
    return this.#table.space(id);
  }

  isPresent(id: number): boolean {
    return this.#words.word(id, fieldTag) !== tagAbsent && this.departed?.has(id) !== true;
  }

  matches(id: number, fingerprint: ContentHash): boolean {
    return this.#words.word(id, fieldLow) === fingerprint.low && this.#words.word(id, fieldHigh) === fingerprint.high;
  }

  /**
   * Adds an entry. `found` is the result of the lookup just before: -1 or a tombstone. Set its outcome in the same
   * command.
   */
  add(
    slot: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    found: number,
    low: number,
    high: number,
    expiresAtMs: number,
  ): number {
    const id = found >= 0 ? found : this.#table.insert(slot, bytes, start, end);
    invariant(!this.isPresent(id), `idempotency entry ${id} added twice`);
    this.tracker.beforeChange(id);
    this.#words.setWord(id, fieldLow, low);
    this.#words.setWord(id, fieldHigh, high);
    this.#words.setDouble(id, fieldInteger, 0);
    this.#words.setWord(id, fieldTag, tagNil);
    this.expiry.set(id, expiresAtMs);
    this.#size++;
    this.#idBytes += end - start;
    this.#owned.add(ownerOf(bytes, start, end), 1, 0);
    return id;
  }

  /** Sets an integer outcome. Only for an entry that was just added. */
  setInteger(id: number, value: number): void {
    this.#words.setWord(id, fieldTag, tagInteger);
    this.#words.setDouble(id, fieldInteger, value);
  }

  /** Sets the outcome. Only for an entry that was just added. */
  setOutcome(id: number, outcome: OutcomeValue, description?: OutcomeValue): void {
    if (description !== undefined) return this.#encode(id, outcome, description);
    if (outcome.type === "integer" && typeof outcome.value === "number") return this.setInteger(id, outcome.value);
    if (outcome.type === "ok") return this.#words.setWord(id, fieldTag, tagOk);
    if (outcome.type === "nil") return this.#words.setWord(id, fieldTag, tagNil);
    if (outcome.type === "error") return this.#words.setWord(id, fieldTag, tagError + errorNumbers[outcome.code]);
    this.#encode(id, outcome);
  }

  /** `outcome | u8 0, or u8 1 and description`, in memory and in the store. */
  #encode(id: number, outcome: OutcomeValue, description?: OutcomeValue): void {
    this.#words.setWord(id, fieldTag, description === undefined ? tagEncoded : tagDescribed);
    this.#writer.reset();
    writeOutcome(this.#writer, outcome);
    codec.flag.write(this.#writer, description !== undefined);
    if (description !== undefined) writeOutcome(this.#writer, description);
    this.#encoded.set(id, this.#writer.bytes());
    this.#outcomeBytes += this.#writer.length;
    this.#owned.add(this.#ownerOf(id), 0, this.#writer.length);
  }

  outcome(id: number): OutcomeValue {
    const tag = this.#words.word(id, fieldTag);
    switch (tag) {
      case tagInteger:
        return integer(this.#words.double(id, fieldInteger));
      case tagOk:
        return ok;
      case tagNil:
        return nil;
      case tagEncoded:
      case tagDescribed:
        this.#reader.reset(this.#encoded.get(id));
        return viewOutcome(this.#reader);
      default: {
        const code = errorCodesByNumber[tag - tagError];
        invariant(code !== undefined, `idempotency entry ${id} has outcome tag ${tag}`);
        return failure(code);
      }
    }
  }

  /** Returns the stored description, or undefined if the request did not ask for one. */
  description(id: number): OutcomeValue | undefined {
    if (this.#words.word(id, fieldTag) !== tagDescribed) return undefined;
    this.#reader.reset(this.#encoded.get(id));
    viewOutcome(this.#reader);
    return codec.flag.read(this.#reader) ? viewOutcome(this.#reader) : undefined;
  }

  #isEncoded(id: number): boolean {
    const tag = this.#words.word(id, fieldTag);
    return tag === tagEncoded || tag === tagDescribed;
  }

  drop(id: number): void {
    this.tracker.beforeChange(id);
    this.addOwned(id, this.#owned, -1);
    if (this.#isEncoded(id)) {
      this.#outcomeBytes -= this.#encoded.lengthOf(id);
      this.#encoded.delete(id);
    }
    this.#words.setWord(id, fieldTag, tagAbsent);
    this.expiry.remove(id);
    this.#size--;
    this.#idBytes -= this.#table.keyLength(id);
    this.tracker.afterRemoval(id);
  }

  hashEntry(id: number, hash: ContentHash): void {
    const chunk = this.#words.chunk(id);
    const offset = this.#words.offset(id);
    hash.start(prefix);
    hash.words(chunk, offset + shapeField, offset + fieldTag + 1);
    this.#table.hashOutlyingKey(id, hash);
    hash.double(this.expiry.timeOf(id));
    if (this.#isEncoded(id)) this.#encoded.hash(id, hash);
  }

  storeKey(id: number): Uint8Array {
    const key = makeStoreKey(prefix, this.#table.space(id), 0, this.#table.keyLength(id));
    this.#table.copyKey(id, key, storeKeyHeadBytes);
    return key;
  }

  storeValue(id: number): Uint8Array {
    const writer = this.#writer;
    writer.reset();
    writer.u32(this.#words.word(id, fieldLow));
    writer.u32(this.#words.word(id, fieldHigh));
    writer.varint(this.expiry.timeOf(id));
    if (this.#isEncoded(id)) {
      writer.raw(this.#encoded.get(id));
    } else {
      writeOutcome(writer, this.outcome(id));
      codec.flag.write(writer, false);
    }
    return writer.copy();
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    const key = storeKey.subarray(storeKeyHeadBytes);
    const found = this.lookup(slot, key, 0, key.length);
    if (found >= 0) throw new DecodeError("key twice");
    const low = reader.u32() | 0;
    const high = reader.u32() | 0;
    const id = this.add(slot, key, 0, key.length, found, low, high, reader.varint());
    const outcome = readOutcome(reader);
    this.setOutcome(id, outcome, codec.flag.read(reader) ? readOutcome(reader) : undefined);
  }

  /** Postpones the expiry of all entries by `byMs`. */
  postpone(byMs: number): void {
    for (let id = 0; id < this.idLimit; id++) {
      if (!this.isPresent(id)) continue;
      this.tracker.beforeChange(id);
      this.expiry.set(id, this.expiry.timeOf(id) + byMs);
    }
  }

  end(id: number, context: EndContext): void {
    if (!endDeparted(this, id, context)) this.drop(id);
  }

  forget(id: number): void {
    this.#table.remove(id);
  }
}
