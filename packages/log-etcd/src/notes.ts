/** Notes: small JSON values that can be read with etcdctl. Each states its kind, format and log. */
import { notOurs } from "./wire.ts";

const format = 1;

/** Encodes a note as `{"quipu": kind, "format": 1, ...fields}`. */
export function writeNote(kind: string, fields: Readonly<Record<string, string | number>>): string {
  return JSON.stringify({ quipu: kind, format, ...fields });
}

/** Throws LOG_CORRUPT, naming the key, unless {@link writeNote} could have produced the value for this kind. */
export function readNote(key: string, kind: string, bytes: Uint8Array): Readonly<Record<string, unknown>> {
  try {
    const note = JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes)) as Record<string, unknown> | null;
    if (note?.["quipu"] === kind && note["format"] === format) return note;
  } catch {
    // Reported below.
  }
  throw notOurs(key, `its value is not a Quipu ${kind} of format ${format}`);
}

/** Returns a numeric field of a note. Throws LOG_CORRUPT if it is invalid or below `least`. */
export function numberOf(key: string, note: Readonly<Record<string, unknown>>, name: string, least: number): number {
  const value = note[name];
  if (typeof value === "number" && Number.isSafeInteger(value) && value >= least) return value;
  throw notOurs(key, `its ${name} is not an integer >= ${least}`);
}
