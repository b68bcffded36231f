/** Compares the entries of a complete export that the server has left out, because it has something in their place. */
import { hasCode, namedResult } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol";
import { idOfPart, type SlotEntry, type SlotEntryOf } from "@quipu/state";
import { itemsOf } from "quipudb-client/pipeline";
import type { Target } from "./create-entry.ts";
import { isEqual, shownText } from "./entry.ts";
import { isWrongType, type Problem } from "./report.ts";

const settingNames = { keyRule: "key rule", period: "billing period", plan: "plan" } as const;

/** Returns why the entry can't be imported like the line of any other file, or undefined if it can. */
export async function conflictOf(target: Target, entry: SlotEntry, overwrites: boolean): Promise<Problem | undefined> {
  const { type } = entry;
  if (type === "hold") {
    const why = "this hold can't be settled, because Quipu already had one of its counters";
    return conflict(idOfPart(entry.key) ?? entry.key, `${why}; the others stay held until it expires`);
  }
  if (!overwrites && (type === "keyRule" || type === "period" || type === "plan"))
    return conflict(
      entry.key,
      `it has another ${settingNames[type]} in Quipu; use --overwrite to set that of the file`,
    );
  if (type !== "key") return undefined;
  try {
    const lack = (await missingGrant(target, entry)) ?? (await missingWindow(target, entry));
    if (lack === undefined) return undefined;
    return conflict(entry.key, `Quipu has this key without ${lack}, and only new keys get grants and closed windows`);
  } catch (error) {
    if (isWrongType(error)) return conflict(entry.key, "the key has a different type in Quipu; delete it first");
    if (hasCode(error, "ABORTED")) return conflict(entry.key, error.message);
    throw error;
  }
}

function conflict(name: Uint8Array, why: string): Problem {
  return { key: shownText(name), why, next: "left alone" };
}

async function missingGrant(target: Target, { key, grants }: SlotEntryOf<"key">): Promise<string | undefined> {
  const live = grants.filter(
    ({ left, closedAt, expiresAtMs }) => left > 0 && closedAt === 0 && expiresAtMs > Date.now(),
  );
  if (live.length === 0) return undefined;
  const info = await target.bulk.runIdempotent(["Q.INFO", key]);
  const listed = itemsOf(info instanceof Map ? ((info as Map<string, ReplyValue>).get("grants") ?? null) : null);
  const ids = listed.map((grant) => namedResult("listedGrant", itemsOf(grant)).id as Uint8Array);
  const missing = live.find(({ id }) => !ids.some((each) => isEqual(each, id)));
  return missing && `the grant ${shownText(missing.id)}`;
}

async function missingWindow(target: Target, { key, windows }: SlotEntryOf<"key">): Promise<string | undefined> {
  const kept = windows.filter(({ used, mark, untilMs }) => used !== 0 && (mark !== null || untilMs > Date.now()));
  if (kept.length === 0) return undefined;
  const [, , listed = null] = itemsOf(await target.bulk.runIdempotent(["Q.WINDOWS", key]));
  // Each window is [start, end, used, …].
  const present = new Set(itemsOf(listed).map((window) => (window as readonly bigint[]).slice(1, 3).join()));
  const missing = kept.find(({ endMs, used }) => !present.has(`${endMs},${used}`));
  return missing && `the ${missing.used} used until ${new Date(missing.endMs).toISOString()}`;
}
