/**
 * Encodes commands: an operation, one of the three commands that contain operations, a step of a transaction over
 * shards, or a split of the shard.
 *
 * The deepest nesting is once > transaction > operation. The layout of once is fixed, so that a record builder can
 * write it without objects: `u8 opcode | id with length | terms (once-terms.ts) | command`.
 */
import { type ByteReader, type ByteWriter } from "@quipu/core";
import { readTermFields, termsOf, writeTerms } from "../common/once-terms.ts";
import { readSplit, writeSplit } from "../common/split-command.ts";
import { readOperation, writeOperation } from "../operations/operations.ts";
import { readStep, writeStep } from "./codec-steps.ts";
import { readOperations, readTogether, writeOperations, writeTogether } from "./codec-work.ts";
import type { Command, OnceCommand, SessionCommand } from "./command.ts";
import { isStep, opcodes } from "./opcodes.ts";

export function writeCommand(writer: ByteWriter, command: Command): void {
  switch (command.type) {
    case "transaction":
      writer.u8(opcodes.transaction);
      return writeTogether(writer, command);
    case "once":
      writeOnceHead(writer, command.id, 0, command.id.length, command.retentionMs, command.bornAtMs, termsOf(command));
      return writeCommand(writer, command.command);
    case "session":
      return writeSession(writer, command);
    case "split":
      writer.u8(opcodes.split);
      return writeSplit(writer, command);
    default:
      return isStep(command) ? writeStep(writer, command) : writeOperation(writer, command);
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

function writeSession(writer: ByteWriter, command: SessionCommand): void {
  writer.u8(opcodes.session);
  writer.bytesWithLength(command.session);
  writer.varint(command.expiresAtMs);
  writer.varint(command.number);
  writer.varint(command.lowestOpen);
  writeOperations(writer, command.operations);
}

/** Reads the next command. Its byte strings are views. Throws DecodeError. */
export function readCommand(reader: ByteReader): Command {
  const opcode = reader.u8();
  if (opcode === opcodes.once) {
    const id = reader.bytes();
    return { type: "once", id, ...readTermFields(reader), command: readOnceCommand(reader) };
  }
  if (opcode === opcodes.session) return readSession(reader);
  if (opcode === opcodes.transaction) return { type: "transaction", ...readTogether(reader) };
  if (opcode === opcodes.split) return readSplit(reader);
  return readStep(reader, opcode) ?? readOperation(reader, opcode);
}

/** Reads the inner command of a `once`. */
export function readOnceCommand(reader: ByteReader): OnceCommand["command"] {
  const opcode = reader.u8();
  return opcode === opcodes.transaction
    ? { type: "transaction", ...readTogether(reader) }
    : readOperation(reader, opcode);
}

function readSession(reader: ByteReader): SessionCommand {
  const session = reader.bytes();
  const expiresAtMs = reader.varint();
  const number = reader.varint();
  const lowestOpen = reader.varint();
  return { type: "session", session, expiresAtMs, number, lowestOpen, operations: readOperations(reader) };
}
