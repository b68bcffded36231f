/**
 * Asks if a waiting request has got its lock. integer 1: it holds the lock | integer 0: it waits | nil: neither,
 * because its wait or its lease has ended.
 *
 * As a standalone command it is answered when the lock is granted, or after a short time with 0 (see
 * {@link MachineLimits.lockAnswerMs}). The client's node then asks again. So a node that fails leaves no waiters
 * behind.
 */
import { codec } from "@quipu/core";
import { holderOf, lockOfCommand } from "../access/present-lock.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { nil, one, zero } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface AwaitLock extends KeyName {
  readonly type: "awaitLock";
  readonly token: number;
}

export const awaitLock: WriteKind<AwaitLock> = {
  opcode: 53,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  encoding: { ...keyFields, token: codec.varint },
  apply(state, operation) {
    const lock = lockOfCommand(state, operation);
    if (holderOf(lock, operation.token) !== undefined) return one;
    return lock?.waiters.some(({ token }) => token === operation.token) === true ? zero : nil;
  },
};
