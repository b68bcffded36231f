/**
 * Encodes commands: an operation, one of the three commands that contain operations, a step of a transaction over
 * shards, or a split or merge of the shard.
 *
 * The deepest nesting is once > transaction > operation. The layout of once is fixed, so that a record builder can
 * write it without objects: `u8 opcode | id with length | terms (once-terms.ts) | command`.
 */
import { type ByteReader, type ByteWriter, type Codec, codec, invariant } from "@quipu/core";
import { keyFields, listOf, positionCodec } from "@quipu/tables/common/codec-fields";
import { outcomeCodec } from "@quipu/tables/common/codec-outcome";
import { readTermFields, termsOf, writeTerms } from "@quipu/tables/common/once-terms";
import { mergeCodec } from "@quipu/tables/common/merge-command";
import { splitCodec } from "@quipu/tables/common/split-command";
import {
  onceCodec,
  protocolCodec,
  slotsCodec,
  transactionIdCodec,
  type TransactionOnce,
} from "@quipu/tables/common/transaction-id";
import { type Operation, operationCodec, readOperation, writeOperation } from "../operations/operations.ts";
import type { Command, OnceCommand, TransactionCommand } from "./command.ts";
import { isStep, isStepOpcode, opcodes } from "./opcodes.ts";
import type { BranchWork, CompleteCommand, Condition, TransactionStep, Watch } from "./step-commands.ts";

const { flag, int64, varint } = codec;

const operationsCodec = listOf(operationCodec);

/** The watches, conditions and operations that are applied together, at one position. */
const togetherFields: codec.Fields<Omit<BranchWork, "indexes">> = {
  watches: listOf(codec.struct<Watch>({ ...keyFields, version: positionCodec })),
  atomicity: codec.oneOf(["each", "all"]),
  conditions: listOf(
    codec.union<Condition>("type", {
      exists: [0, { ...keyFields, expected: flag }],
      equals: [1, { ...keyFields, value: int64 }],
      atLeast: [2, { ...keyFields, value: int64 }],
      atMost: [3, { ...keyFields, value: int64 }],
      locked: [4, { ...keyFields, value: int64 }],
    }),
  ),
  operations: operationsCodec,
};

const togetherCodec = codec.struct(togetherFields);

/** The indexes follow the operations, without a count of their own. */
const workCodec: Codec<BranchWork> = {
  bytesMin: togetherCodec.bytesMin,
  write(writer, work) {
    invariant(work.indexes.length === work.operations.length, `${work.indexes.length} indexes of operations`);
    togetherCodec.write(writer, work);
    for (const index of work.indexes) writer.varint(index);
  },
  read(reader) {
    const { watches, conditions, atomicity, operations } = togetherCodec.read(reader);
    return { watches, conditions, atomicity, operations, indexes: operations.map(() => reader.varint()) };
  },
};

const stepHead = { transaction: transactionIdCodec, deadlineMs: varint };
const refusedOnce = codec.checked(onceCodec, (once) => once === null && "a refusal without an idempotency key");
const completed = codec.struct<CompleteCommand["transactions"][number]>({
  transaction: transactionIdCodec,
  outcomes: codec.nullable(listOf(outcomeCodec)),
});

const prepareFields = {
  ...stepHead,
  startedAtMs: varint,
  work: workCodec,
  protocol: protocolCodec,
  participants: slotsCodec,
  remembers: flag,
  once: onceCodec,
};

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
  prepare: [opcodes.prepare, prepareFields],
  amend: [opcodes.amend, { ...prepareFields, atMs: varint }],
  decide: [
    opcodes.decide,
    {
      ...stepHead,
      preparedAtMs: varint,
      startedAtMs: varint,
      work: workCodec,
      participants: slotsCodec,
      once: onceCodec,
    },
  ],
  resolve: [opcodes.resolve, stepHead],
  attempt: [opcodes.attempt, { ...stepHead, attempt: varint }],
  preCommit: [opcodes.preCommit, { ...stepHead, attempt: varint, commit: flag, decidedAtMs: varint }],
  finish: [opcodes.finish, { ...stepHead, commit: flag, decidedAtMs: varint }],
  complete: [opcodes.complete, { transactions: listOf(completed) }],
  forget: [opcodes.forget, { transactions: listOf(transactionIdCodec) }],
  refuse: [
    opcodes.refuse,
    { transaction: transactionIdCodec, once: refusedOnce as Codec<TransactionOnce>, reply: outcomeCodec },
  ],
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
