/** Finds the keys that a command needs, and in which modes. They decide if it runs, waits or starts again. */
import { ByteReader, type Int64 } from "@quipu/core";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { firstFieldDatabase, hashNameOf } from "@quipu/tables/common/field-name";
import { type Database, type KeyName, keyText } from "@quipu/tables/common/keys";
import type { CommandId } from "@quipu/tables/common/resumed";
import { opcodeRun, readRun } from "@quipu/tables/common/run-layout";
import type { State } from "@quipu/tables/state";
import type { IntentMode, IntentTable, Need, Needs } from "@quipu/tables/storage/intents";
import type { Add } from "../operations/counters.ts";
import {
  canBeUndone,
  coveredIntents,
  eachImpliedKey,
  eachKey,
  modeOf,
  type Operation,
} from "../operations/operations.ts";
import { readCommand } from "../record/codec.ts";
import { type Command, operationsOf } from "../record/command.ts";
import type { BranchWork } from "../record/step-commands.ts";

export interface CommandNeeds extends Needs {
  /** What a settlement takes of its counters depends on its hold, so `keys` cannot say that. */
  readonly operations?: readonly Operation[];
}

/**
 * The needs of a command that reserves nothing. A read in the log waits like a write, so that it misses no part of a
 * transaction.
 */
export function needsOf(command: Command): CommandNeeds {
  const inner = command.type === "once" ? command.command : command;
  const keys: Need[] = [];
  if (inner.type === "transaction") {
    for (const { database, key } of [...inner.watches, ...inner.conditions]) keys.push({ database, key, mode: "read" });
  }
  return needsOfOperations(operationsOf(inner), keys);
}

function needsOfOperations(operations: readonly Operation[], keys: Need[] = []): CommandNeeds {
  let everything = false;
  for (const operation of operations) {
    const mode = modeOf(operation);
    const delta = deltaOf(operation);
    const take = (database: Database, key: Uint8Array, own: IntentMode = mode): void =>
      void keys.push({ database, key, mode: own, delta });
    // Loading a script affects no waiting command.
    const isLoad = operation.type === "loadScript" && operation.script !== null;
    if (!eachKey(operation, take) && mode !== "read" && !isLoad) everything = true;
  }
  return { keys, everything, operations };
}

/** The most bytes of keys that a command may imply. If it has to wait, they are stored with it in one entry. */
const impliedBytesMax = 16 * 1024 * 1024;
/** The size that an implied key counts besides its bytes. A full batch of the largest usual holds still fits. */
const impliedKeyBytes = 64;

/** The needs of a command that was just read, also of keys that it does not name. Undefined if those are too many. */
export function needsNow(state: State, command: Command): CommandNeeds | undefined {
  const implied: KeyName[] = [];
  let bytes = 0;
  for (const operation of operationsOf(command)) {
    eachImpliedKey(state, operation, (database, key) => {
      implied.push({ database, key });
      bytes += impliedKeyBytes + key.length;
    });
    for (const { database, key } of coveredIntents(state, operation)) {
      implied.push({ database, key });
      bytes += impliedKeyBytes + key.length;
    }
    if (bytes > impliedBytesMax) return undefined;
  }
  return implied.length === 0 ? needsOf(command) : { ...needsOf(command), implied };
}

function deltaOf(operation: Operation): Int64 | undefined {
  return operation.type === "add" ? operation.delta : undefined;
}

/** The needs of `count` equal additions: for a field, also its hash. */
export function needsOfRun(database: Database, key: Uint8Array, delta: Int64, count: number): Needs {
  const add: Need = { database, key, mode: "add", delta, count };
  if (database < firstFieldDatabase) return { keys: [add], everything: false };
  return { keys: [{ ...hashNameOf({ database, key }), mode: "fields" }, add], everything: false };
}

/** Returns the needs of a waiting command from its bytes, without the keys that it implied when it arrived. */
export function needsOfBytes(bytes: Uint8Array): CommandNeeds {
  const reader = new ByteReader();
  reader.reset(bytes, bytes[0] === opcodeRun ? 1 : 0);
  if (bytes[0] === opcodeRun) {
    const { database, start, end, delta, count } = readRun(reader);
    return needsOfRun(database, bytes.subarray(start, end), delta, count);
  }
  const command = readCommand(reader);
  if (!("work" in command)) return needsOf(command);
  return { keys: needsOfWork(command.work) ?? [], everything: false, operations: command.work.operations };
}

