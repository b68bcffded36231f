/**
 * Holds that have ended, as retained entries (docs/design/storage.md#ended-holds). Of a settled or released one only the
 * state is remembered, so that a repeated request is recognized. An expired one has its content, for a late settling.
 *
 *     name      database + 1 | id
 *     payload   user, if any | state | if expired: varint flushes | varint opened at | varint size of the content | content
 *                                    | if a receipt: varint flushes | receipt
 */
import { ByteReader, ByteWriter, invariant } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { readOwnerPrefix } from "../common/owners.ts";
import type { MergeTable } from "../merge/merge-table.ts";
import type { Lookups } from "../retained/lookups.ts";
import { closedHoldPrefix } from "../retained/retained-entry.ts";
import type { RetainedTable, RetainingShard } from "../retained/retained-table.ts";
import {
  type FoundHold,
  grantReceipt,
  type HoldContent,
  holdContentCodec,
  holdExpired,
  type HoldState,
  sharesOfHold,
  spreadHold,
  withoutNames,
} from "./hold.ts";
import { outlastsFlush } from "./pass.ts";

/** The fields of the state that decide what has become of an expired hold. */
export interface ShardOfHolds extends Pick<RetainingShard, "slots"> {
  readonly retained: RetainedTable;
  readonly flushes: readonly number[];
  readonly merge: MergeTable;
}

/** A longer content is an entry of its own, `state | content`, so that a command reads it only after it has paid the steps. */
const inlineBytesMax = 4096;
/** Added to the database in the name of such an entry. */
const contentSpace = 0x80;

/** A count of flushes that no shard has. */
const wasFlushed = Number.MAX_SAFE_INTEGER;

const noContent = (): HoldContent => ({ owner: null, amounts: [], spread: null });

export class ClosedHolds {
  readonly #shard: ShardOfHolds;
  readonly #retentionMs: number;
  readonly #name = new ByteWriter(64);
  readonly #payload = new ByteWriter(64);
  readonly #content = new ByteWriter(64);
  readonly #reader = new ByteReader();

  constructor(shard: ShardOfHolds, retentionMs: number) {
    this.#shard = shard;
    this.#retentionMs = retentionMs;
  }

  find(database: number, id: Uint8Array): FoundHold | undefined {
    const found = this.#find(database, id);
    return found && this.decode(database, id, found);
  }

  /** Reads the hold's retained entry. Undefined for a receipt that a flush has removed. */
  decode(
    database: number,
    id: Uint8Array,
    found: NonNullable<ReturnType<RetainedTable["find"]>>,
  ): FoundHold | undefined {
    const { payload, endMs } = found;
    const user = readOwnerPrefix(payload);
    const [state, expiresAtMs] = [payload.u8() as HoldState, endMs - this.#retentionMs];
    const isFlushed = state === grantReceipt && payload.varint() !== this.#shard.flushes[database];
    const receipt = state === grantReceipt ? payload.source.slice(payload.position, payload.end) : undefined;
    if (isFlushed && !outlastsFlush(id, receipt as Uint8Array)) return undefined;
    if (state !== holdExpired)
      return { id: -1, state, user, openedAtMs: 0, receipt, expiresAtMs, contentBytes: 0, content: noContent };
    const [flushes, openedAtMs, contentBytes] = [payload.varint(), payload.varint(), payload.varint()];
    const inline = payload.source.subarray(payload.position, payload.end);
    const content = (): HoldContent => {
      this.#reader.reset(inline);
      const reader = inline.length > 0 ? this.#reader : this.#find(database + contentSpace, id)?.payload;
      invariant(reader !== undefined, "an expired hold has lost its content");
      if (inline.length === 0) reader.u8();
      const own = this.#afterSplits(id, holdContentCodec.read(reader), openedAtMs);
      return flushes === this.#shard.flushes[database] ? own : withoutNames(own);
    };
    return { id: -1, state, user, openedAtMs, receipt, expiresAtMs, contentBytes, content };
  }

  /** Starts the lookups on disk that {@link ClosedHolds.find} and the content of its result may need. */
  lookUp(lookups: Lookups, database: number, id: Uint8Array): void {
    const { retained, merge } = this.#shard;
    const lookUp = (space: number): boolean => {
      const { buffer, length } = this.#nameOf(space, id);
      return retained.lookUp(lookups, closedHoldPrefix, keySlot(id), buffer, 0, length);
    };
    // A long content gets to disk together with its hold, unless a merge has brought them in different records.
    if (lookUp(database) || merge.progress.hasImported) lookUp(database + contentSpace);
  }

  /** Returns the content as the primary entry of its spare parts, if a split has taken one of its counters away. */
  #afterSplits(id: Uint8Array, content: HoldContent, openedAtMs: number): HoldContent {
    const { slots } = this.#shard;
    if (slots === undefined || content.amounts.every(({ key }) => slots.has(keySlot(key)))) return content;
    return content.spread === null ? (spreadHold(id, content, `${openedAtMs}`)[0]?.content as HoldContent) : content;
  }

