/**
 * The commands of a transaction over several shards (docs/design/transactions.md#commit). Its current coordinator
 * appends them to the logs of the participating shards. Each may come any number of times, from any node, in any order;
 * none takes effect twice. Their answers are in `answers.ts`.
 *
 *   two-phase      participants   prepare ───────────── finish ── forget
 *                  primary shard             decide ───────────── complete
 *                                            resolve, by any node that finds the deadline passed
 *
 *   three-phase    participants   prepare ── preCommit ── finish ── forget
 *                  (the primary shard is one)  attempt, preCommit: by a new coordinator
 */
import { type Codec, codec, invariant } from "@quipu/core";
import { keyFields, listOf, positionCodec } from "@quipu/tables/common/codec-fields";
import { outcomeCodec } from "@quipu/tables/common/codec-outcome";
import type { KeyName, Position } from "@quipu/tables/common/keys";
import {
  onceCodec,
  protocolCodec,
  slotsCodec,
  transactionIdCodec,
  type TransactionOnce,
} from "@quipu/tables/common/transaction-id";
import { type Operation, operationCodec } from "../operations/operations.ts";
import { isStepOpcode, opcodes } from "./opcodes.ts";

const { flag, int64, varint } = codec;

/** A watched key and the version that it must still have (WATCH). */
export interface Watch extends KeyName {
  readonly version: Position;
}

/**
 * A condition on a key. If it is not met, nothing of the transaction is done. Conditions are checked before the
 * operations. A missing counter counts as 0. A byte string meets only `exists`.
 */
const conditionCodec = codec.union("type", {
  exists: [0, { ...keyFields, expected: flag }],
  equals: [1, { ...keyFields, value: int64 }],
  atLeast: [2, { ...keyFields, value: int64 }],
  atMost: [3, { ...keyFields, value: int64 }],
  /** `key` names a lock, and `value` is the fencing token that holds it. Otherwise the error is FENCED. */
  locked: [4, { ...keyFields, value: int64 }],
});

export type Condition = codec.ValueOf<typeof conditionCodec>;

/** The work of a transaction on one shard. */
export interface BranchWork {
  readonly watches: readonly Watch[];
  readonly conditions: readonly Condition[];
  /** Each operation has one key, which is on this shard. */
  readonly operations: readonly Operation[];
  /** For each operation, its index in the whole transaction. Outcomes are put in order by it. */
  readonly indexes: readonly number[];
  /**
   * "all": if an operation fails, nothing is done (HTTP, SDK, MSETNX, RENAME). "each": the other operations are still
   * done, as in MULTI.
   */
  readonly atomicity: "all" | "each";
  /** With "all", from feature level 3: its holds share their counters with other transactions (`escrow.ts`). */
  readonly isInEscrow?: true | undefined;
}

/**
 * A restore promises this attempt for each prepared three-phase transaction, and higher attempts need the answers of all
 * participants. The cut may have the `finish` of one of them, and yet lack the pre-commits of a majority. If it has
 * none, no client has a reply yet, and the transaction is aborted: the original cluster may have done so after the cut.
 */
export const restoredAttempt: number = 2 ** 20;

export const operationsCodec = listOf(operationCodec);

/** The watches, conditions and operations that are applied together, at one position. */
export const togetherFields: codec.Fields<Omit<BranchWork, "indexes" | "isInEscrow">> = {
  watches: listOf(codec.struct<Watch>({ ...keyFields, version: positionCodec })),
  atomicity: codec.oneOf(["each", "all"]),
  conditions: listOf(conditionCodec),
  operations: operationsCodec,
};

export const togetherCodec = codec.struct(togetherFields);

const branchCodec = codec.struct({ ...togetherFields, atomicity: codec.oneOf(["each", "all", "escrow"]) });

/** The indexes follow the operations, without a count of their own. */
const workCodec: Codec<BranchWork> = {
  bytesMin: togetherCodec.bytesMin,
  write(writer, work) {
    invariant(work.indexes.length === work.operations.length, `${work.indexes.length} indexes of operations`);
    branchCodec.write(writer, work.isInEscrow === true ? { ...work, atomicity: "escrow" } : work);
    for (const index of work.indexes) writer.varint(index);
  },
  read(reader) {
    const { watches, conditions, atomicity, operations } = branchCodec.read(reader);
    const indexes = operations.map(() => reader.varint());
    if (atomicity !== "escrow") return { watches, conditions, atomicity, operations, indexes };
    return { watches, conditions, atomicity: "all", operations, indexes, isInEscrow: true };
  },
};

const stepHead = {
  transaction: transactionIdCodec,
  /** Log time, in ms. After it the transaction cannot be prepared or decided. */
  deadlineMs: varint,
};
const refusedOnce = codec.checked(onceCodec, (once) => once === null && "a refusal without an idempotency key");
const completed = codec.struct({
  transaction: transactionIdCodec,
  /**
   * The outcomes of all branches, by index. Null if there is no idempotency key, or if they are lost or too long for a
   * record: a retry then gets INDOUBT.
   */
  outcomes: codec.nullable(listOf(outcomeCodec)),
});

