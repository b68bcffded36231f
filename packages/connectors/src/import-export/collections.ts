/** Reads the fields of hashes and the members of sets and sorted sets, from Redis and from Quipu. */
import { QuipuError } from "@quipu/core";
import { appendCommand, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import { itemsOf, type Pipeline, refusal } from "quipudb-client/pipeline";
import { type Entry, type EntryName, noValue, scoreValue, type SetType } from "./entry.ts";
import { memberBytesMax, stringBytesMax } from "./limits.ts";

/** The number of collections that are read together. One page of each is in memory at a time. */
const keysPerQuestion = 50;
const fieldsPerPage = 100;
/** The maximum number of consecutive attempts to read one page. */
const attemptsMax = 100;
/** See {@link Entry.isOfHugeHash}. */
const hugeFieldsMin = 1_000;

const scanCommands = { hash: "HSCAN", set: "SSCAN", zset: "ZSCAN" } as const;
const getCommands = { hash: "HGET", set: "SISMEMBER", zset: "ZSCORE" } as const;

export interface Collection {
  readonly key: Uint8Array;
  readonly type: "hash" | SetType;
}

/** True for the reply to TYPE of a hash, set or sorted set. */
export function isCollectionType(type: string | undefined): type is Collection["type"] {
  return type === "hash" || type === "set" || type === "zset";
}

export interface CollectionSource {
  readonly link: Pick<Pipeline, "ask" | "name">;
  /** PEXPIRETIME returns the time at which a key expires, PTTL the time that it has left. */
  readonly expiryCommand: "PEXPIRETIME" | "PTTL";
  /** Returns the time by the store's clock. Needed only for PTTL. */
  readonly nowMs: () => Promise<number>;
  /** The largest difference between two readings of the same expiry. */
  readonly expiryToleranceMs: number;
  /** Counts a field or member that Quipu cannot store. */
  readonly skip: (what: string) => void;
  /** For a store without ZSCAN: reads a sorted set that has more than one page. */
  readonly readLargeSortedSet?: (key: Uint8Array) => AsyncIterable<readonly Entry[]>;
}

interface Walk extends Collection {
  readonly isOfHugeHash: boolean;
  readonly cursor: string;
  readonly attempt: number;
}

/**
 * Reads fields and members, page by page. One that exists the whole time appears at least once. Values and expiry
 * are consistent: a page is read again if the key was deleted or got another expiry meanwhile.
 */
export async function* readCollections(
  source: CollectionSource,
  keys: readonly Collection[],
): AsyncGenerator<readonly Entry[], void, undefined> {
  for (let at = 0; at < keys.length; at += keysPerQuestion) {
    let walks: readonly Walk[] = keys
      .slice(at, at + keysPerQuestion)
      .map(({ key, type }) => ({ key, type, isOfHugeHash: false, cursor: "0", attempt: 1 }));
    const unread = new Set(walks.map(({ key }) => key));
    const marked = (entry: Entry): Entry => (unread.delete(entry.key) ? { ...entry, isFirstOfKey: true } : entry);
    while (walks.length > 0) {
      const entries: Entry[] = [];
      const large: Uint8Array[] = [];
      walks = await readPages(source, walks, entries, large);
      if (entries.length > 0) yield entries.map(marked);
      for (const key of large) for await (const page of source.readLargeSortedSet?.(key) ?? []) yield page.map(marked);
    }
  }
}

/**
 * Reads one page of each collection into `entries`, and returns the cursors of those that are not finished. `large` gets
 * the keys that are left to `readLargeSortedSet`.
 */
async function readPages(
  source: CollectionSource,
  walks: readonly Walk[],
  entries: Entry[],
  large: Uint8Array[],
): Promise<readonly Walk[]> {
  const scans = (type: Walk["type"]): boolean => type !== "zset" || source.readLargeSortedSet === undefined;
  const { link, expiryCommand } = source;
  const timeMs = expiryCommand === "PTTL" ? await source.nowMs() : 0;
  const replies = await link.ask(walks.length * 3, (out) => {
    for (const { key, type, cursor } of walks) {
      appendCommand(out, [expiryCommand, key]);
      if (scans(type)) appendCommand(out, [scanCommands[type], key, cursor, "COUNT", String(fieldsPerPage)]);
      else appendCommand(out, ["ZRANGE", key, "0", String(fieldsPerPage), "WITHSCORES"]);
      appendCommand(out, [expiryCommand, key]);
    }
  });
  const rest: Walk[] = [];
  for (const [index, walk] of walks.entries()) {
    const { key, type } = walk;
    const [before, page = null, after] = replies.slice(index * 3, index * 3 + 3);
    // The key has changed its type since it was found.
    if (page instanceof ReplyError && page.code === "WRONGTYPE") continue;
    if (page instanceof ReplyError) throw refusal(link.name, scans(type) ? scanCommands[type] : "ZRANGE", page);
    if (typeof before !== "number" || typeof after !== "number") throw invalid(source, expiryCommand);
    if (!isSameExpiry(before, after, source.expiryToleranceMs)) {
      if (walk.attempt === attemptsMax) throw invalid(source, `${expiryCommand}: an expiry keeps changing`);
      rest.push({ ...walk, attempt: walk.attempt + 1 });
      continue;
    }
    const [next = null, list = null] = scans(type) ? itemsOf(page) : [null, page];
    const cursor = replyText(next) ?? "0";
    let { isOfHugeHash } = walk;
    if (type === "hash" && walk.cursor === "0" && cursor !== "0") {
      const [size] = await askAll(link, [["HLEN", key]]);
      isOfHugeHash = Number(size) >= hugeFieldsMin;
    }
    const expiresAtMs = after < 0 ? null : after + timeMs;
    if (!scans(type) && itemsOf(list).length > 2 * fieldsPerPage) large.push(key);
    else addEntries(source, entries, { key, type, expiresAtMs, isOfHugeHash }, itemsOf(list));
    if (cursor !== "0") rest.push({ key, type, isOfHugeHash, cursor, attempt: 1 });
  }
  return rest;
}

/** Adds the items of a page: the members of a set, or fields or members in turn with their values or scores. */
export function addEntries(
  source: CollectionSource,
  entries: Entry[],
  { key, type, expiresAtMs, isOfHugeHash = false }: Collection & Pick<Entry, "expiresAtMs" | "isOfHugeHash">,
  list: readonly ReplyValue[],
): void {
  const memberOf = type === "hash" ? undefined : type;
  for (let at = 0; at < list.length; at += type === "set" ? 1 : 2) {
    const [field, value] = [list[at], type === "set" ? noValue : valueOf(memberOf, list[at + 1])];
    if (!(field instanceof Uint8Array) || value === undefined) throw invalid(source, scanCommands[type]);
    if (value.length > stringBytesMax) source.skip("field that is too long");
    else if (memberOf !== undefined && field.length > memberBytesMax) source.skip("member that is too long");
    else entries.push({ key, field, memberOf, value, expiresAtMs, isOfHugeHash });
  }
}

/** Converts the reply to one of the {@link getCommands}. Undefined if there is no such entry. */
function valueOf(memberOf: SetType | undefined, reply: ReplyValue | undefined): Uint8Array | undefined {
  if (memberOf === "set") return reply === 1 ? noValue : undefined;
  if (!(reply instanceof Uint8Array)) return undefined;
  return memberOf === "zset" ? scoreValue(replyText(reply) ?? "") : reply;
}

/** Compares two readings of an expiry, in which -1 means no expiry and -2 a missing key. */
function isSameExpiry(before: number, after: number, toleranceMs: number): boolean {
  return before === after || (before >= 0 && after >= 0 && Math.abs(before - after) <= toleranceMs);
}

/** Reads the current entries of some fields and members; undefined for those that do not exist. */
async function readFields(
  source: CollectionSource,
  names: readonly EntryName[],
): Promise<readonly (Entry | undefined)[]> {
  if (names.length === 0) return [];
  const { link, expiryCommand } = source;
  const timeMs = expiryCommand === "PTTL" ? await source.nowMs() : 0;
  const replies = await link.ask(names.length * 2, (out) => {
    for (const { key, field = key, memberOf } of names) {
      appendCommand(out, [getCommands[memberOf ?? "hash"], key, field]);
      appendCommand(out, [expiryCommand, key]);
    }
  });
  return names.map(({ key, field, memberOf }, index) => {
    const [reply, expiry] = [replies[index * 2], replies[index * 2 + 1]];
    if (reply instanceof ReplyError && reply.code !== "WRONGTYPE")
      throw refusal(link.name, getCommands[memberOf ?? "hash"], reply);
    const value = valueOf(memberOf, reply);
    if (value === undefined || typeof expiry !== "number" || expiry === -2) return undefined;
    return { key, field, memberOf, value, expiresAtMs: expiry === -1 ? null : expiry + timeMs };
  });
}

/** Reads keys with `readKeys` and the other entries itself, and returns the entries in the order of the names. */
export async function readEntries(
  source: CollectionSource,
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

function invalid({ link }: CollectionSource, what: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", `${link.name} sent an invalid reply to ${what}`);
}

export type Words = readonly (string | Uint8Array)[];

/** Sends the commands together, and returns their replies, including errors. */
export function askAll(link: Pick<Pipeline, "ask">, commands: readonly Words[]): Promise<readonly ReplyValue[]> {
  return link.ask(commands.length, (out) => commands.forEach((words) => appendCommand(out, words)));
}
