/** Finds the last operation on each key of a record, for readers of events that ask for the cause of a change. */
import { ByteReader, DecodeError } from "@quipu/core";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { featureLevelMax } from "@quipu/tables/common/feature-level";
import { clientDatabaseOf, clientKeyOf } from "@quipu/tables/common/field-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { RecordHeader } from "@quipu/tables/common/record-header";
import { eachKey, isRead, type Operation } from "../operations/operations.ts";
import { readCommand } from "../record/codec.ts";
import { operationsOf } from "../record/command.ts";
import { isStep } from "../record/opcodes.ts";

/**
 * The cause of a change. "end": nothing in the record names the key, so an expiry or a deadline was reached. "unknown":
 * a cross-shard transaction, or an operation on all keys. "setWithEnd": a value and its expiry in one command.
 */
export type ChangedBy = Operation["type"] | "setWithEnd" | "end" | "unknown";

/**
 * Calls `onChange` with each key that the operation names, and the kind of change. Returns false if it covers a whole
 * database.
 */
export function eachChange(operation: Operation, onChange: (name: string, changedBy: ChangedBy) => void): boolean {
  const changedBy = changeOf(operation);
  return eachKey(operation, (database, key) => {
    if (database === systemDatabase) return;
    onChange(keyText(clientDatabaseOf(database), clientKeyOf(database, key)), changedBy);
  });
}

function changeOf(operation: Operation): ChangedBy {
  const { type } = operation;
  if (type !== "set" && type !== "getAndExpire") return type;
  const setsEnd = operation.expiry.type === "in" || operation.expiry.type === "at";
  if (type === "set") return setsEnd ? "setWithEnd" : type;
  return setsEnd ? type : "persist";
}

/**
 * Returns a function that gives the last operation on a key. `byScripts` has the operations of scripts, which the
 * record does not contain.
 */
export function lastOperations(
  record: Uint8Array,
  byScripts: ReadonlyMap<string, ChangedBy>,
): (name: KeyName) => ChangedBy {
  const found = new Map<string, ChangedBy>();
  let others: ChangedBy = "end";
  const reader = new ByteReader();
  reader.reset(record);
  const header = new RecordHeader();
  if (!header.read(reader, featureLevelMax)) return () => "unknown";
  try {
    for (let left = header.commandCount; left > 0; left--) {
      const command = readCommand(reader);
      // Later steps of a transaction do not name its keys.
      if (isStep(command)) others = "unknown";
      for (const operation of operationsOf(command)) {
        if (isRead(operation)) continue;
        const isOnKeys = eachChange(operation, (name, changedBy) => {
          const change = operation.type === "runScript" ? byScripts.get(name) : changedBy;
          if (change !== undefined) found.set(name, change);
        });
        if (!isOnKeys) others = "unknown";
      }
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    others = "unknown";
  }
  return ({ database, key }) => found.get(keyText(database, key)) ?? others;
}
