/** The tag of a request, which says how its reply is written: a format, a silent flag, and the number of the command. */
import type { RespWriter } from "@quipu/protocol";
import type { OutcomeValue } from "@quipu/state";
import { type ReplyFormat, writeReply } from "@quipu/state/redis";
import { encodedError } from "./refusal.ts";

/** Added to a tag for CLIENT REPLY OFF or SKIP. */
export const silentFlag = 8;
/**
 * The bits of a tag that hold the format and the silent flag. The bits above hold the command's number, for statistics.
 */
export const replyMask = 15;
const replyBits = 4;

/**
 * Returns the part of a tag that identifies a command; add it to a format. `number` is the number of the command's
 * statistics row.
 */
export function commandTag(number: number): number {
  return number << replyBits;
}

export function commandNumberOf(tag: number): number {
  return tag >>> replyBits;
}

/** Writes the reply for an outcome. An error is written with its details. */
export function writeOutcome(writer: RespWriter, outcome: OutcomeValue, format: ReplyFormat): void {
  writeReply(writer, outcome, format, writeError);
}

function writeError(writer: RespWriter, outcome: Extract<OutcomeValue, { readonly type: "error" }>): void {
  writer.raw(encodedError(outcome));
}
