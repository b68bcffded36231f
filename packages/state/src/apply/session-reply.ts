/**
 * The stored reply to a batch of an SDK session: `position with length | varint count | (u16 slot | u8 opcode |
 * outcome) for each operation`. If the shard is split, each half keeps the outcomes of its slots
 * (docs/design/sharding.md#splits).
 */
import { ByteReader, ByteWriter } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { itemsMax } from "@quipu/tables/common/codec-fields";
import { viewOutcome, writeOutcome } from "@quipu/tables/common/codec-outcome";
import { array, bytes, failure, one, type OutcomeValue } from "@quipu/tables/common/outcome";
import { eachKey, opcodeOf, type Operation } from "../operations/operations.ts";

/** Stands for the slot of an operation without keys. */
const noSlot = 0xffff;

const writer = new ByteWriter(256);
const reader = new ByteReader();

/**
 * Returns the slot of the operation's first key. In a cluster with several shards, this slot routes a repeated request
 * to the stored reply.
 */
function slotOf(operation: Operation): number {
  if ("key" in operation) return keySlot(operation.key);
  let slot: number | undefined;
  eachKey(operation, (_, key) => void (slot ??= keySlot(key)));
  return slot ?? noSlot;
}

export function encodeReply(
  position: Uint8Array,
  operations: readonly Operation[],
  outcomes: readonly OutcomeValue[],
): Uint8Array {
  writer.reset();
  writer.bytesWithLength(position);
  writer.varint(outcomes.length);
  for (const [at, outcome] of outcomes.entries()) {
    const operation = operations[at] as Operation;
    writer.u16(slotOf(operation));
    writer.u8(opcodeOf(operation));
    writeOutcome(writer, outcome);
  }
  return writer.copy();
}

/**
 * The reply to a repetition of the batch, with `replayed` 1. IDEMPOTENCY_MISMATCH if the repetition differs in the
 * number, the kinds or the slots of its operations: the stored outcomes would not fit them. Arguments are not compared,
 * because a fingerprint of each operation would slow down every batch.
 */
export function repeatReply(reply: Uint8Array, operations: readonly Operation[]): OutcomeValue {
  reader.reset(reply);
  const position = reader.bytes();
  if (reader.varint() !== operations.length) return failure("IDEMPOTENCY_MISMATCH");
  const outcomes: OutcomeValue[] = [];
  for (const operation of operations) {
    // Compare before decoding, so that a cheap operation cannot ask for the work of a long outcome.
    if (reader.u16() !== slotOf(operation) || reader.u8() !== opcodeOf(operation))
      return failure("IDEMPOTENCY_MISMATCH");
    outcomes.push(viewOutcome(reader));
  }
  return array([bytes(position), one, array(outcomes)]);
}

/**
 * Returns a reply with only the outcomes whose slots `has` accepts: `reply` itself if it accepts all, undefined if it
 * accepts none.
 */
export function cutReply(reply: Uint8Array, has: (slot: number | undefined) => boolean): Uint8Array | undefined {
  const { position, outcomes } = read(reply);
  const own = outcomes.filter(({ slot }) => has(slot === noSlot ? undefined : slot));
  if (own.length === outcomes.length && (own.length > 0 || has(undefined))) return reply;
  if (own.length === 0) return undefined;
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

interface Read {
  readonly position: Uint8Array;
  readonly outcomes: readonly { readonly slot: number; readonly opcode: number; readonly outcome: OutcomeValue }[];
}

function read(reply: Uint8Array): Read {
  reader.reset(reply);
  const position = reader.bytes().slice();
  const count = reader.itemCount(itemsMax, 4);
  const outcomes = Array.from({ length: count }, () => ({
    slot: reader.u16(),
    opcode: reader.u8(),
    outcome: viewOutcome(reader),
  }));
  return { position, outcomes };
}
