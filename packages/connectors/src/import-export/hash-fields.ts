/** Reads the fields of hashes, from Redis and from Quipu. */
import { QuipuError } from "@quipu/core";
import { appendCommand, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import { itemsOf, type Pipeline, refusal } from "quipudb-client/pipeline";
import type { Entry, EntryName } from "./entry.ts";
import { stringBytesMax } from "./limits.ts";

/** The number of hashes that are read together. One page of each is in memory at a time. */
const hashesPerQuestion = 50;
const fieldsPerPage = 100;
/** The maximum number of consecutive attempts to read one page. */
const attemptsMax = 100;

export interface HashSource {
  readonly link: Pick<Pipeline, "ask" | "name">;
  /** PEXPIRETIME returns the time at which a key expires, PTTL the time that it has left. */
  readonly expiryCommand: "PEXPIRETIME" | "PTTL";
  /** Returns the time by the store's clock. Needed only for PTTL. */
  readonly nowMs: () => Promise<number>;
  /** The largest difference between two readings of the same expiry. */
  readonly expiryToleranceMs: number;
  /** Counts a field that Quipu cannot store. */
  readonly skip: (what: string) => void;
}

interface Place {
  readonly key: Uint8Array;
  readonly cursor: string;
  readonly attempt: number;
}

/**
 * Reads the fields of hashes, page by page. A field that exists the whole time appears at least once. Values and expiry
 * are consistent: a page is read again if the hash was deleted or got another expiry meanwhile.
 */
export async function* readHashes(
  source: HashSource,
  keys: readonly Uint8Array[],
): AsyncGenerator<readonly Entry[], void, undefined> {
  for (let at = 0; at < keys.length; at += hashesPerQuestion) {
    let places: readonly Place[] = keys
      .slice(at, at + hashesPerQuestion)
      .map((key) => ({ key, cursor: "0", attempt: 1 }));
    while (places.length > 0) {
      const entries: Entry[] = [];
      places = await readPages(source, places, entries);
      if (entries.length > 0) yield entries;
    }
  }
}

/** Reads one page of each hash into `entries`, and returns the cursors of the hashes that are not finished. */
async function readPages(source: HashSource, places: readonly Place[], entries: Entry[]): Promise<readonly Place[]> {
  const { link, expiryCommand } = source;
  const timeMs = expiryCommand === "PTTL" ? await source.nowMs() : 0;
  const replies = await link.ask(places.length * 3, (out) => {
    for (const { key, cursor } of places) {
      appendCommand(out, [expiryCommand, key]);
      appendCommand(out, ["HSCAN", key, cursor, "COUNT", String(fieldsPerPage)]);
      appendCommand(out, [expiryCommand, key]);
    }
  });
  const rest: Place[] = [];
  for (const [index, place] of places.entries()) {
    const [before, page = null, after] = replies.slice(index * 3, index * 3 + 3);
    // The key has changed its type since it was found.
    if (page instanceof ReplyError && page.code === "WRONGTYPE") continue;
    if (page instanceof ReplyError) throw refusal(link.name, "HSCAN", page);
    if (typeof before !== "number" || typeof after !== "number") throw invalid(source, expiryCommand);
    if (!isSameExpiry(before, after, source.expiryToleranceMs)) {
      if (place.attempt === attemptsMax) throw invalid(source, "HSCAN: the expiry of a hash changes all the time");
      rest.push({ ...place, attempt: place.attempt + 1 });
      continue;
    }
    const [next = null, list = null] = itemsOf(page);
    const expiresAtMs = after < 0 ? null : after + timeMs;
    addFields(source, entries, { key: place.key, expiresAtMs }, itemsOf(list));
    const cursor = replyText(next) ?? "0";
    if (cursor !== "0") rest.push({ key: place.key, cursor, attempt: 1 });
  }
  return rest;
}

function addFields(
  source: HashSource,
  entries: Entry[],
  hash: Pick<Entry, "key" | "expiresAtMs">,
  list: readonly ReplyValue[],
): void {
  for (let at = 0; at + 1 < list.length; at += 2) {
    const [field, value] = [list[at], list[at + 1]];
    if (!(field instanceof Uint8Array) || !(value instanceof Uint8Array)) throw invalid(source, "HSCAN");
    if (value.length > stringBytesMax) source.skip("field that is too long");
    else entries.push({ ...hash, field, value });
  }
}

/** Compares two readings of an expiry, in which -1 means no expiry and -2 a missing key. */
function isSameExpiry(before: number, after: number, toleranceMs: number): boolean {
  return before === after || (before >= 0 && after >= 0 && Math.abs(before - after) <= toleranceMs);
}

/** Reads the current entries of some fields; undefined for those that do not exist. */
async function readFields(source: HashSource, names: readonly EntryName[]): Promise<readonly (Entry | undefined)[]> {
  if (names.length === 0) return [];
  const { link, expiryCommand } = source;
  const timeMs = expiryCommand === "PTTL" ? await source.nowMs() : 0;
  const replies = await link.ask(names.length * 2, (out) => {
    for (const { key, field = key } of names) {
      appendCommand(out, ["HGET", key, field]);
      appendCommand(out, [expiryCommand, key]);
    }
  });
  return names.map(({ key, field }, index) => {
    const [value, expiry] = [replies[index * 2], replies[index * 2 + 1]];
    if (value instanceof ReplyError && value.code !== "WRONGTYPE") throw refusal(link.name, "HGET", value);
    if (!(value instanceof Uint8Array) || typeof expiry !== "number" || expiry === -2) return undefined;
    return { key, field, value, expiresAtMs: expiry === -1 ? null : expiry + timeMs };
  });
}

/** Reads keys with `readKeys` and fields with HGET, and returns the entries in the order of the names. */
export async function readEntries(
  source: HashSource,
  names: readonly EntryName[],
  readKeys: (keys: readonly Uint8Array[]) => Promise<readonly (Entry | undefined)[]>,
): Promise<readonly (Entry | undefined)[]> {
  const [keys, fields] = await Promise.all([
    readKeys(names.filter(({ field }) => field === undefined).map(({ key }) => key)),
    readFields(
      source,
      names.filter(({ field }) => field !== undefined),
    ),
  ]);
  let [keyAt, fieldAt] = [0, 0];
  return names.map(({ field }) => (field === undefined ? keys[keyAt++] : fields[fieldAt++]));
}

function invalid({ link }: HashSource, what: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", `${link.name} sent an invalid reply to ${what}`);
}
