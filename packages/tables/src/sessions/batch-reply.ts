/**
 * The stored reply to a batch of an SDK session: `position with length | varint count | (u16 slot | u8 opcode | outcome)
 * for each operation`. If the shard is split, each half keeps the outcomes of its slots (docs/design/sharding.md#splits).
 * The position is empty while the batch is unfinished: each slot then has the outcomes of its first operations.
 */
import { ByteReader, ByteWriter } from "@quipu/core";
import { viewOutcome, writeOutcome } from "../common/codec-outcome.ts";
import type { OutcomeValue } from "../common/outcome.ts";

/** Stands for the slot of an operation without keys. */
export const noSlot = 0xffff;

/** The position of an unfinished batch. */
export const noPosition: Uint8Array = new Uint8Array(0);

export const isUnfinished = (reply: Uint8Array): boolean => reply[0] === 0;

const writer = new ByteWriter(256);
const reader = new ByteReader();

/**
 * Returns a reply with only the outcomes whose slots `has` accepts: `reply` itself if it accepts all, undefined if it
 * accepts none.
 */
export function cutReply(reply: Uint8Array, has: (slot: number | undefined) => boolean): Uint8Array | undefined {
  const { position, outcomes } = readReply(reply);
  const own = outcomes.filter(({ slot }) => has(slot === noSlot ? undefined : slot));
  if (own.length === outcomes.length && (own.length > 0 || has(undefined))) return reply;
  return own.length === 0 ? undefined : writeReply({ position, outcomes: own });
}

/** Adds the outcomes of `other` to a reply, except those of slots for which it has some. */
export function joinReplies(reply: Uint8Array, other: Uint8Array): Uint8Array {
  const { position, outcomes } = readReply(reply);
  const slots = new Set(outcomes.map(({ slot }) => slot));
  return writeReply({
    position: isUnfinished(other) ? noPosition : position,
    outcomes: [...outcomes, ...readReply(other).outcomes.filter(({ slot }) => !slots.has(slot))],
  });
}

export function writeReply({ position, outcomes: own }: BatchReply): Uint8Array {
  writer.reset();
  writer.bytesWithLength(position);
  writer.varint(own.length);
  for (const { slot, opcode, outcome } of own) {
    writer.u16(slot);
    writer.u8(opcode);
    writeOutcome(writer, outcome);
  }
  return writer.copy();
}

export interface BatchReply {
  readonly position: Uint8Array;
  readonly outcomes: readonly { readonly slot: number; readonly opcode: number; readonly outcome: OutcomeValue }[];
}

export function readReply(reply: Uint8Array): BatchReply {
  reader.reset(reply);
  const position = reader.bytes().slice();
  const count = reader.itemCount(reply.length, 4);
  const outcomes = Array.from({ length: count }, () => ({
    slot: reader.u16(),
    opcode: reader.u8(),
    outcome: viewOutcome(reader),
  }));
  return { position, outcomes };
}
