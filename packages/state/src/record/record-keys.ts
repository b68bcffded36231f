/** Lists the keys that the commands of a record name, for sampling busy keys. */
import { ByteReader, DecodeError } from "@quipu/core";
import { systemDatabase } from "../common/codec-fields.ts";
import { featureLevelMax } from "../common/feature-level.ts";
import { clientDatabaseOf, clientKeyOf } from "../common/field-name.ts";
import type { Database } from "../common/keys.ts";
import { RecordHeader } from "../common/record-header.ts";
import { opcodeRun, readRun } from "../common/run-layout.ts";
import { eachKey, type Operation } from "../operations/operations.ts";
import { readCommand } from "./codec.ts";
import { operationsOf } from "./command.ts";

/**
 * The most keys sampled from operations other than runs. One MSET may have thousands, and other clients wait while the
 * sample is taken.
 */
const keysMax = 256;

/**
 * Calls `take` with each key in the first `operationsMax` operations of a record, and the number of equal additions to
 * it. `key` is valid only during the call; `isCounter` is false for names of holds and locks. Stops at the first
 * command that cannot be read.
 */
export function eachKeyIn(
  record: Uint8Array,
  operationsMax: number,
  take: (key: Uint8Array, times: number, database: Database, isCounter: boolean) => void,
): void {
  const reader = new ByteReader();
  reader.reset(record);
  const header = new RecordHeader();
  if (!header.read(reader, featureLevelMax)) return;
  let keysLeft = keysMax;
  try {
    // One command of an SDK has up to a thousand operations.
    for (let commands = header.commandCount, left = operationsMax; commands > 0 && left > 0; commands--) {
      if (reader.source[reader.position] === opcodeRun) {
        left -= 1;
        reader.u8();
        const { database, count, start, end } = readRun(reader);
        if (database !== systemDatabase) {
          take(clientKeyOf(database, reader.source, start, end), count, clientDatabaseOf(database), true);
        }
        continue;
      }
      const operations = operationsOf(readCommand(reader)).slice(0, left);
      left -= Math.max(1, operations.length);
      for (const operation of operations) {
        const otherName = otherNames.has(operation.type) && "key" in operation ? operation.key : undefined;
        eachKey(operation, (database, key) => {
          // Skip fields: their hash has been reported just before.
          if (database < systemDatabase && keysLeft-- > 0) take(key, 1, database, key !== otherName);
        });
      }
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
}

/** Operations whose own key is the name of a hold or lock. */
const otherNames: ReadonlySet<string> = new Set<Operation["type"]>([
  ...(["hold", "extend", "release", "settle"] as const),
  ...(["lock", "renewLock", "unlock"] as const),
]);
