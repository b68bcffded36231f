/**
 * Sessions (RIFL: Lee et al., SOSP 2015). Each has the lowest batch number that is still open, and the replies from
 * there on.
 *
 * A session is identified by its name and its expiry. Its entry exists exactly until that expiry; it is never evicted
 * or renewed. An admin can revoke it: it then has no replies and no open number, and does not count against limits.
 */
import { type ByteReader, type ByteWriter, DecodeError, invariant } from "@quipu/core";
import { ContentHash, HashSum } from "../common/hash.ts";
import { ownerOf, OwnerUsage } from "../common/owners.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { ByteTable } from "../storage/byte-table.ts";
import { ChangeTracker, type TrackedEntries } from "../storage/change-tracker.ts";
import { ExpiryHeap } from "../storage/expiry-heap.ts";
import type { EndingTable } from "../storage/state-table.ts";
import { exportFacts, type TableMerge, valueOf } from "../storage/table-merge.ts";
import type { SplitChild, TableSplit } from "../storage/table-split.ts";
import { cutReply, joinReplies } from "./batch-reply.ts";

/** First byte of its keys in the store. */
const prefix = 0x73; // s

/** Length of the expiry, big-endian, before the name. Together they are the key. */
const expiryBytes = 8;
/** Sessions do not belong to a key, so all are in slot 0. */
const sessionSlot = 0;

/** The value of `lowestOpen` in a revoked session. No batch has this number. */
export const revoked: number = Number.MAX_SAFE_INTEGER;

interface Session {
  readonly owner: string | undefined;
  lowestOpen: number;
  /** Encoded outcomes by number, all >= lowestOpen. */
  readonly replies: Map<number, Uint8Array>;
  replyBytes: number;
  /** Sum of the hashes of the replies, so that a change does not hash all of them. */
  readonly replySum: HashSum;
}

export class SessionStore implements EndingTable, TrackedEntries {
  readonly prefix: number = prefix;
  readonly entries: this = this;
  readonly #table: ByteTable;
  readonly #sessions: (Session | undefined)[] = [];
  readonly #writer: ByteWriter;
  readonly #replyHash = new ContentHash();
  readonly expiry: ExpiryHeap;
  readonly tracker: ChangeTracker;
  /** The number of sessions and the bytes of replies of each user. */
  readonly owned: OwnerUsage = new OwnerUsage();
  #size = 0;
  #replyBytes = 0;

  constructor(seed: number, writer: ByteWriter, sum: HashSum) {
    this.#table = new ByteTable(seed, 0, 0);
    this.#writer = writer;
    this.expiry = new ExpiryHeap(this.#table);
    this.tracker = new ChangeTracker(this, sum);
  }

  /** Live sessions that are not revoked. */
  get size(): number {
    return this.#size;
  }

  /** Bytes of the open replies of all sessions. */
  get replyBytes(): number {
    return this.#replyBytes;
  }

  get idLimit(): number {
    return this.#table.idLimit;
  }

  /** The live entry of a session, or -1. */
  find(name: Uint8Array, expiresAtMs: number): number {
    const key = sessionKey(name, expiresAtMs);
    const id = this.#table.find(0, key, 0, key.length);
    return id >= 0 && this.isPresent(id) ? id : -1;
  }

  add(name: Uint8Array, expiresAtMs: number): number {
    const key = sessionKey(name, expiresAtMs);
    const found = this.#table.find(0, key, 0, key.length);
    const id = found >= 0 ? found : this.#table.insert(0, key, 0, key.length);
    invariant(!this.isPresent(id), `session entry ${id} added twice`);
    this.tracker.beforeChange(id);
    const owner = ownerOf(name);
    this.#sessions[id] = { owner, lowestOpen: 0, replies: new Map(), replyBytes: 0, replySum: new HashSum() };
    this.expiry.set(id, expiresAtMs);
    this.#count(id, 1);
    return id;
  }

  #count(id: number, sign: 1 | -1): void {
    this.#size += sign;
    this.owned.add(this.#session(id).owner, sign, 0);
  }

  #countReplyBytes(session: Session, bytes: number): void {
    session.replyBytes += bytes;
    this.#replyBytes += bytes;
    this.owned.add(session.owner, 0, bytes);
  }