/**
 * Returns the needs of a branch until its finish. If it only adds to counters or is in escrow, it has those of each
 * operation. Otherwise it has each key once: a counter with two additions, or an addition and a read, is needed
 * exclusively; if it is a field, its hash is. Undefined if an operation cannot be undone, and so cannot be reserved.
 */
export function needsOfWork(work: BranchWork): readonly Need[] | undefined {
  if (operationsInEscrow(work) !== undefined) return needsOfOperations(work.operations).keys;
  const additions = additionsOf(work);
  if (additions !== undefined)
    return additions.map(({ database, key, delta }) => ({ database, key, mode: "add", delta }));
  const needs = new Map<string, Need>();
  const take = (database: Database, key: Uint8Array, mode: IntentMode, delta?: Int64): Need => {
    const text = keyText(database, key);
    const present = needs.get(text);
    const need = present ?? { database, key, mode, delta };
    if (present === undefined) needs.set(text, need);
    else if (mode !== present.mode || mode === "add") need.mode = "write";
    return need;
  };
  const fields: { readonly field: Need; readonly hash: Need }[] = [];
  const takeEntry = (database: Database, key: Uint8Array, mode: IntentMode, delta?: Int64): void => {
    if (database < firstFieldDatabase) return void take(database, key, mode, delta);
    const name = hashNameOf({ database, key });
    const hash = take(name.database, name.key, mode === "add" ? "fields" : mode);
    if (mode !== "add") return;
    const field = take(database, key, mode, delta);
    if (field.mode === "write") hash.mode = "write";
    fields.push({ field, hash });
  };
  for (const { database, key } of [...work.watches, ...work.conditions]) takeEntry(database, key, "read");
  for (const operation of work.operations) {
    if (!canBeUndone(operation)) return undefined;
    const mode = modeOf(operation);
    const isOnFields = (operation.database ?? 0) >= firstFieldDatabase;
    // Outside escrow, an operation on a hold needs all the keys that it names exclusively.
    eachKey(operation, (database, key) => {
      if (!isOnFields || database >= firstFieldDatabase) takeEntry(database, key, mode, deltaOf(operation));
    });
  }
  for (const { field, hash } of fields) if (hash.mode === "write") needs.delete(keyText(field.database, field.key));
  return [...needs.values()];
}

/** The operations of the branch, if it only adds to counters. Most branches are like this. */
export function additionsOf({ watches, conditions, operations }: BranchWork): readonly Add[] | undefined {
  const isAddition = (each: Operation): each is Add => each.type === "add" && each.database < firstFieldDatabase;
  return watches.length + conditions.length === 0 && operations.every(isAddition) ? operations : undefined;
}

export type EscrowOperation = Extract<Operation, { readonly type: "add" | "hold" | "settle" | "release" }>;

/** True if the operation only adds to counters, now or later. */
export function isEscrowOperation(operation: Operation): operation is EscrowOperation {
  const { type } = operation;
  if (type !== "add" && type !== "hold" && type !== "settle" && type !== "release") return false;
  return operation.database < firstFieldDatabase && operation.database !== systemDatabase;
}

/** True if the work has commands on holds, and besides them only additions. */
export function mayBeInEscrow({ watches, conditions, atomicity, operations }: BranchWork): boolean {
  if (watches.length + conditions.length > 0 || atomicity !== "all") return false;
  return operations.some(({ type }) => type !== "add") && operations.every(isEscrowOperation);
}

/** The operations of the branch, if it is in escrow. */
export function operationsInEscrow(work: BranchWork): readonly EscrowOperation[] | undefined {
  return work.isInEscrow === true && mayBeInEscrow(work) ? (work.operations as readonly EscrowOperation[]) : undefined;
}

/** Returns the last waiting command for each key of the operation, and the last one on a whole database. */
export function waitingBefore(intents: IntentTable, operation: Operation): readonly CommandId[] {
  if (intents.size === 0) return [];
  const last = new Set([intents.everything.last?.waiting]);
  eachKey(operation, (database, key) => void last.add(intents.find(database, key)?.last?.waiting));
  return [...last].flatMap((waiting) => (waiting === undefined ? [] : [waiting.fields]));
}
