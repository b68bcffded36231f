/** Reads the windows of counters whose rule has `keep`: what was used in each period. */
import { namedResult, type OptionNames } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol/resp";
import { timeWords } from "./commands.ts";
import { invalidReply, itemsOf, type Operation, readInteger, readOnly, textOf } from "./operations.ts";
import { timeOf } from "./reads.ts";
import { KeyWindows, type UsageWindow, withJson } from "./results.ts";

/**
 * Selects windows by their end time, so adjacent ranges never share a window. Times are in milliseconds since the Unix
 * epoch. January's window ends on February 1, so select it with January 1 and February 1.
 */
export interface WindowRange {
  /** Only windows that end after this time. Default: all that are kept. */
  readonly afterMs?: number;
  /** Only windows that end at or before this time. By default, the open window is included. */
  readonly untilMs?: number;
}

export const rangeOptions: OptionNames<WindowRange> = { afterMs: true, untilMs: true };

export function rangeWords({ afterMs, untilMs }: WindowRange): readonly string[] {
  return [...timeWords("AFTER", "afterMs", afterMs), ...timeWords("UNTIL", "untilMs", untilMs)];
}

/** Reads the result `keyWindows`, with which a key of a customer begins too. */
export function keyWindowsOf(reply: ReplyValue): Omit<KeyWindows, "toJSON"> {
  const { key, sinceMs, windows } = namedResult("keyWindows", itemsOf(reply));
  return { key: textOf(key) ?? "", sinceMs: timeOf(sinceMs), windows: withJson(itemsOf(windows).map(windowOf)) };
}

function windowOf(reply: ReplyValue): UsageWindow {
  const { startMs, endMs, used, limit, state, holds, rest } = namedResult("listedWindow", itemsOf(reply));
  return withJson({
    startMs: Number(startMs),
    endMs: Number(endMs),
    used: readInteger(used) ?? 0n,
    limit: readInteger(limit) ?? null,
    state: textOf(state) as UsageWindow["state"],
    holds: Number(holds),
    holdIds: rest.map((id) => textOf(id) ?? ""),
  });
}

export const readWindows: Operation = readOnly("Q.WINDOWS", (reply) =>
  Array.isArray(reply) ? new KeyWindows(keyWindowsOf(reply)) : invalidReply,
);

export interface FoundWindows {
  /** The cursor of the next request; "0" at the end. */
  readonly cursor: string;
  readonly keys: readonly KeyWindows[];
}

export const scanWindows: Operation = readOnly("Q.WINDOWSCAN", (reply) => {
  const page = namedResult("scan", itemsOf(reply));
  const cursor = textOf(page.cursor);
  if (cursor === null || !Array.isArray(page.keys)) return invalidReply;
  return { cursor, keys: itemsOf(page.keys).map((each) => new KeyWindows(keyWindowsOf(each))) } satisfies FoundWindows;
});
