/**
 * Prepares commands on holds so that they share their counters with other transactions, as additions do
 * (docs/design/transactions.md#holds-in-escrow). The prepare checks each command, claims its hold, and reserves what it
 * takes beyond that hold. The finish applies it.
 */
import { ByteReader, ByteWriter, invariant, OutOfSteps } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { keyText } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { Amount } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { noRoom, type Reservation, type ReservedRoom } from "@quipu/tables/transactions/branch";
import { refusalOfAdd } from "../access/apply-run.ts";
import { excessOf } from "../holds/further-amounts.ts";
import { isAdmittedInFull, openDecidedHold } from "../holds/open-hold.ts";
import { settleHold } from "../holds/settle-hold.ts";
import { releaseHold } from "../operations/holds.ts";
import { readOperation, writeOperation } from "../operations/operations.ts";
import type { EscrowOperation } from "./needs.ts";

/** More than any command on a hold can spend. */
const unlimitedSteps = 2 ** 30;

const writer = new ByteWriter(256);
const reader = new ByteReader();

/**
 * Returns the reservations of operations that will succeed whatever other transactions add to their counters. Otherwise
 * returns undefined, and has spent no steps. It changes nothing.
 */
export function reservationsInEscrow(
  state: State,
  operations: readonly EscrowOperation[],
  indexes: readonly number[],
): readonly Reservation[] | undefined {
  const { budget, context, counters } = state;
  const stepsLeft = budget.left;
  const { outcomeBytesLeft } = context;
  const reservations: Reservation[] = [];
  const change = (each: Reservation, sign: 1 | -1): void => {
    if ("delta" in each && each.delta !== 0) counters.reserve(each.database, each.key, each.delta, sign);
  };
  const doAllFit = operations.every((operation, at) => {
    const own = reservationsOf(state, operation, indexes[at] as number);
    // The next operation has to fit besides this one.
    for (const each of own ?? []) {
      change(each, 1);
      reservations.push(each);
    }
    return own !== undefined;
  });
  for (const each of reservations) change(each, -1);
  if (doAllFit && areHoldsDistinct(reservations) && hasRoomFor(state, reservations)) return reservations;
  budget.begin(stepsLeft);
  context.outcomeBytesLeft = outcomeBytesLeft;
  return undefined;
}

function reservationsOf(state: State, operation: EscrowOperation, index: number): readonly Reservation[] | undefined {
  const { counters } = state;
  const { database, key: name } = operation;
  const roomOf = (key: Uint8Array): ReservedRoom =>
    counters.find(database, key) < 0 ? { keys: 1, bytes: key.length } : noRoom;
  if (operation.type === "add") {
    if (refusalOfAdd(state, counters.lookup(database, name, 0, name.length), operation) !== null) return undefined;
    return [{ mode: "add", database, key: name.slice(), room: roomOf(name), delta: operation.delta, index }];
  }
  const amounts = checkedAmounts(state, operation);
  if (amounts === undefined) return undefined;
  writer.reset();
  writeOperation(writer, operation);
  const room = operation.type === "hold" ? { keys: 0, bytes: writer.length } : noRoom;
  return [
    { mode: "hold", database, key: name.slice(), room, operation: writer.copy(), index },
    ...amounts.map(({ key, delta }): Reservation => {
      return { mode: "held", database, key: key.slice(), room: delta === 0 ? noRoom : roomOf(key), delta };
    }),
  ];
}

/** Returns an amount to reserve for each counter of the hold, or undefined if the operation has to be tried. */
function checkedAmounts(
  state: State,
  operation: Exclude<EscrowOperation, { readonly type: "add" }>,
): readonly Amount[] | undefined {
  const { holds } = state;
  try {
    if (operation.type === "hold") {
      // No split may part the reservations of a hold that does not exist yet.
      const slot = keySlot(operation.key);
      const isInOneSlot = operation.amounts.every(({ key }) => keySlot(key) === slot);
      return isInOneSlot && isAdmittedInFull(state, operation) ? operation.amounts : undefined;
    }
    const id = holds.find(operation.database, operation.key);
    if (id < 0 || !holds.isOpen(id) || operation.hasExpired === true) return undefined;
    const outcome =
      operation.type === "settle" ? settleHold(state, operation, "check") : releaseHold(state, operation, "check");
    if (outcome.type === "error") return undefined;
    const totals = operation.type === "settle" ? operation.amounts : null;
    return holds.content(id).amounts.map((own) => ({ key: own.key, delta: excessOf(own, totals) }));
  } catch (error) {
    if (error instanceof OutOfSteps) return undefined;
    throw error;
  }
}

/** True if no hold is named twice, or has the name of a counter. Each check has assumed that its hold stays as it is. */
function areHoldsDistinct(reservations: readonly Reservation[]): boolean {
  const names = reservations.filter(({ mode }) => mode === "hold").map(({ database, key }) => keyText(database, key));
  const distinct = new Set(names);
  if (distinct.size < names.length) return false;
  return reservations.every(({ mode, database, key }) => mode === "hold" || !distinct.has(keyText(database, key)));
}

function hasRoomFor(state: State, reservations: readonly Reservation[]): boolean {
  const { holds, limits } = state;
  const sum = { keys: 0, bytes: 0, holds: holds.size, stored: 0 };
  for (const each of reservations) {
    sum.keys += each.room.keys;
    sum.bytes += each.room.bytes;
    sum.stored += each.key.length + (each.mode === "hold" ? each.operation.length : 0);
    if (each.mode === "hold" && each.room !== noRoom) sum.holds++;
  }
  const hasRoomForHolds = sum.holds === holds.size || sum.holds <= limits.holdsMax;
  return hasRoomForHolds && sum.stored <= limits.branchBytesMax && state.shardHasRoom(sum.keys, sum.bytes);
}

/** Applies the encoded operation of a committed transaction, whose reservations are still in place. */
export function applyFromEscrow(state: State, encoded: Uint8Array): OutcomeValue {
  reader.reset(encoded);
  const operation = readOperation(reader);
  // The prepare has paid for the steps and the reply.
  state.budget.begin(unlimitedSteps);
  state.context.outcomeBytesLeft = state.limits.outcomeBytesMax;
  if (operation.type === "hold") return openDecidedHold(state, operation);
  invariant(operation.type === "settle" || operation.type === "release", `C4: ${operation.type} was in escrow`);
  const outcome =
    operation.type === "settle" ? settleHold(state, operation, "decided") : releaseHold(state, operation, "decided");
  invariant(outcome.type !== "error", `C4: a prepared ${operation.type} has failed`);
  return outcome;
}
