/**
 * Commands that a record contains: single operations, commands that contain operations, and steps of transactions over
 * shards.
 */
import { defaultLimits } from "@quipu/tables/common/limits";
import type { MergeCommand } from "@quipu/tables/common/merge-command";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import type { CommitProtocol } from "@quipu/tables/common/transaction-id";
import { type Operation, returnsValues, stepsMaxOf } from "../operations/operations.ts";
import { type Condition, isStep, type TransactionStep, type Watch } from "./step-commands.ts";

/**
 * Several operations that are applied at one position. Returns an array of outcomes; nil if a watched key changed;
 * error PRECONDITION_FAILED if a condition is not met, and nothing is done. With `atomicity` "each", as in MULTI …
 * EXEC, one operation's error does not undo the others. With "all", an error undoes everything and is the outcome.
 */
export interface TransactionCommand {
  readonly type: "transaction";
  readonly watches: readonly Watch[];
  readonly conditions: readonly Condition[];
  readonly atomicity: "all" | "each";
  readonly operations: readonly Operation[];
  /** The commit protocol to use over several shards, instead of the node's default. Not logged. */
  readonly protocol?: CommitProtocol;
}

/** Returns the atomicity of a transaction that only gives one operation its conditions. A limited bucket keeps its reply. */
export function atomicityAlone({ type }: Operation): TransactionCommand["atomicity"] {
  return type === "throttle" ? "each" : "all";
}

/** A command under an idempotency key. A repetition gets the first outcome. */
export interface OnceCommand {
  readonly type: "once";
  /** The caller's key; its scope is the lowest slot among the keys of `command` (no keys: slot 0). */
  readonly id: Uint8Array;
  readonly retentionMs: number;
  /**
   * The time at which the client created the id (UUIDv7, `AT ms`), or null. If that is longer ago than the retention,
   * the command gets IDEMPOTENCY_EXPIRED.
   */
  readonly bornAtMs: number | null;
  /**
   * If set, refusals are kept only for `idempotencyRefusalRetentionMs`; after that, the same request is applied again.
   * SDK sessions do not set this: they tell their users that nothing was done, so a late copy of the request must not
   * be applied.
   */
  readonly forgetsRefusals?: true;
  /**
   * If set, the reply also describes the counter right after the change: array [outcome, description, replayed 0 | 1].
   * A refusal has no description. The flag is not part of the request's identity, so a repetition may differ in it.
   */
  readonly describes?: true;
  readonly command: Operation | TransactionCommand;
}

/**
 * Q.BATCH: one numbered batch of an SDK session (RIFL). array [position text, replayed 0|1, array of outcomes] | error.
 */
export interface SessionCommand {
  readonly type: "session";
  readonly session: Uint8Array;
  /** Absolute expiry in log time, which belongs to the session's identity. */
  readonly expiresAtMs: number;
  readonly number: number;
  /** The lowest number whose reply the client has not seen; replies below it are dropped. */
  readonly lowestOpen: number;
  readonly operations: readonly Operation[];
}

export type Command = Operation | TransactionCommand | OnceCommand | SessionCommand | SlotChange | TransactionStep;

/** The commands that change the slots of a shard. Only nodes send them, and each is alone in its record. */
export type SlotChange = SplitCommand | MergeCommand;

export function isSlotChange(command: Command): command is SlotChange {
  return command.type === "split" || command.type === "merge";
}

/**
 * The time that one key takes, in steps, although keys are not charged to the budget. Commands with fewer than
 * `costlyKeysMin` keys are not worth counting.
 */
const keySteps = 60;
const costlyKeysMin = 1_024;
/** The steps from which a command has the full cost: about 100 ms. */
const costlySteps = 1_000_000;

/** Estimates the longest time that the command may take, from 0 to 1, where 1 is a million steps or more. */
export function costOf(command: Command): number {
  let steps = 0;
  const isReplyStored = command.type === "once" || command.type === "session";
  for (const operation of operationsOf(command)) {
    steps += stepsMaxOf(operation);
    if (isReplyStored && returnsValues(operation))
      steps += keyCountOf(operation) * stepsToStore(defaultLimits.valueBytesMax);
  }
  return Math.min(1, steps / costlySteps + costOfKeys(command));
}

/** Returns the time that it takes to copy and hash a reply of this size, in steps. */
export function stepsToStore(replyBytes: number): number {
  return replyBytes >> 4;
}

/** The part of {@link costOf} that is certain, because it depends on the number of keys. May be more than 1. */
export function costOfKeys(command: Command): number {
  // A session's batches are the usual way to send many commands, and stay fast only if several are in progress.
  if (command.type === "session") return 0;
  let keys = 0;
  for (const operation of operationsOf(command)) keys += keyCountOf(operation);
  return keys < costlyKeysMin ? 0 : (keys * keySteps) / costlySteps;
}

/** Returns roughly the number of keys that the operation names. */
function keyCountOf(operation: Operation): number {
  if ("keys" in operation) return operation.keys.length;
  if ("pairs" in operation) return operation.pairs.length;
  if ("entries" in operation) return operation.entries.length;
  return operation.type === "hold" ? operation.amounts.length : 1;
}

/** True if applying the command may look up an idempotency key or an ended hold, which may be on disk. */
export function mayLookUp(command: Command): boolean {
  return isStep(command) || lookupCountOf(command) > 0;
}

/** Returns the number of idempotency keys and holds that a client's command names. */
export function lookupCountOf(command: Command): number {
  let count = command.type === "once" ? 1 : 0;
  for (const operation of operationsOf(command))
    count += operation.type === "importSlot" ? operation.entries.length : Number(namesHold(operation));
  return count;
}

const withLookups = [
  "hold",
  "settle",
  "release",
  "extend",
  "followPrimary",
  "holdHead",
  "holdInfo",
  "grant",
  "revoke",
  "newPeriod",
  "admit",
  "report",
  "followPass",
  "passHead",
] as const;
const typesWithLookups: ReadonlySet<string> = new Set(withLookups);

/** True if the operation names a hold, or an id whose receipt is stored like an ended hold. */
export function namesHold(
  operation: Operation,
): operation is Extract<Operation, { readonly type: (typeof withLookups)[number] }> {
  return typesWithLookups.has(operation.type);
}

/** The operations in a command. */
export function operationsOf(command: Command): readonly Operation[] {
  if (command.type === "once") return operationsOf(command.command);
  if ("operations" in command) return command.operations;
  if (isSlotChange(command)) return [];
  if (isStep(command)) return "work" in command ? command.work.operations : [];
  return [command];
}
