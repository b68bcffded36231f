/**
 * Compares counters with a source of truth, and repairs those that are wrong.
 *
 * While clients count, the truth and the counter change at slightly different times. So a counter that differs is
 * compared again some seconds later, and is wrong only if neither side has changed in between. The difference is added
 * only if the counter still has the compared value, and if no work on it was pending at both times.
 */
import { hasCode, type QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import type { Client } from "quipudb-client";
import { Window } from "../common/in-flight-window.ts";
import type { Collection } from "../import-export/collections.ts";
import { integerOf, shownText } from "../import-export/entry.ts";
import { plainName } from "../import-export/near-names.ts";
import type { QuipuReader } from "../import-export/quipu-reader.ts";
import { refused } from "../import-export/report.ts";
import { type Pending, type TrueCount, type Truth, unusable } from "./truth.ts";

export interface Drift {
  readonly key: string;
  /** The value that the counter should have. */
  readonly truth: bigint;
  /** The value in Quipu. Null if the key is missing, which counts as 0, or has another type. */
  readonly quipu: bigint | null;
  /** The type of the key, if it is not a counter. */
  type?: Collection["type"];
  /** The reason why the counter cannot be repaired. Undefined if it was repaired, or if no repair was requested. */
  problem?: string;
}

export interface RecountResult {
  compared: number;
  /**
   * The number of counters that differed at first but changed meanwhile. The next recount shows whether they are wrong.
   */
  changing: number;
  repaired: number;
  readonly drifts: Drift[];
}

export interface RecountOptions {
  readonly truth: Truth;
  readonly reader: Pick<QuipuReader, "read" | "pages" | "collectionsOf" | "withHolds">;
  /**
   * Counters with this prefix that the truth does not name should be 0. If undefined, only the named counters are
   * compared.
   */
  readonly prefix: string | undefined;
  /** The client that makes the repairs. If undefined, the recount only compares. */
  readonly target: Pick<Client, "transaction"> | undefined;
  /** True if the user confirms that the counters which the truth does not name are wrong, however many they are. */
  readonly zeroesMissing: boolean;
  /** Waits between the two comparisons. */
  readonly settle: () => Promise<void>;
  /** The id of this recount, which is part of the idempotency keys. */
  readonly id: string;
  readonly onProgress?: (compared: number) => void;
}

/** The maximum number of differences. More mean that the query or the server is the wrong one. */
const driftsMax = 1_000_000;
/** The maximum number of names kept to find the counters that the truth lacks. They take about a gigabyte. */
const namesMax = 10_000_000;

const keysPerPage = 1000;
const repairsOpenMax = 1024;

export async function recount(options: RecountOptions): Promise<RecountResult> {
  const result: RecountResult = { compared: 0, changing: 0, repaired: 0, drifts: [] };
  const earlier = new Set<string>();
  const lasting = [] as Pending[];
  const rows = (onPending: (pending: Pending) => void): AsyncIterable<TrueCount> =>
    options.truth.rows(options.target === undefined ? undefined : onPending);
  const differing = await findDiffering(
    options,
    rows(({ id }) => earlier.add(id)),
    result,
  );
  if (differing.size === 0) return result;
  await options.settle();
  const again = rows((pending) => earlier.has(pending.id) && lasting.push(pending));
  await keepUnchanged(options, again, differing, result);
  notePending(differing, lasting);
  await noteCollections(options.reader, result.drifts);
  if (options.target === undefined) return result;
  await noteHolds(options.reader, result.drifts);
  await repair(options.target, options.id, result);
  return result;
}

async function findDiffering(
  options: RecountOptions,
  rows: AsyncIterable<TrueCount>,
  result: RecountResult,
): Promise<Map<string, Drift>> {
  const { reader, prefix, onProgress } = options;
  const differing = new Map<string, Drift>();
  const named = new Set<string>();
  /** Resolves to the number of those counters that Quipu has. */
  const compare = async (page: readonly TrueCount[]): Promise<number> => {
    const values = await valuesOf(
      reader,
      page.map(({ key }) => key),
    );
    for (const [index, { key, value }] of page.entries()) {
      if (values[index] === undefined) refusePadded(key, prefix);
      note(differing, { key, truth: value, quipu: values[index] ?? null });
    }
    result.compared += page.length;
    onProgress?.(result.compared);
    return values.filter((value) => value !== undefined).length;
  };
  let foundCount = 0;
  for await (const page of pagesOf(rows)) {
    if (prefix !== undefined) for (const { key } of page) if (key.startsWith(prefix)) named.add(key);
    if (named.size > namesMax)
      throw unusable("the source", `the source has more than ${namesMax} counters; use a longer --prefix`);
    foundCount += await compare(page);
  }
  if (prefix === undefined) return differing;
  const unnamed: string[] = [];
  for await (const page of reader.pages(prefix)) {
    const missing = page.filter(
      ({ key, field, value }) => field === undefined && integerOf(value) !== undefined && !named.has(textOf(key)),
    );
    await compare(missing.map(({ key }) => ({ key: textOf(key), value: 0n })));
    for (const { key } of missing) if (differing.has(textOf(key))) unnamed.push(textOf(key));
  }
  if (options.target !== undefined && !options.zeroesMissing) refuseDoubtfulZeros(differing, unnamed, foundCount);
  return differing;
}

/**
 * Refuses to set the counters that the truth does not name to 0 if the truth is more likely wrong than they are: it knows
 * fewer than half of the counters, or spells one of them differently.
 */
function refuseDoubtfulZeros(
  differing: ReadonlyMap<string, Drift>,
  unnamed: readonly string[],
  foundCount: number,
): void {
  const refusal = (why: string): QuipuError =>
    unusable("the source", `${why}. Nothing was repaired. If the source is right, add --zero-missing`);
  if (unnamed.length > foundCount) {
    const share = `${unnamed.length} of ${unnamed.length + foundCount} counters`;
    throw refusal(`it lacks ${share}, such as ${unnamed[0]}, which --repair would set to 0`);
  }
  const byPlainName = new Map(unnamed.map((key) => [plainKey(key), key]));
  for (const { key, quipu } of differing.values()) {
    const similar = quipu === null ? byPlainName.get(plainKey(key)) : undefined;
    if (similar !== undefined) throw refusal(`it has ${key}, but Quipu has ${similar}, which --repair would set to 0`);
  }
}

/** Removes what databases and spreadsheets change in a name: letter case, accents, punctuation and leading zeros. */
function plainKey(key: string): string {
  return plainName(key.normalize("NFKD").replaceAll(/(?<!\d)0+(?=\d)/g, ""));
}

/**
 * Refuses a name padded with spaces, as a column of type `char(n)` returns it. A repair would create the padded
 * counter, and set the real one to 0.
 */
function refusePadded(key: string, prefix: string = ""): void {
  const name = key.startsWith(prefix) ? key.slice(prefix.length) : key;
  if (name === name.trim()) return;
  throw unusable(
    "the source",
    `the name "${name}" is padded with spaces, and Quipu has no such counter. Remove the spaces, for example with trim() in SQL`,
  );
}

function notePending(differing: ReadonlyMap<string, Drift>, lasting: readonly Pending[]): void {
  const onAll = lasting.find(({ keys }) => keys === undefined);
  const byKey = new Map(lasting.flatMap((pending) => (pending.keys ?? []).map((key) => [key, pending] as const)));
  for (const drift of differing.values()) {
    const pending = byKey.get(drift.key) ?? onAll;
    if (pending !== undefined) drift.problem = pending.why;
  }
}

function note(differing: Map<string, Drift>, drift: Drift): void {
  if ((drift.quipu ?? 0n) === drift.truth) return;
  if (differing.has(drift.key)) throw namedTwice(drift.key);
  differing.set(drift.key, drift);
  if (differing.size > driftsMax)
    throw unusable(
      "the source",
      `more than ${driftsMax} counters differ: check the server address and the query or file`,
    );
}

function namedTwice(key: string): QuipuError {
  return unusable("the source", `it contains ${shownText(encodeUtf8(key))} more than once`);
}

/** Makes the second comparison, and keeps as drifts the counters for which neither side has changed. */
async function keepUnchanged(
  { reader }: RecountOptions,
  rows: AsyncIterable<TrueCount>,
  differing: ReadonlyMap<string, Drift>,
  result: RecountResult,
): Promise<void> {
  const now = new Map<string, bigint>();
  for await (const { key, value } of rows) {
    if (now.has(key)) throw namedTwice(key);
    if (differing.has(key)) now.set(key, value);
  }
  for await (const page of pagesOf(differing.values())) {
    const values = await valuesOf(
      reader,
      page.map(({ key }) => key),
    );
    for (const [index, drift] of page.entries()) {
      const isUnchanged = (now.get(drift.key) ?? 0n) === drift.truth && (values[index] ?? null) === drift.quipu;
      if (isUnchanged) result.drifts.push(drift);
      else result.changing += 1;
    }
  }
}

/** Marks the drifts whose key is a hash, set or sorted set, which has no value to compare or repair. */
async function noteCollections(reader: Pick<QuipuReader, "collectionsOf">, drifts: readonly Drift[]): Promise<void> {
  for await (const page of pagesOf(drifts.filter(({ quipu }) => quipu === null))) {
    const collections = await reader.collectionsOf(page.map(({ key }) => encodeUtf8(key)));
    for (const [index, drift] of page.entries()) {
      const type = collections[index]?.type;
      if (type === undefined) continue;
      drift.type = type;
      drift.problem = `it is a ${type} in Quipu, not a counter`;
    }
  }
}

/** Marks the drifts whose counter has a hold. Its work may be in the truth, while its settlement is still being retried. */
async function noteHolds(reader: Pick<QuipuReader, "withHolds">, drifts: readonly Drift[]): Promise<void> {
  for await (const page of pagesOf(drifts.filter(({ problem }) => problem === undefined))) {
    const held = new Set((await reader.withHolds(page.map(({ key }) => encodeUtf8(key)))).map(textOf));
    for (const drift of page)
      if (held.has(drift.key)) drift.problem = "it has an open hold; repair after that has ended";
  }
}

async function repair(target: Pick<Client, "transaction">, id: string, result: RecountResult): Promise<void> {
  const window = new Window(repairsOpenMax);
  for (const [index, drift] of result.drifts.entries()) {
    if (drift.problem !== undefined) continue;
    if (!window.hasRoom) await window.room();
    const repaired = repairOne(target, drift, `${id}:${index}`).then((problem) => {
      if (problem === undefined) result.repaired += 1;
      else drift.problem = problem;
    });
    window.add(repaired);
  }
  await window.empty();
}

/** Repairs one counter. Resolves to undefined on success, and otherwise to the reason. */
async function repairOne(
  target: Pick<Client, "transaction">,
  { key, truth, quipu }: Drift,
  idempotencyKey: string,
): Promise<string | undefined> {
  try {
    const [value] = await target.transaction(
      (t) => {
        t.require(key, quipu === null ? { exists: false } : { equals: quipu });
        return [t.add(key, truth - (quipu ?? 0n))];
      },
      { idempotencyKey },
    );
    return value === truth ? undefined : `it is ${value}, because ONLYUP counters start above what a restore has lost`;
  } catch (error) {
    if (hasCode(error, "PRECONDITION_FAILED")) return "it changed during the recount";
    return refused({ key: encodeUtf8(key), value: encodeUtf8(String(truth)), expiresAtMs: null }, error).why;
  }
}

/**
 * Reads the values of counters; undefined for missing ones.
 * @throws QuipuError INVALID_CONFIGURATION if one of them is a string
 */
async function valuesOf(
  reader: Pick<QuipuReader, "read">,
  keys: readonly string[],
): Promise<readonly (bigint | undefined)[]> {
  const entries = await reader.read(keys.map((key) => ({ key: encodeUtf8(key) })));
  return entries.map((entry) => {
    const value = entry === undefined ? undefined : integerOf(entry.value);
    if (entry !== undefined && value === undefined)
      throw unusable("the source", `${shownText(entry.key)} is a string in Quipu, not a counter`);
    return value;
  });
}

async function* pagesOf<Item>(
  items: AsyncIterable<Item> | Iterable<Item>,
): AsyncGenerator<readonly Item[], void, undefined> {
  let page: Item[] = [];
  for await (const item of items) {
    page.push(item);
    if (page.length < keysPerPage) continue;
    yield page;
    page = [];
  }
  if (page.length > 0) yield page;
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString("utf8");
}
