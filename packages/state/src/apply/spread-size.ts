/**
 * Measures what a transaction would have to copy and store if its slots were on several shards. One shard refuses what
 * they could not do, so that a split breaks no application.
 */
import { ByteWriter } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { isLeftoverDatabase } from "@quipu/tables/common/field-name";
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { canBeUndone, eachKey, isRead, type Operation, writeOperation } from "../operations/operations.ts";
import { spansSlots } from "../operations/scripts.ts";
import type { TransactionCommand } from "../record/command.ts";

/** The size of the holds that are read to count their parts. The steps of a request suffice for little more. */
const holdBytesMax = 4 * 1024 * 1024;

/** False for most transactions, which are far from the limits and so need no undo journal. */
export function mayBeTooLarge({ counters, limits }: State, command: TransactionCommand): boolean {
  const { operations, watches, conditions } = command;
  if (operations.length < 2) return false;
  const spareBytes = limits.branchBytesMax - limits.copiedBytesMax;
  const isLong = operations.length * limits.valueBytesMax > spareBytes;
  let [copies, holds, bytes] = [0, 0, 0];
  for (const operation of operations) {
    const { type } = operation;
    if (type === "rename" || type === "runScript" || type === "readScript") copies += 1;
    else if (isOnHold(operation)) holds += 1;
    else if (isLong && type !== "add" && !isRead(operation)) {
      eachKey(operation, (database, key) => void (bytes += textBytesOf(counters, database, key)));
    }
  }
  if (copies === 0 && holds * limits.holdCountersMax <= limits.holdPartsMax && bytes <= spareBytes) return false;
  if (!operations.every((operation) => isRead(operation) || canBeUndone(operation))) return false;
  const keys = [...watches, ...conditions].map(({ key }) => key);
  for (const operation of operations) eachKey(operation, (_, key) => void keys.push(key));
  return holds > 0 || spansSlots({ keys });
}

/** Measures one transaction, which runs under an undo journal of its own. */
export class SpreadSize {
  readonly #state: State;
  #holdParts = 0;
  #holdBytes = 0;

  constructor(state: State) {
    this.#state = state;
    state.context.copiedBytes = 0;
  }

  /** Call it before each operation. */
  note(operation: Operation): void {
    const state = this.#state;
    if (operation.type === "rename" && keySlot(operation.key) !== keySlot(operation.target)) {
      state.context.copiedBytes += textBytesOf(state.counters, operation.database, operation.key);
    }
    if (!isOnHold(operation) || this.#holdBytes > holdBytesMax) return;
    const found = operation.type === "hold" ? undefined : state.holds.lookUp(operation.database, operation.key);
    this.#holdBytes += found?.contentBytes ?? 0;
    const stored = found === undefined || found.contentBytes === 0 ? [] : found.content().amounts;
    const named = [operation, ...(operation.type === "hold" ? operation.amounts : stored)];
    this.#holdParts += new Set(named.map(({ key }) => keySlot(key))).size - 1;
  }

  /** Returns the error if the operations, which have been applied, exceed a limit. */
  refusalOf(operations: readonly Operation[]): OutcomeValue | undefined {
    const { counters, journal, limits } = this.#state;
    const { copiedBytes } = this.#state.context;
    const max = limits.holdPartsMax;
    if (this.#holdParts > max) return failure("INVALID_ARGUMENT", { type: "holdParts", max });
    let changedBytes = 0;
    for (const id of journal.changedCounters.keys()) {
      if (isLeftoverDatabase(counters.database(id))) continue;
      changedBytes += counters.keyLength(id) + (counters.isPresent(id) ? counters.textBytes(id) : 0);
    }
    const isTooLong = copiedBytes > 0 && copiedBytes + encodedBytesOf(operations) > limits.copiedBytesMax;
    return isTooLong || changedBytes > limits.branchBytesMax ? failure("VALUE_TOO_LARGE") : undefined;
  }
}

function isOnHold(
  operation: Operation,
): operation is Extract<Operation, { type: "hold" | "settle" | "release" | "extend" }> {
  const { type } = operation;
  return type === "hold" || type === "settle" || type === "release" || type === "extend";
}

function textBytesOf(counters: State["counters"], database: number, key: Uint8Array): number {
  const id = counters.find(database, key);
  return id < 0 ? 0 : counters.textBytes(id);
}

export function encodedBytesOf(operations: readonly Operation[]): number {
  const writer = new ByteWriter(256);
  for (const operation of operations) writeOperation(writer, operation);
  return writer.length;
}