  /** Revokes the sessions of a user, or without one, all sessions. */
  revokeAll(owner?: string): void {
    for (const [id, session] of this.#sessions.entries()) {
      if (session === undefined || session.lowestOpen === revoked) continue;
      if (owner === undefined || session.owner === owner) this.revoke(id);
    }
  }

  /** Revokes a session that is not revoked yet. */
  revoke(id: number): void {
    this.acknowledge(id, revoked);
    this.#count(id, -1);
  }

  *names(): Generator<{ readonly name: Uint8Array; readonly expiresAtMs: number }, void> {
    for (let id = 0; id < this.idLimit; id++)
      if (this.isPresent(id))
        yield { name: this.#table.key(id).subarray(expiryBytes), expiresAtMs: this.expiry.timeOf(id) };
  }

  remove(id: number): void {
    this.tracker.beforeChange(id);
    const session = this.#session(id);
    this.#countReplyBytes(session, -session.replyBytes);
    if (session.lowestOpen !== revoked) this.#count(id, -1);
    this.#sessions[id] = undefined;
    this.expiry.remove(id);
    this.tracker.afterRemoval(id);
  }

  lowestOpen(id: number): number {
    return this.#session(id).lowestOpen;
  }

  /** The encoded reply of a number, or undefined. */
  reply(id: number, number: number): Uint8Array | undefined {
    return this.#session(id).replies.get(number);
  }

  /** True if the session has room for one more reply. */
  hasRoom(id: number, repliesMax: number, bytesMax: number): boolean {
    const session = this.#session(id);
    return session.replies.size < repliesMax && session.replyBytes < bytesMax;
  }

  /** Deletes the replies below `lowestOpen`. The session's lowest open number never decreases. */
  acknowledge(id: number, lowestOpen: number): void {
    const session = this.#session(id);
    if (lowestOpen <= session.lowestOpen) return;
    this.tracker.beforeChange(id);
    session.lowestOpen = lowestOpen;
    for (const [old, dropped] of session.replies) {
      if (old < lowestOpen) this.#dropReply(id, old, dropped);
    }
  }

  #dropReply(id: number, number: number, reply: Uint8Array): void {
    const session = this.#session(id);
    this.#hashReply(number, reply);
    session.replySum.subtract(this.#replyHash);
    session.replies.delete(number);
    this.#countReplyBytes(session, -reply.length);
  }

  /** Stores the reply of a number, in place of an earlier one. */
  addReply(id: number, number: number, reply: Uint8Array): void {
    this.tracker.beforeChange(id);
    const session = this.#session(id);
    const earlier = session.replies.get(number);
    if (earlier !== undefined) this.#dropReply(id, number, earlier);
    this.#hashReply(number, reply);
    session.replySum.add(this.#replyHash);
    session.replies.set(number, reply);
    this.#countReplyBytes(session, reply.length);
  }

  /** Replaces each reply by the result of `cut`, or drops it if that is undefined. */
  #cutReplies(id: number, cut: (reply: Uint8Array) => Uint8Array | undefined): void {
    const { replies } = this.#session(id);
    for (const [number, reply] of [...replies]) {
      const left = cut(reply);
      if (left === reply) continue;
      this.tracker.beforeChange(id);
      this.#dropReply(id, number, reply);
      if (left !== undefined) this.addReply(id, number, left);
    }
  }

  isPresent(id: number): boolean {
    return this.#sessions[id] !== undefined;
  }

  hashEntry(id: number, hash: ContentHash): void {
    const session = this.#session(id);
    hash.start(prefix);
    hash.word(this.#table.keyLength(id));
    this.#table.hashOutlyingKey(id, hash);
    hash.double(session.lowestOpen);
    hash.word(session.replySum.low);
    hash.word(session.replySum.high);
  }

  storeKey(id: number): Uint8Array {
    const key = makeStoreKey(prefix, sessionSlot, 0, this.#table.keyLength(id));
    this.#table.copyKey(id, key, storeKeyHeadBytes);
    return key;
  }

  storeValue(id: number): Uint8Array {
    return this.#storeValueWith(id, (reply) => reply);
  }

  /** Returns the stored value with each reply replaced by the result of `cut`, or left out if that is undefined. */
  #storeValueWith(id: number, cut: (reply: Uint8Array) => Uint8Array | undefined): Uint8Array {
    const { lowestOpen, replies } = this.#session(id);
    const stored: [number: number, reply: Uint8Array][] = [];
    for (const [number, reply] of replies) {
      const own = cut(reply);
      if (own !== undefined) stored.push([number, own]);
    }
    const writer = this.#writer;
    writer.reset();
    writer.varint(lowestOpen);
    writer.varint(stored.length);
    for (const [number, reply] of stored.sort(([left], [right]) => left - right)) {
      writer.varint(number);
      writer.bytesWithLength(reply);
    }
    return writer.copy();
  }

  /** Both shards know every session, and have the outcomes of their own slots. Those of operations without keys stay. */
  split(child: SplitChild): TableSplit {
    const leaves = (slot: number | undefined): boolean => slot !== undefined && child.slots.has(slot);
    return {
      copy: (id) => {
        child.put(
          this.storeKey(id),
          this.#storeValueWith(id, (reply) => cutReply(reply, leaves)),
        );
        return true;
      },
      cut: (id) => {
        this.#cutReplies(id, (reply) => cutReply(reply, (slot) => !leaves(slot)));
        return true;
      },
    };
  }

  merge(): TableMerge {
    return {
      export: (source) => exportFacts(this, source),
      import: (entry) => this.#read(entry.key, valueOf(entry), joinReplies),
    };
  }

  load(_: number, storeKey: Uint8Array, reader: ByteReader): void {
    this.#read(storeKey, reader, undefined);
  }

  /**
   * Adds a stored session. If it exists, `join` combines the replies that both have for a number. Without `join`, it must
   * be new. Throws DecodeError.
   */
  #read(
    storeKey: Uint8Array,
    reader: ByteReader,
    join: ((own: Uint8Array, other: Uint8Array) => Uint8Array) | undefined,
  ): void {
    const key = storeKey.subarray(storeKeyHeadBytes);
    if (key.length < expiryBytes) throw new DecodeError("session key without an expiry");
    const expiresAtMs = new DataView(key.buffer, key.byteOffset).getFloat64(0);
    if (!Number.isSafeInteger(expiresAtMs) || expiresAtMs < 0) throw new DecodeError("session expiry out of range");
    const name = key.subarray(expiryBytes);
    const found = this.find(name, expiresAtMs);
    if (found >= 0 && join === undefined) throw new DecodeError("key twice");
    const id = found >= 0 ? found : this.add(name, expiresAtMs);
    const lowestOpen = reader.varint();
    if (lowestOpen === revoked && this.lowestOpen(id) !== revoked) this.#count(id, -1);
    this.acknowledge(id, lowestOpen);
    for (let left = reader.varint(); left > 0; left--) {
      const [number, reply] = [reader.varint(), reader.bytes().slice()];
      const own = this.reply(id, number);
      if (own !== undefined && join === undefined) throw new DecodeError("reply twice");
      if (number >= this.lowestOpen(id)) this.addReply(id, number, (own && join?.(own, reply)) ?? reply);
    }
  }

  end(id: number): void {
    this.remove(id);
  }

  forget(id: number): void {
    this.#table.remove(id);
  }

  #session(id: number): Session {
    const session = this.#sessions[id];
    invariant(session !== undefined, `no session entry ${id}`);
    return session;
  }

  #hashReply(number: number, reply: Uint8Array): void {
    const hash = this.#replyHash;
    hash.start(prefix);
    hash.double(number);
    hash.bytes(reply);
    hash.finish();
  }
}

const expiryView = new DataView(new ArrayBuffer(expiryBytes));
const expiryAsBytes = new Uint8Array(expiryView.buffer);

/** Uses one shared view, because creating a view for each new array takes ten times as long. */
function sessionKey(name: Uint8Array, expiresAtMs: number): Uint8Array {
  const key = new Uint8Array(expiryBytes + name.length);
  expiryView.setFloat64(0, expiresAtMs);
  key.set(expiryAsBytes);
  key.set(name, expiryBytes);
  return key;
}
