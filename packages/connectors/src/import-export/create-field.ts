/** Creates or replaces fields of hashes in Quipu. */
import { appendCommand } from "@quipu/protocol";
import type { SessionLink } from "../links/session-link.ts";
import { type Entry, integerOf, isEqual } from "./entry.ts";
import { different, refused, type Result } from "./result.ts";

export interface FieldEntry extends Entry {
  readonly field: Uint8Array;
}

export function isField(entry: Entry): entry is FieldEntry {
  return entry.field !== undefined;
}

/** A separate connection for scripts, because the SDK sends only single commands. */
export type ScriptLink = Pick<SessionLink, "ask">;

/**
 * The script that writes a field. It is atomic, so a new hash never exists without its expiry, and it is safe to run
 * twice. It returns the field's previous value. An existing hash keeps its expiry when it gets a new field.
 */
const script = `
local key, field, value, expiry, mode, from = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local present = redis.call('HGET', key, field)
if present and mode == 'create' or mode == 'replace' and present ~= from then return present end
local setsExpiry = present or mode == 'overwrite' or redis.call('EXISTS', key) == 0
redis.call(present and 'HSET' or ARGV[6], key, field, value)
if setsExpiry then
  if expiry == '' then redis.call('PERSIST', key) else redis.call('PEXPIREAT', key, expiry) end
end
return present`;

const none = new Uint8Array(0);

/** Creates a field. If `overwrites`, it replaces a different value in Quipu. */
export async function createField(server: ScriptLink, entry: FieldEntry, overwrites: boolean): Promise<Result> {
  try {
    const present = await write(server, entry, overwrites ? "overwrite" : "create", none);
    if (present === null) return "created";
    if (isEqual(present, entry.value)) return "unchanged";
    return overwrites ? "replaced" : different(entry, present);
  } catch (error) {
    return refused(entry, error);
  }
}

/** Replaces the value `from`. A field that has another value, or was deleted, stays as it is. */
export async function replaceField(server: ScriptLink, entry: FieldEntry, from: Uint8Array): Promise<Result> {
  const present = await write(server, entry, "replace", from);
  if (present === null) return different(entry, null);
  if (isEqual(present, from)) return "replaced";
  return isEqual(present, entry.value) ? "unchanged" : different(entry, present);
}

async function write(
  server: ScriptLink,
  { key, field, value, expiresAtMs }: FieldEntry,
  mode: "create" | "overwrite" | "replace",
  from: Uint8Array,
): Promise<Uint8Array | null> {
  const expiry = expiresAtMs === null ? "" : String(expiresAtMs);
  // Under the rule ONLYUP, only an addition may create a counter.
  const command = integerOf(value) === undefined ? "HSET" : "HINCRBY";
  const words = ["EVAL", script, "1", key, field, value, expiry, mode, from, command];
  const reply = await server.ask((out) => appendCommand(out, words));
  return reply instanceof Uint8Array ? reply : null;
}
