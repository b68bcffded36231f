/**
 * Idempotency entries: the fingerprint of a request and its outcome, until they expire. The scope of an id is a slot.
 * They are retained entries with the payload `fingerprint | outcome | description, if there is one`.
 */
import type { ByteWriter } from "@quipu/core";
import { viewOutcome, writeOutcome } from "../common/codec-outcome.ts";
import type { Digest } from "../common/hash.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { allIdempotencyKeys, idempotencyPrefix } from "../retained/retained-entry.ts";
import type { RetainedTable } from "../retained/retained-table.ts";

export interface StoredReply {
  readonly fingerprint: Digest;
  readonly outcome: OutcomeValue;
  /** The description of the counter, if the request asked for one. */
  readonly description: OutcomeValue | undefined;
}

const fingerprintBytes = 8;

export class IdempotencyStore {
  readonly #table: RetainedTable;
  readonly #writer: ByteWriter;

  constructor(table: RetainedTable, writer: ByteWriter) {
    this.#table = table;
    this.#writer = writer;
  }

  /** Estimates the live entries of all, or of one user with its ended holds. Replicas may differ, so no outcome may depend on it. */
  sizeOf(owner: string = allIdempotencyKeys): number {
    return this.#table.sum(owner, "entries");
  }

  /** Like {@link IdempotencyStore.sizeOf}, for the bytes of replies that are more than a number, OK, nil or an error. */
  replyBytesOf(owner: string = allIdempotencyKeys): number {
    return this.#table.sum(owner, "replyBytes");
  }

  /** Returns the live entry of the id `bytes[start, end)`, if there is one. */
  find(slot: number, bytes: Uint8Array, start: number, end: number): StoredReply | undefined {
    const payload = this.#table.find(idempotencyPrefix, slot, bytes, start, end)?.payload;
    if (payload === undefined) return undefined;
    const fingerprint = { low: payload.u32() | 0, high: payload.u32() | 0 };
    const outcome = viewOutcome(payload);
    return { fingerprint, outcome, description: payload.remaining > 0 ? viewOutcome(payload) : undefined };
  }

  /** Adds an entry for an id that has no live one. */
  add(slot: number, bytes: Uint8Array, start: number, end: number, expiresAtMs: number, reply: StoredReply): void {
    const { fingerprint, outcome, description } = reply;
    const writer = this.#writer;
    writer.reset();
    writer.u32(fingerprint.low);
    writer.u32(fingerprint.high);
    writeOutcome(writer, outcome);
    if (description !== undefined) writeOutcome(writer, description);
    const { type } = outcome;
    const isShort =
      description === undefined &&
      (type === "integer" || type === "ok" || type === "nil" || (type === "error" && outcome.detail === undefined));
    const replyBytes = isShort ? 0 : writer.length - fingerprintBytes;
    this.#table.add(idempotencyPrefix, slot, bytes, start, end, expiresAtMs, replyBytes, writer);
  }
}
