/**
 * Encodes commands: an operation, one of the three commands that contain operations, a step of a transaction over
 * shards, or a split or merge of the shard.
 *
 * The deepest nesting is once > transaction > operation. The layout of once is fixed, so that a record builder can
 * write it without objects: `u8 opcode | id with length | terms (once-terms.ts) | command`.
 */
import { type ByteReader, type ByteWriter, codec } from "@quipu/core";
import { readTermFields, termsOf, writeTerms } from "@quipu/tables/common/once-terms";
import { mergeCodec } from "@quipu/tables/common/merge-command";
import { splitCodec } from "@quipu/tables/common/split-command";
import { type Operation, readOperation, writeOperation } from "../operations/operations.ts";
import type { Command, OnceCommand, TransactionCommand } from "./command.ts";
import { isStepOpcode, opcodes } from "./opcodes.ts";
import {
  isStep,
  operationsCodec,
  stepVariants,
  togetherCodec,
  togetherFields,
  type TransactionStep,
} from "./step-commands.ts";

const { varint } = codec;

/** All commands but operations and `once`. The commit protocol of a transaction is not encoded: only routers use it. */
const compoundCodec = codec.union<Exclude<Command, Operation | OnceCommand>>("type", {
  session: [
    opcodes.session,
    { session: codec.bytes, expiresAtMs: varint, number: varint, lowestOpen: varint, operations: operationsCodec },
  ],
  transaction: [
    opcodes.transaction,
    codec.variant<Omit<TransactionCommand, "protocol">, "type">("type", "transaction", togetherFields),
  ],
  split: [opcodes.split, splitCodec],
  merge: [opcodes.merge, mergeCodec],
  ...stepVariants,
});

export function writeCommand(writer: ByteWriter, command: Command): void {
  switch (command.type) {
    case "once":
      writeOnceHead(writer, command.id, 0, command.id.length, command.retentionMs, command.bornAtMs, termsOf(command));
      return writeCommand(writer, command.command);
    case "session":
    case "split":
    case "merge":
    case "transaction":
      return compoundCodec.write(writer, command);
    default:
      return isStep(command) ? compoundCodec.write(writer, command) : writeOperation(writer, command);
  }
}

/** Writes the fields of a `once` command that precede its inner command. */
export function writeOnceHead(
  writer: ByteWriter,
  id: Uint8Array,
  idStart: number,
  idEnd: number,
  retentionMs: number,
  bornAtMs: number | null,
  terms: number,
): void {
  writer.u8(opcodes.once);
  writer.bytesWithLength(id, idStart, idEnd);
  writeTerms(writer, retentionMs, bornAtMs, terms);
}

/** Reads the next command. Its byte strings are views. Throws DecodeError. */
export function readCommand(reader: ByteReader): Command {
  const opcode = reader.u8();
  if (opcode === opcodes.once) {
    const id = reader.bytes();
    return { type: "once", id, ...readTermFields(reader), command: readOnceCommand(reader) };
  }
  return compoundCodec.variantWithTag(opcode)?.body.read(reader) ?? readOperation(reader, opcode);
}

/** Reads a step whose opcode is already read. Undefined if the opcode is not that of a step. */
export function readStep(reader: ByteReader, opcode: number): TransactionStep | undefined {
  if (!isStepOpcode(opcode)) return undefined;
  return compoundCodec.variantWithTag(opcode)?.body.read(reader) as TransactionStep | undefined;
}

/** Reads the inner command of a `once`. */
export function readOnceCommand(reader: ByteReader): OnceCommand["command"] {
  const opcode = reader.u8();
  return opcode === opcodes.transaction
    ? { type: "transaction", ...togetherCodec.read(reader) }
    : readOperation(reader, opcode);
}
