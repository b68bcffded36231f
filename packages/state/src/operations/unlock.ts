/**
 * Q.UNLOCK: releases a lock, or leaves its wait queue. integer 1; 0 if the token neither holds the lock nor waits for
 * it.
 */
import { codec } from "@quipu/core";
import { lockOfCommand } from "../access/present-lock.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { one, zero } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface Unlock extends KeyName {
  readonly type: "unlock";
  readonly token: number;
}

export const unlock: WriteKind<Unlock> = {
  opcode: 51,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  encoding: { ...keyFields, token: codec.varint },
  apply(state, operation) {
    const lock = lockOfCommand(state, operation);
    if (lock === undefined) return zero;
    return state.locks.leave(lock, operation.token, state) === "nothing" ? zero : one;
  },
};