  /** Copies the beginning of a payload from a shard that counts its `flushes` differently. */
  importHead(firstOfName: number, payload: ByteReader, flushes: readonly number[], out: ByteWriter): void {
    const database = firstOfName - 1;
    if (database >= contentSpace) return;
    out.raw(readOwnerPrefix(payload));
    const state = payload.u8();
    out.u8(state);
    if (state !== holdExpired && state !== grantReceipt) return;
    out.varint(payload.varint() === flushes[database] ? (this.#shard.flushes[database] as number) : wasFlushed);
  }

  /** Reads no file: it runs between commands, where a damaged block would be a failure that nobody can void. */
  add(database: number, id: Uint8Array, hold: FoundHold): void {
    if (hold.state !== holdExpired) {
      const payload = this.#startPayload(hold);
      if (hold.receipt !== undefined) {
        payload.varint(this.#shard.flushes[database] as number);
        payload.raw(hold.receipt);
      }
      return this.#add(database, id, hold, 0);
    }
    const content = hold.content();
    this.#addExpired(database, id, hold, content);
    if (content.spread !== null) return;
    // A split cannot cut a retained entry, so the parts that it would make are written now. With the time in their
    // names, nothing finds them until this very hold names them.
    const spread = { type: "part", primary: id } as const;
    for (const { key, amounts } of sharesOfHold(id, content.amounts, `${hold.openedAtMs}`))
      if (key !== id) this.#addExpired(database, key, hold, { owner: content.owner, amounts, spread });
  }

  /** Stores bytes like a receipt until `untilMs`, without an entry among the holds. No journal may be open. */
  addReceipt(database: number, id: Uint8Array, receipt: Uint8Array, user: Uint8Array, untilMs: number): void {
    const expiresAtMs = untilMs - this.#retentionMs;
    const state = grantReceipt;
    this.add(database, id, {
      id: -1,
      state,
      user,
      openedAtMs: 0,
      receipt,
      expiresAtMs,
      contentBytes: 0,
      content: noContent,
    });
  }

  #addExpired(database: number, id: Uint8Array, hold: FoundHold, content: HoldContent): void {
    const encoded = this.#content;
    encoded.reset();
    holdContentCodec.write(encoded, content);
    const isInline = encoded.length <= inlineBytesMax;
    if (!isInline) {
      // It counts for no user: the entry of the hold counts its bytes.
      this.#payload.reset();
      this.#payload.u8(holdExpired);
      this.#payload.append(encoded);
      this.#add(database + contentSpace, id, hold, 0);
    }
    const payload = this.#startPayload(hold);
    payload.varint(this.#shard.flushes[database] as number);
    payload.varint(hold.openedAtMs);
    payload.varint(encoded.length);
    if (isInline) payload.append(encoded);
    this.#add(database, id, hold, hold.user.length > 0 ? encoded.length : 0);
  }

  #startPayload({ user, state }: FoundHold): ByteWriter {
    const payload = this.#payload;
    payload.reset();
    payload.raw(user);
    payload.u8(state);
    return payload;
  }

  #find(space: number, id: Uint8Array): ReturnType<RetainedTable["find"]> {
    const { buffer, length } = this.#nameOf(space, id);
    return this.#shard.retained.find(closedHoldPrefix, keySlot(id), buffer, 0, length);
  }

  #add(space: number, id: Uint8Array, { expiresAtMs }: FoundHold, replyBytes: number): void {
    const endMs = expiresAtMs + this.#retentionMs;
    const { buffer, length } = this.#nameOf(space, id);
    this.#shard.retained.add(closedHoldPrefix, keySlot(id), buffer, 0, length, endMs, replyBytes, this.#payload);
  }

  #nameOf(space: number, id: Uint8Array): ByteWriter {
    const name = this.#name;
    name.reset();
    name.u8(space + 1);
    name.raw(id);
    return name;
  }
}
