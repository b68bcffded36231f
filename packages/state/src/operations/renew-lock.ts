/**
 * Q.RENEW: extends the lease of a lock, counted from now; never shortens it. integer, the new end of the lease | error
 * FENCED if the lock is lost.
 */
import { codec } from "@quipu/core";
import { fenced, holderOf, lockOfCommand } from "../access/present-lock.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, integer } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface RenewLock extends KeyName {
  readonly type: "renewLock";
  readonly token: number;
  readonly leaseMs: number;
}

export const renewLock: WriteKind<RenewLock> = {
  opcode: 52,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  encoding: { ...keyFields, token: codec.varint, leaseMs: codec.varint },
  apply(state, operation) {
    const { token, leaseMs } = operation;
    if (leaseMs === 0 || leaseMs > state.limits.lockTimeMaxMs) return failure("INVALID_ARGUMENT");
    const lock = lockOfCommand(state, operation);
    const holder = holderOf(lock, token);
    if (lock === undefined || holder === undefined) return fenced(operation, token);
    return integer(state.locks.renew(lock, holder, leaseMs, state));
  },
};
