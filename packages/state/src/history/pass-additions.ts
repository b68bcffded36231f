/**
 * Skips additions to keys in other slots. They are most of a log, so this reads their bytes directly, without an object
 * for each. Unusual cases (long keys, large numbers, other commands) are left to the caller.
 */
import { type ByteReader, int64Narrow } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { systemDatabase } from "../common/codec-fields.ts";
import { allTerms, termBorn } from "../common/once-terms.ts";
import { opcodeRun, runCountOffset } from "../common/run-layout.ts";
import { opcodes } from "../record/opcodes.ts";

// The layout of a run with a narrow delta, from its first byte on.
const databaseOffset = 1;
const widthOffset = 6;
const lengthOffset = 11;
const keyOffset = 12;
/** A varint of this value or more has several bytes. */
const longVarint = 128;

/** The result of {@link passAdditions}. Reused. */
const passed = { commands: 0, /** Can exceed `commands`: a run is one command. */ additions: 0 };

/** Leaves the reader at the first command that may concern the slot, or after `commandsMax` commands. */
export function passAdditions(reader: ByteReader, slot: number, commandsMax: number): Readonly<typeof passed> {
  const { source: bytes, end } = reader;
  let at = reader.position;
  let [commands, additions] = [0, 0];
  while (commands < commandsMax) {
    const run = bytes[at] === opcodes.once ? afterOnceHead(bytes, at, end) : at;
    if (run + keyOffset > end || bytes[run] !== opcodeRun || bytes[run + widthOffset] !== int64Narrow) break;
    const length = bytes[run + lengthOffset] as number;
    const next = run + keyOffset + length;
    if (length >= longVarint || next > end || (bytes[run + databaseOffset] as number) >= systemDatabase) break;
    if (keySlot(bytes, run + keyOffset, next) === slot) break;
    additions += countOf(bytes, run + runCountOffset);
    commands++;
    at = next;
  }
  reader.reset(bytes, at, end);
  passed.commands = commands;
  passed.additions = additions;
  return passed;
}

function countOf(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16);
  return low + (bytes[at + 3] as number) * 2 ** 24;
}

/** Returns the offset of the command under an idempotency key, or `end` if the head is unusual. */
function afterOnceHead(bytes: Uint8Array, at: number, end: number): number {
  const idLength = bytes[at + 1] as number;
  if (at + 1 >= end || idLength >= longVarint) return end;
  const terms = afterVarint(bytes, at + 2 + idLength, end);
  if (terms >= end || (bytes[terms] as number) > allTerms) return end;
  return ((bytes[terms] as number) & termBorn) === 0 ? terms + 1 : afterVarint(bytes, terms + 1, end);
}

function afterVarint(bytes: Uint8Array, start: number, end: number): number {
  let at = start;
  while (at < end && (bytes[at] as number) >= longVarint) at++;
  return at + 1;
}
