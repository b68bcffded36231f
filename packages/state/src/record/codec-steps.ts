/** Encodes the steps of a transaction: opcode, transaction id, then the fields of the step. */
import { type ByteReader, type ByteWriter, DecodeError, unreachable } from "@quipu/core";
import { itemsMax, readFlag, writeFlag, writeItemCount } from "../common/codec-fields.ts";
import { readOutcome, writeOutcome } from "../common/codec-outcome.ts";
import {
  readOnce,
  readProtocol,
  readSlots,
  readTransactionId,
  type TransactionId,
  transactionIdBytesMin,
  writeOnce,
  writeSlots,
  writeTransactionId,
} from "../common/transaction-id.ts";
import { readWork, writeWork } from "./codec-work.ts";
import { opcodes } from "./opcodes.ts";
import type {
  CompleteCommand,
  DecideCommand,
  ForgetCommand,
  PrepareCommand,
  RefuseCommand,
  TransactionStep,
} from "./step-commands.ts";

export function writeStep(writer: ByteWriter, step: TransactionStep): void {
  writer.u8(opcodes[step.type]);
  if (step.type === "complete") return writeComplete(writer, step);
  if (step.type === "forget") return writeForget(writer, step);
  writeTransactionId(writer, step.transaction);
  if (step.type === "refuse") {
    writeOnce(writer, step.once);
    return writeOutcome(writer, step.reply);
  }
  writer.varint(step.deadlineMs);
  switch (step.type) {
    case "prepare":
      writer.varint(step.startedAtMs);
      writeWork(writer, step.work);
      writer.u8(step.protocol === "two" ? 2 : 3);
      writeSlots(writer, step.participants);
      writeFlag(writer, step.remembers);
      return writeOnce(writer, step.once);
    case "decide":
      writer.varint(step.preparedAtMs);
      writer.varint(step.startedAtMs);
      writeWork(writer, step.work);
      writeSlots(writer, step.participants);
      return writeOnce(writer, step.once);
    case "resolve":
      return;
    case "attempt":
      return writer.varint(step.attempt);
    case "preCommit":
      writer.varint(step.attempt);
      writeFlag(writer, step.commit);
      return writer.varint(step.decidedAtMs);
    case "finish":
      writeFlag(writer, step.commit);
      return writer.varint(step.decidedAtMs);
    default:
      return unreachable(step);
  }
}

/**
 * Reads a step whose opcode is already read. Undefined if the opcode is not that of a step. Avoids object spreads,
 * which are slow, because every replica reads every step.
 */
export function readStep(reader: ByteReader, opcode: number): TransactionStep | undefined {
  if (opcode === opcodes.complete) return readComplete(reader);
  if (opcode === opcodes.forget) return readForget(reader);
  if (opcode === opcodes.refuse) return readRefuse(reader);
  if (opcode < opcodes.prepare || opcode > opcodes.forget) return undefined;
  const transaction = readTransactionId(reader);
  const deadlineMs = reader.varint();
  switch (opcode) {
    case opcodes.prepare:
      return readPrepare(reader, transaction, deadlineMs);
    case opcodes.decide:
      return readDecide(reader, transaction, deadlineMs);
    case opcodes.resolve:
      return { type: "resolve", transaction, deadlineMs };
    case opcodes.attempt:
      return { type: "attempt", transaction, deadlineMs, attempt: reader.varint() };
    case opcodes.preCommit:
      return {
        type: "preCommit",
        transaction,
        deadlineMs,
        attempt: reader.varint(),
        commit: readFlag(reader),
        decidedAtMs: reader.varint(),
      };
    default:
      return { type: "finish", transaction, deadlineMs, commit: readFlag(reader), decidedAtMs: reader.varint() };
  }
}

function readDecide(reader: ByteReader, transaction: TransactionId, deadlineMs: number): DecideCommand {
  const preparedAtMs = reader.varint();
  const startedAtMs = reader.varint();
  const work = readWork(reader);
  const participants = readSlots(reader);
  const once = readOnce(reader);
  return { type: "decide", transaction, deadlineMs, startedAtMs, work, participants, once, preparedAtMs };
}

function readPrepare(reader: ByteReader, transaction: TransactionId, deadlineMs: number): PrepareCommand {
  const startedAtMs = reader.varint();
  const work = readWork(reader);
  const protocol = readProtocol(reader);
  const participants = readSlots(reader);
  const remembers = readFlag(reader);
  const once = readOnce(reader);
  return { type: "prepare", transaction, deadlineMs, startedAtMs, work, protocol, participants, remembers, once };
}

function readRefuse(reader: ByteReader): RefuseCommand {
  const transaction = readTransactionId(reader);
  const once = readOnce(reader);
  if (once === null) throw new DecodeError("a refusal without an idempotency key");
  return { type: "refuse", transaction, once, reply: readOutcome(reader) };
}

function writeComplete(writer: ByteWriter, step: CompleteCommand): void {
  writeItemCount(writer, step.transactions.length);
  for (const { transaction, reply } of step.transactions) {
    writeTransactionId(writer, transaction);
    writeFlag(writer, reply !== null);
    if (reply !== null) writeOutcome(writer, reply);
  }
}

function readComplete(reader: ByteReader): CompleteCommand {
  const count = reader.itemCount(itemsMax, transactionIdBytesMin + 1);
  const transactions: { transaction: TransactionId; reply: CompleteCommand["transactions"][number]["reply"] }[] = [];
  for (let index = 0; index < count; index++) {
    const transaction = readTransactionId(reader);
    transactions.push({ transaction, reply: readFlag(reader) ? readOutcome(reader) : null });
  }
  return { type: "complete", transactions };
}

function writeForget(writer: ByteWriter, step: ForgetCommand): void {
  writeItemCount(writer, step.transactions.length);
  for (const transaction of step.transactions) writeTransactionId(writer, transaction);
}

function readForget(reader: ByteReader): ForgetCommand {
  const count = reader.itemCount(itemsMax, transactionIdBytesMin);
  const transactions: TransactionId[] = [];
  for (let index = 0; index < count; index++) transactions.push(readTransactionId(reader));
  return { type: "forget", transactions };
}
