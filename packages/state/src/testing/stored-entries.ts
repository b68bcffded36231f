/**
 * The stored entries of a machine as texts, for tests that compare states of different moments or of different shards.
 */
import { ByteReader } from "@quipu/core";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { maximumEnd, minimumEnd, readContent, type SetType } from "@quipu/tables/common/counter-entry";
import {
  clientDatabaseOf,
  clientKeyOf,
  fieldOf,
  isFieldDatabase,
  isLeftoverDatabase,
  isHeldWindowDatabase,
  isPeriodDatabase,
  isRuleDatabase,
  isWindowDatabase,
} from "@quipu/tables/common/field-name";
import { storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import type { KeyName } from "@quipu/tables/common/keys";
import { SortedSet } from "../collections/sorted-set.ts";
import type { CounterMachine } from "../machine/machine.ts";

/** A counter, a string, a collection, or a field of a hash, without its version. Texts have one character for each byte. */
export interface StoredKey {
  readonly database: number;
  readonly key: string;
  readonly field: string | null;
  readonly type: string;
  /** The place of a field in the order of insertion. */
  readonly ordinal: number;
  /** Null for a hash. For a set or sorted set, its {@link membersText}. */
  readonly value: string | null;
  /** The expiry time, or -1 if the key does not expire. */
  readonly expiresAtMs: number;
  /** Set if the entry is the rule or the closed windows of the key, or the period of a customer. `value` is then its content. */
  readonly companion?: "rule" | "windows" | "period";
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

/** Returns the JSON of pairs of member and score, in an order that does not depend on the given one. */
export function membersText(members: readonly (readonly [string, number])[]): string {
  return JSON.stringify(
    members.toSorted(([left], [right]) => (left < right ? -1 : 1)).map(([member, score]) => [member, `${score}`]),
  );
}

function membersOf(machine: CounterMachine, name: KeyName, type: SetType): string {
  const members: [string, number][] = [];
  machine["state"].budget.begin();
  const set = new SortedSet(machine["state"], name, type);
  set.each(0, set.size, (member, score) => members.push([latin1(member), type === "set" ? 0 : score]));
  return membersText(members);
}

function contentOf(
  machine: CounterMachine,
  id: number,
  storeKey: Uint8Array,
  storeValue: Uint8Array,
): StoredKey | undefined {
  const database = storeKey[storeKeyHeadBytes - 1] as number;
  // The list of all closed windows shows the held ones too.
  if (database === systemDatabase || isLeftoverDatabase(database) || isHeldWindowDatabase(database)) return undefined;
  const key = storeKey.subarray(storeKeyHeadBytes);
  const reader = new ByteReader();
  reader.reset(storeValue);
  const { value, expiresAtMs, ordinal } = readContent(reader);
  const { fields, collections } = machine["state"].counters;
  if (fields.ownerOf(id) >= 0 && collections.typeOf(fields.ownerOf(id)) !== "hash") return undefined;
  const companion = companionOf(machine, id);
  const type = companion === undefined ? collections.typeOf(id) : "string";
  const text = typeof value === "object" ? latin1(value) : `${value}`;
  return {
    type,
    ordinal,
    database: clientDatabaseOf(database),
    key: latin1(clientKeyOf(database, key)),
    field: isFieldDatabase(database) ? latin1(fieldOf(key)) : null,
    value: type === "string" ? text : type === "hash" ? null : membersOf(machine, { database, key }, type),
    expiresAtMs,
    held: `${machine.heldOf({ database, key })}`,
    ...companion,
  };
}

function companionOf(machine: CounterMachine, id: number): Partial<StoredKey> | undefined {
  const { counters } = machine["state"];
  const database = counters.database(id);
  if (isRuleDatabase(database)) return { companion: "rule" };
  if (isPeriodDatabase(database)) return { companion: "period", value: JSON.stringify(counters.periods.get(id)) };
  if (!isWindowDatabase(database)) return undefined;
  // A mark is a position in the log of one shard.
  const windows = counters.windows
    .of({ database: clientDatabaseOf(database), key: counters.key(id) })
    .map(({ startMs, endMs, used, limit, mark, untilMs }) => [startMs, endMs, used, limit, mark !== null, untilMs]);
  return { companion: "windows", value: windows.join(" ") };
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
    // The removals have 16,384 buckets. A loop that sees only their class is ten times faster.
    if (table === removals) {
      for (let id = 0; id < removals.idLimit; id++) if (removals.isPresent(id)) ids.push(id);
    } else for (let id = 0; id < entries.idLimit; id++) if (entries.isPresent(id)) ids.push(id);
    for (const id of ids) {
      const [key, value] = [entries.storeKey(id), (table === holds ? holds.image(id) : null) ?? entries.storeValue(id)];
      const content = table === counters ? contentOf(machine, id, key, value) : undefined;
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

/** The time at which the next hold expires; Infinity if none is open. */
export function nextHoldEndMs(machine: CounterMachine): number {
  return machine["state"].holds.expiry.nextMs;
}
