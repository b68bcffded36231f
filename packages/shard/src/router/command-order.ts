/**
 * Decides which commands of one caller have to keep their order. Usually these are the commands that name keys in the
 * same slot; `cross-shard-order.ts` makes them wait for each other. There are two exceptions:
 *
 * - Additions under an idempotency key need no order.
 * - Q.SETTLE, Q.RELEASE and Q.EXTEND change counters that they do not name, so the router reads the hold first. If that
 *   does not reveal the counters, the command keeps its order with all others.
 */
import { keySlot } from "@quipu/routing";
import type { Command } from "@quipu/state";
import type { KnownHold } from "../transactions/hold-shares.ts";

/**
 * True for a transaction of additions under an idempotency key. A client that retries under such a key does not rely on
 * the order of its connection, so these transactions do not wait for each other. Without a key they do, because each
 * reply has to include the additions before it.
 */
export function commutes(command: Command): boolean {
  if (command.type !== "once" || command.command.type !== "transaction") return false;
  const { watches, conditions, operations } = command.command;
  return watches.length === 0 && conditions.length === 0 && operations.every(({ type }) => type === "add");
}

/**
 * The maximum number of holds that the router reads for one command. It has no budget of steps for this, and a hold may
 * have long keys.
 */
export const holdsCheckedMax = 16;

/** Returns the distinct slots that a command names, and those of the counters of its holds. */
export function slotsWithHolds(named: readonly number[], holds: readonly KnownHold[]): readonly number[] {
  const slots = new Set(named);
  for (const { counters, parts } of holds) {
    for (const { key } of parts) slots.add(keySlot(key));
    for (const counter of counters) slots.add(keySlot(counter));
  }
  return [...slots];
}