const prepareFields = {
  ...stepHead,
  /**
   * Start of the first attempt, in ms since the epoch. If two transactions conflict, the older one waits and the
   * younger one starts again (wait-die).
   */
  startedAtMs: varint,
  work: workCodec,
  protocol: protocolCodec,
  /** A slot of each participant, that of the primary shard first. Other nodes need them if the coordinator dies. */
  participants: slotsCodec,
  /**
   * If true, the branch keeps its outcomes after the finish, until `forget`, because another node may need them for the
   * reply.
   */
  remembers: flag,
  /** The idempotency key. Set only for the primary shard of a three-phase transaction, which gets no `decide`. */
  once: onceCodec,
};

/** The opcode and the fields of each step. */
export const stepVariants = {
  /** Asks a participant to vote, and to reserve its keys if it votes yes. */
  prepare: [opcodes.prepare, prepareFields],
  /**
   * Replaces the work of a prepared branch, and lets nobody have its keys in between. Unlike other steps, a coordinator sends
   * it only once, and only after it has the answer to the previous one.
   */
  amend: [
    opcodes.amend,
    {
      ...prepareFields,
      /** A log time. It is the same in all amendments of an attempt, so that unchanged operations compute the same again. */
      atMs: varint,
    },
  ],
  /** Two-phase: the primary shard does its work and decides, in one record. */
  decide: [
    opcodes.decide,
    {
      ...stepHead,
      /**
       * The log time at which all other participants had prepared; 0 if there are none. The primary shard's log time
       * advances at least to it. So if all logs are cut at one moment, each decision before the cut has its votes there
       * too.
       */
      preparedAtMs: varint,
      startedAtMs: varint,
      work: workCodec,
      /** A slot of each participant, as in {@link PrepareCommand}. */
      participants: slotsCodec,
      once: onceCodec,
    },
  ],
  /**
   * Asks the primary shard for its decision. If there is none, the shard aborts the transaction, and so rejects a late
   * `decide`.
   */
  resolve: [opcodes.resolve, stepHead],
  /** Three-phase: a new coordinator asks what was pre-committed, and for a promise to ignore lower attempts. */
  attempt: [
    opcodes.attempt,
    {
      ...stepHead,
      /** The attempt number, which is higher for each new coordinator. The first coordinator has 0. */
      attempt: varint,
    },
  ],
  /**
   * Three-phase: the proposed decision. It is final when a majority of the participants has accepted it under one
   * attempt.
   */
  preCommit: [
    opcodes.preCommit,
    {
      ...stepHead,
      attempt: varint,
      commit: flag,
      /**
       * The time for `finish`; 0 for an abort. It is part of the decision, so that every node that finishes the transaction
       * uses the same time. A restore relies on that.
       */
      decidedAtMs: varint,
    },
  ],
  /** Delivers the decision to a participant, whose reservations become values or are dropped. */
  finish: [
    opcodes.finish,
    {
      transaction: transactionIdCodec,
      /**
       * The transaction's deadline. An abort that arrives before its prepare is remembered until then, and refuses the
       * prepare.
       */
      deadlineMs: varint,
      commit: flag,
      /** The log time of the decision. The participant's log time advances at least to it. */
      decidedAtMs: varint,
    },
  ],
  /**
   * Tells the primary shard that every finish is durable. It builds the reply by the plan that came with its work,
   * stores that under the idempotency key, and keeps nothing else of the transaction.
   */
  complete: [opcodes.complete, { transactions: listOf(completed) }],
  /** Tells a participant that the primary shard has completed these transactions, so that it can drop their outcomes. */
  forget: [opcodes.forget, { transactions: listOf(transactionIdCodec) }],
  /**
   * Reports that a participant has refused a transaction under an idempotency key. The refusal is a reply like any other:
   * the primary shard stores it unless it already has one, and answers `replied` with the stored reply (or `pending`). So
   * a repeated request gets the reply of the first one, even if its watches or conditions now fail because the first one
   * was applied.
   */
  refuse: [
    opcodes.refuse,
    {
      transaction: transactionIdCodec,
      once: refusedOnce as Codec<TransactionOnce>,
      /** The refusal. OVERLOADED is not stored, so with it the step only looks for an earlier reply. */
      reply: outcomeCodec,
    },
  ],
} as const;

export type TransactionStep = codec.UnionOf<"type", typeof stepVariants>;

type Step<Type extends TransactionStep["type"]> = Extract<TransactionStep, { readonly type: Type }>;

export type PrepareCommand = Step<"prepare">;
export type AmendCommand = Step<"amend">;
export type DecideCommand = Step<"decide">;
export type RefuseCommand = Step<"refuse">;
export type ResolveCommand = Step<"resolve">;
export type AttemptCommand = Step<"attempt">;
export type PreCommitCommand = Step<"preCommit">;
export type FinishCommand = Step<"finish">;
export type CompleteCommand = Step<"complete">;
export type ForgetCommand = Step<"forget">;

/** True if the command is a step of a cross-shard transaction. */
export function isStep(command: { readonly type: string }): command is TransactionStep {
  return command.type in opcodes && isStepOpcode(opcodes[command.type as keyof typeof opcodes]);
}
