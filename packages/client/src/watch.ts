/**
 * Implements `client.watch()`: the changes of one counter, or of all with a prefix, as they happen.
 *
 *   for await (const event of client.watch({ prefix: "stock:" })) console.log(event);
 *
 * If a server fails, the watch continues at the same position on another one.
 */
import { checkOptions, QuipuError } from "@quipu/core";
import { replyText, type ReplyValue } from "@quipu/protocol/resp";
import { checkKey, checkText } from "./arguments.ts";
import { invalidReply, itemsOf, type Operation, operation, readInteger } from "./operations.ts";
import type { SlowRequests } from "./slow-requests.ts";

export interface WatchOptions {
  /** Watches only this counter. The first event has its current value. */
  readonly key?: string;
  /** Watches all counters whose keys begin with this prefix; `""` for all. Yields only changes from now on. */
  readonly prefix?: string;
  /** Yields only the warnings of rules, and no changes. */
  readonly only?: "warnings";
  /** Resumes after the event with this position. */
  readonly after?: string;
  /** Ends the iteration. */
  readonly signal?: AbortSignal;
  /**
   * Called with the error for each failure that the client retries automatically, and with undefined for each
   * successful reply.
   */
  readonly onStatus?: (error: QuipuError | undefined) => void;
}

export interface ChangeEvent {
  readonly type: "change";
  readonly key: string;
  /** The new value. Null if the key no longer exists or is not a counter (see `valueType`). */
  readonly value: bigint | null;
  /** The type of the key's new value. */
  readonly valueType: "integer" | "string" | "hash" | "set" | "zset" | "none";
  /**
   * The position to pass as `after`. Null if the next event happened at the same moment; that one has the position of
   * both.
   */
  readonly position: string | null;
}

/**
 * A warning of a rule (`WARN BELOW 10`). It is sent once for each crossing, and again only after the value has moved
 * back by a tenth.
 */
export interface WarningEvent {
  readonly type: "warning";
  readonly key: string;
  /** Set if the counter is a field of a hash, whose key is `key`. */
  readonly field?: string;
  readonly value: bigint;
  readonly is: "below" | "above";
  /** The threshold that was crossed. */
  readonly limit: bigint;
  /** The position to pass as `after`, as in {@link ChangeEvent}. */
  readonly position: string | null;
}

/** Reports that events were missed. Read the counters again. */
export interface GapEvent {
  readonly type: "gap";
}

export type WatchEvent = ChangeEvent | WarningEvent | GapEvent;

/** The time for which a server waits for a change before it replies. */
const waitMs = 10_000;

interface Page {
  readonly position: string;
  readonly events: readonly WatchEvent[];
}

const watchCommand: Operation = operation("Q.EVENTS", (reply) => {
  const [position, events] = itemsOf(reply);
  const text = position === undefined ? undefined : replyText(position);
  return text === undefined ? invalidReply : { position: text, events: itemsOf(events).map((each) => eventOf(each)) };
});

function eventOf(reply: ReplyValue): WatchEvent {
  const [position = null, type = null, key = null, valueType = null, value = null] = itemsOf(reply);
  if (replyText(type) === "gap") return { type: "gap" };
  if (replyText(type) === "warning") return warningOf(itemsOf(reply));
  return {
    type: "change",
    key: replyText(key) ?? "",
    value: readInteger(value) ?? null,
    valueType: (replyText(valueType) ?? "none") as ChangeEvent["valueType"],
    position: replyText(position) ?? null,
  };
}

function warningOf(items: readonly ReplyValue[]): WarningEvent {
  const [position = null, , key = null, end = null, value = null, limit = null, field = null] = items;
  return {
    type: "warning",
    key: replyText(key) ?? "",
    ...(field === null ? {} : { field: replyText(field) ?? "" }),
    value: readInteger(value) ?? 0n,
    is: replyText(end) === "above" ? "above" : "below",
    limit: readInteger(limit) ?? 0n,
    position: replyText(position) ?? null,
  };
}

export async function* watch(
  requests: SlowRequests,
  options: WatchOptions,
): AsyncGenerator<WatchEvent, void, undefined> {
  checkOptions(options, { key: true, prefix: true, only: true, after: true, signal: true, onStatus: true });
  if ((options.only ?? "warnings") !== "warnings")
    throw new QuipuError("INVALID_ARGUMENT", 'the "only" option must be "warnings"');
  const { key, prefix } = options;
  if ((key === undefined) === (prefix === undefined))
    throw new QuipuError("INVALID_ARGUMENT", "specify a key or a prefix to watch");
  if (key !== undefined) checkKey(key);
  else checkText(prefix ?? "", "a prefix");
  if (options.after !== undefined) checkText(options.after, "the position to resume after");
  const words = key === undefined ? ["Q.EVENTS", prefix ?? "", "PREFIX"] : ["Q.EVENTS", key];
  if (options.only !== undefined) words.push("WARNINGS");
  let position = options.after;
  // The first request does not wait: until the watch has a position, a failure would lose changes.
  const request = (): readonly string[] =>
    position === undefined ? words : [...words, "AFTER", position, "WAIT", String(waitMs)];
  for await (const page of requests.poll<Page>(watchCommand, request, {
    signal: options.signal,
    onError: options.onStatus,
  })) {
    position = page.position;
    options.onStatus?.(undefined);
    yield* page.events;
  }
}
