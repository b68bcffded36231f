/** A change of one key, and what the log says about who made it. */
import type { Int64, Lsn } from "@quipu/core";
import { hashNameOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { withoutOwner } from "@quipu/tables/common/owners";
import { compareBytes } from "@quipu/tables/common/store-key";
import { transactionText } from "@quipu/tables/common/transaction-id";
import { eachKey, isOnDatabase, isRead, type Operation } from "../operations/operations.ts";
import { type Command, operationsOf, type SessionCommand } from "../record/command.ts";
import { isStep } from "../record/opcodes.ts";

export interface HoldName {
  readonly id: Uint8Array;
  /** Null if the hold has no owner, or was opened before the history begins. */
  readonly owner: Uint8Array | null;
}

export interface ChangeCause {
  /**
   * The operation on the key. "end" means that an expiry or a deadline was reached; "unknown" means that records are
   * missing.
   */
  readonly type: Operation["type"] | "transaction" | "end" | "unknown";
  /** The user who sent the request. Null if no user did, or the log does not say. */
  readonly user: string | null;
  /** The idempotency key of the request. */
  readonly request: Uint8Array | null;
  readonly session: Pick<SessionCommand, "session" | "number"> | null;
  /** The id of the cross-shard transaction, or null. */
  readonly transaction: string | null;
  readonly holds: readonly HoldName[];
}

export interface KeyChange {
  readonly position: Lsn;
  /** Log time. */
  readonly atMs: number;
  /** The node that wrote the record. */
  readonly node: number;
  readonly cause: ChangeCause;
  /**
   * The number of requests in this change. Additions of one user without an idempotency key are merged if they came
   * together.
   */
  readonly requests: number;
  /** The values before and after the change. Null if the key did not exist. */
  readonly before: Int64 | Uint8Array | null;
  readonly after: Int64 | Uint8Array | null;
  /** The part of the value that open holds have reserved after the change. */
  readonly held: bigint;
}

const nobody = { user: null, request: null, session: null, transaction: null, holds: [] } as const;
export const ofTime: ChangeCause = { type: "end", ...nobody };
export const ofAddition: ChangeCause = { type: "add", ...nobody };
export const ofGap: ChangeCause = { type: "unknown", ...nobody };

/**
 * Returns the cause of a change by `command`, with copies of its byte strings, which are views. `user` counts only if
 * the command can change the key, because the key may also expire during a command on other keys.
 */
export function causeOf(command: Command, name: KeyName, user: string | null): ChangeCause {
  const isByUser = user !== null && operationsOf(command).some((operation) => mayChange(operation, name));
  return { ...causeIn(command, name), user: isByUser ? user : null };
}

function mayChange(operation: Operation, name: KeyName): boolean {
  if (isRead(operation)) return false;
  // These do not name the counters that they change.
  if (operation.type === "settle" || operation.type === "release" || isOnDatabase(operation)) return true;
  return doesName(operation, name) || doesName(operation, hashNameOf(name));
}

function causeIn(command: Command, name: KeyName): ChangeCause {
  if (command.type === "once") return { ...causeIn(command.command, name), request: withoutOwner(command.id) };
  if (command.type === "split") return ofTime;
  if (command.type === "session") {
    const { session, number, operations } = command;
    return { ...causeOfAll(operations, name), session: { session: withoutOwner(session), number } };
  }
  if (command.type === "transaction") return causeOfAll(command.operations, name);
  if (!isStep(command)) return causeOfAll([command], name);
  const transaction = "transaction" in command ? transactionText(command.transaction) : null;
  const request = "once" in command && command.once !== null ? withoutOwner(command.once.id) : null;
  const cause = "work" in command ? causeOfAll(command.work.operations, name) : ofTransaction;
  return { ...cause, request, transaction };
}

const ofTransaction: ChangeCause = { type: "transaction", ...nobody };

/**
 * Returns the cause from the first operation that names the key, or the hash of a field. Falls back to the first
 * operation, since a hold can be settled without naming its counters.
 */
function causeOfAll(operations: readonly Operation[], name: KeyName): ChangeCause {
  const found =
    operations.find((operation) => doesName(operation, name)) ??
    operations.find((operation) => doesName(operation, hashNameOf(name))) ??
    operations[0];
  if (found === undefined) return ofTransaction;
  return { type: found.type, ...nobody, holds: holdOf(found) };
}

function holdOf(operation: Operation): readonly HoldName[] {
  switch (operation.type) {
    case "hold":
      return [{ id: operation.key.slice(), owner: operation.owner?.slice() ?? null }];
    case "settle":
    case "release":
      return [{ id: operation.key.slice(), owner: null }];
    default:
      return [];
  }
}

function doesName(operation: Operation, name: KeyName): boolean {
  let isNamed = false;
  eachKey(operation, (database, key) => {
    isNamed ||= database === name.database && compareBytes(key, name.key) === 0;
  });
  return isNamed;
}
