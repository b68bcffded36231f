/** Makes one change in Quipu, except for additions (see `additions.ts`). Each change is safe to repeat. */
import { unreachable } from "@quipu/core";
import type { Change, Step } from "./change.ts";
import { create, createField, expiryWords, isField, overwrite, replaceField, type Target } from "./create-entry.ts";
import { type Entry, isEqual, shownText } from "./entry.ts";
import { different, problem, type Problem, refused, type Result } from "./result.ts";

export interface OtherChange extends Change {
  readonly step: Exclude<Step, { readonly type: "add" }>;
}

/** Makes the change. If `overwrites`, the entry replaces a different value in Quipu. */
export function makeChange(target: Target, change: OtherChange, overwrites: boolean): Promise<Result> {
  // Create without async functions in between: most changes of an import are creations, and each promise costs memory.
  const { entry, step } = change;
  if (step.type === "create") {
    return isField(entry) ? createField(target, entry, overwrites) : create(target, entry, overwrites);
  }
  return changeEntry(target, change, overwrites).catch((error: unknown) => refused(entry, error));
}

async function changeEntry(target: Target, change: OtherChange, overwrites: boolean): Promise<Result> {
  const { entry, step } = change;
  switch (step.type) {
    case "create":
      return create(target, entry, false);
    case "replace":
      if (overwrites) return isField(entry) ? createField(target, entry, true) : overwrite(target, entry, false);
      return isField(entry) ? replaceField(target, entry, step.from) : replace(target, entry, step.from);
    case "keep":
      return fallen(entry, step.before);
    case "none":
      return changeExpiry(target, change, overwrites);
    default:
      return unreachable(step);
  }
}

async function changeExpiry(target: Target, change: OtherChange, overwrites: boolean): Promise<Result> {
  const { entry, keepsLaterExpiry } = change;
  const isSet = (await target.run([...expiryWords(entry), ...(keepsLaterExpiry ? ["GT"] : [])])) === 1;
  if (isSet || (await target.run(["EXISTS", entry.key])) === 1) return "replaced";
  return overwrites ? makeChange(target, { ...change, step: { type: "create" } }, true) : different(entry, null);
}

/**
 * The script that replaces a value. It is atomic, so no client finds the key missing, and the old value stays if a rule
 * refuses the new one. It returns the key's previous value.
 */
const replacingScript = `
local present = redis.call('GET', KEYS[1])
if present == ARGV[1] then redis.call('SET', KEYS[1], unpack(ARGV, 2)) end
return present`;

/** Replaces the value `from`. A key that has another value in Quipu, or was deleted, stays as it is. */
async function replace(target: Target, entry: Entry, from: Uint8Array): Promise<Result> {
  const { key, value, expiresAtMs } = entry;
  const expiry = expiresAtMs === null ? [] : ["PXAT", String(expiresAtMs)];
  const present = await target.bulk.runIdempotent(["EVAL", replacingScript, "1", key, from, value, ...expiry]);
  if (!(present instanceof Uint8Array)) return different(entry, null);
  if (isEqual(present, from)) return "replaced";
  return isEqual(present, value) ? "unchanged" : different(entry, present);
}

function fallen(entry: Entry, before: Uint8Array): Problem {
  const why = `fell from ${shownText(before)} to ${shownText(entry.value)} in Redis, which may have lost it; nothing was changed in Quipu`;
  return problem(entry, why, "taken");
}
