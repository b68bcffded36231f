/**
 * The stored entries of a machine as texts, for tests that compare states of different moments or of different shards.
 */
import { ByteReader } from "@quipu/core";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { hashValue, maximumEnd, minimumEnd, readContent } from "@quipu/tables/common/counter-entry";
import {
  clientDatabaseOf,
  clientKeyOf,
  fieldOf,
  isFieldDatabase,
  isLeftoverDatabase,
  isRuleDatabase,
} from "@quipu/tables/common/field-name";
import { storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import type { CounterMachine } from "../machine/machine.ts";

/** A counter, a string, a hash, or a field of a hash, without its version. Texts have one character for each byte. */
export interface StoredKey {
  readonly database: number;
  readonly key: string;
  readonly field: string | null;
  /** Null for a hash. */
  readonly value: string | null;
  /** The expiry time, or -1 if the key does not expire. */
  readonly expiresAtMs: number;
  /** True if the entry is the rule of the key, and `value` its stored form. */
  readonly isRule: boolean;
  readonly held: string;
}

export interface StoredEntry {
  /** The first byte of its key in the store, as a letter: `c` for counters. */
  readonly table: string;
  readonly storeKey: string;
  readonly storeValue: string;
  /** Set if clients see the entry as a key or a field. */
  readonly content: StoredKey | undefined;
}

function latin1(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += 4_096) {
    text += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + 4_096)) as string;
  }
  return text;
}

function contentOf(machine: CounterMachine, storeKey: Uint8Array, storeValue: Uint8Array): StoredKey | undefined {
  const database = storeKey[storeKeyHeadBytes - 1] as number;
  if (database === systemDatabase || isLeftoverDatabase(database)) return undefined;
  const key = storeKey.subarray(storeKeyHeadBytes);
  const reader = new ByteReader();
  reader.reset(storeValue);
  const { value, expiresAtMs } = readContent(reader);
  return {
    database: clientDatabaseOf(database),
    key: latin1(clientKeyOf(database, key)),
    field: isFieldDatabase(database) ? latin1(fieldOf(key)) : null,
    value: value === hashValue ? null : typeof value === "object" ? latin1(value) : `${value}`,
    expiresAtMs,
    isRule: isRuleDatabase(database),
    held: `${machine.heldOf({ database, key })}`,
  };
}

/**
 * Like {@link CounterMachine.snapshot}, but without position and time, in no order, and fast enough to be called after
 * every request.
 */
export function storedEntries(machine: CounterMachine): readonly StoredEntry[] {
  const { tables, counters, holds, retained } = machine["state"];
  const { removals } = counters;
  const all: StoredEntry[] = [];
  for (const table of tables) {
    const { entries, prefix } = table;
    const ids: number[] = [];
    // The removals have 16,384 places. A loop that sees only their class is ten times faster.
    if (table === removals) {
      for (let id = 0; id < removals.idLimit; id++) if (removals.isPresent(id)) ids.push(id);
    } else for (let id = 0; id < entries.idLimit; id++) if (entries.isPresent(id)) ids.push(id);
    for (const id of ids) {
      const [key, value] = [entries.storeKey(id), (table === holds ? holds.image(id) : null) ?? entries.storeValue(id)];
      const content = table === counters ? contentOf(machine, key, value) : undefined;
      all.push({ table: String.fromCharCode(prefix), storeKey: latin1(key), storeValue: latin1(value), content });
    }
  }
  retained.eachInMemory(({ prefix, key, value }) => {
    all.push({
      table: String.fromCharCode(prefix),
      storeKey: latin1(key),
      storeValue: latin1(value),
      content: undefined,
    });
  });
  return all;
}

/**
 * Returns a line for each key under whose name amounts are held because it was missing when a hold was opened. These
 * sums are in no stored entry.
 */
export function heldUnderNames(machine: CounterMachine): readonly string[] {
  const { counters } = machine["state"];
  const { heldNames, entries } = counters;
  const lines: string[] = [];
  for (let id = 0; heldNames.keys > 0 && id < entries.idLimit; id++) {
    if (heldNames.amounts.holds(id) === 0 || heldNames.hasLost(id)) continue;
    const sums = `${heldNames.amounts.sum(id, minimumEnd)} and ${heldNames.amounts.sum(id, maximumEnd)}`;
    lines.push(`${sums} under ${latin1(counters.key(id))} in database ${counters.database(id)}`);
  }
  return lines;
}
