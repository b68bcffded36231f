/**
 * Decides which commands of one caller have to keep their order. Usually these are the commands that name keys in the
 * same slot; `cross-shard-order.ts` makes them wait for each other. There are two exceptions:
 *
 * - Additions under an idempotency key need no order. Nor do the calls of the SDK on different holds.
 * - Q.SETTLE, Q.RELEASE and Q.EXTEND change counters that they do not name, so the router reads the hold first. If that
 *   does not reveal the counters, the command keeps its order with all others.
 */
import { keySlot } from "@quipu/routing";
import { type Command, isEscrowOperation, type Operation, operationsOf } from "@quipu/state";
import type { KnownHold } from "../transactions/hold-shares.ts";
import { firstOrderedQueue } from "./cross-shard-order.ts";

/**
 * True for a transaction of additions under an idempotency key. A client that retries under such a key does not rely on
 * the order of its connection, so these transactions do not wait for each other. Without a key they do, because each
 * reply has to include the additions before it.
 *
 * In a session, commands on holds count as additions: the SDK repeats a hold that an earlier release would have let in.
 */
export function commutes(command: Command): boolean {
  if (command.type !== "once" || command.command.type !== "transaction") return false;
  const { watches, conditions, operations } = command.command;
  const isOfSession = command.forgetsRefusals !== true;
  const mayPass = (each: Operation): boolean => each.type === "add" || (isOfSession && isEscrowOperation(each));
  return watches.length === 0 && conditions.length === 0 && operations.every(mayPass);
}

/** Returns the queues in which a command waits: its slots and, if it commutes, one for each of its holds. */
export function queuesOf(command: Command, slots: readonly number[]): readonly number[] {
  const holds = commutes(command)
    ? operationsOf(command)
        .filter(isEscrowOperation)
        .filter(({ type }) => type !== "add")
    : [];
  if (holds.length === 0) return slots;
  // Two holds with the same hash only wait for each other.
  const hashOf = (id: Uint8Array): number => id.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0) >>> 3;
  return [...slots, ...new Set(holds.map(({ key }) => firstOrderedQueue + hashOf(key)))];
}

/**
 * The most holds that the router reads for one command, which is as many as the SDK sends together, and the most bytes
 * of their counters. It has no budget of steps for this, and a hold may have long keys.
 */
export const holdsCheckedMax = 128;
export const holdBytesCheckedMax: number = 2 * 1024 * 1024;

/** Returns the distinct slots that a command names, and those of the counters of its holds. */
export function slotsWithHolds(named: readonly number[], holds: readonly KnownHold[]): readonly number[] {
  const slots = new Set(named);
  for (const { counters, parts } of holds) {
    for (const { key } of parts) slots.add(keySlot(key));
    for (const counter of counters) slots.add(keySlot(counter));
  }
  return [...slots];
}
