/** Encodes batches. */
import { invariant } from "@quipu/core";
import { appendCommand, type RespWriter } from "@quipu/protocol";
import type { Batch } from "./batch.ts";

/** Encodes a batch with its session and number; the bytes are the same each time. */
export function writeNumbered(out: RespWriter, batch: Batch): void {
  const { body, session } = batch;
  invariant(body !== undefined, "a batch is sent before it is sealed");
  invariant(session !== undefined, "a batch is sent before it has a number");
  out.arrayHeader(4 + batch.words);
  out.bulkText("Q.BATCH");
  out.bulkText(session.id);
  out.bulkInteger(batch.number);
  out.bulkInteger(batch.lowestOpen);
  out.raw(body);
}

/** Encodes a batch that is one complete command, without a session; the bytes are the same each time. */
export function writeWhole(out: RespWriter, { body, words }: Batch): void {
  invariant(body !== undefined, "a command is sent before it is sealed");
  out.arrayHeader(words);
  out.raw(body);
}

/**
 * Encodes reads as plain GETs. Reads that follow no write of this client need no number, because repeating them is
 * harmless.
 */
export function writeReads(out: RespWriter, keys: readonly string[]): void {
  for (const key of keys) appendCommand(out, ["GET", key]);
}
