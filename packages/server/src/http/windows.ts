/** /v1/windows: what a key, a customer or a prefix has used in each window that KEEP has kept, as JSON or as CSV. */
import { Readable } from "node:stream";
import { QuipuError } from "@quipu/core";
import { prefixPattern } from "@quipu/protocol";
import { readNow, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue, ReadOperation } from "@quipu/state";
import { rangeFrom, windowScanCountDefault } from "@quipu/state/redis";
import { z } from "zod";
import { fieldsOf, integerText, itemsOf, numberOf, textOf, unexpected } from "../common/outcome-values.ts";
import { holdForRequest } from "./client-connections.ts";
import { counterName, encodeText, optionWords, planCommand, withWords } from "./counter-commands.ts";
import { requireReading } from "./request-user.ts";
import {
  type Call,
  cursorText,
  database,
  int64Text,
  integerBetween,
  namedObject,
  type Route,
  route,
  timeText,
} from "./route.ts";
import { csvEnd, csvHeader, csvRows } from "./windows-csv.ts";

const times = "Unix milliseconds, or a date such as 2027-03-01 (UTC) or 2027-03-01T00:00:00+01:00";

export const rangeQuery = z.strictObject({
  database,
  after: z.string().optional().describe(`Only windows that end after this time: ${times}`),
  until: z.string().optional().describe("Only windows that end at or before this time"),
});

const csvQuery = rangeQuery.extend({
  key: z.string().min(1).optional().describe("One counter"),
  customer: z.string().min(1).optional().describe("All keys of a customer, such as use:{acme}"),
  prefix: z.string().optional().describe("All keys with this prefix, across shards. Default: all keys"),
});

/** A scan also ends after a few milliseconds. */
const scanKeysMax = 1_000;

const pageQuery = csvQuery.extend({
  cursor: cursorText.optional().describe("The cursor from the previous page of a prefix"),
  count: integerBetween(1, scanKeysMax).optional().describe("Approximate number of keys to scan"),
});

const windowSchema = namedObject("Window", {
  startMs: timeText,
  endMs: timeText,
  used: int64Text.describe("Includes amounts that holds settled after the window closed"),
  limit: int64Text.nullable(),
  state: z
    .enum(["open", "closed", "final"])
    .describe("A closed window has ended, but open holds can still add to it. A final window never changes"),
  holds: z.int().describe("The number of open holds in it"),
  holdIds: z.array(z.string()).describe("Up to ten open holds of a closed window; empty when listing a prefix"),
});

export const keyWindowsSchema = z.object({
  key: z.string(),
  sinceMs: timeText
    .nullable()
    .describe("Every window with usage that ended after this time is kept; null without KEEP"),
  windows: z.array(windowSchema).describe("Oldest first. Windows without usage are omitted"),
});

export type KeyWindows = z.infer<typeof keyWindowsSchema>;

const pageReply = namedObject("WindowList", {
  keys: z.array(keyWindowsSchema).describe("Unordered when listing a prefix"),
  cursor: z
    .string()
    .nullable()
    .describe("The cursor for the next page, even if this page is empty; null on the last page"),
});

/** Converts the result `keyWindows`, or `customerKey`, which begins with the same fields. */
export function keyWindowsOf(item: OutcomeValue): KeyWindows {
  const { key, sinceMs, windows } = fieldsOf("keyWindows", item);
  if (key?.type !== "bytes" || windows === undefined) throw unexpected(item);
  // An invoice must not lack a key that is not UTF-8, so that gets replacement characters.
  return {
    key: Buffer.from(key.value).toString(),
    sinceMs: integerText(sinceMs),
    windows: itemsOf(windows).map(windowOf),
  };
}

function windowOf(item: OutcomeValue): z.infer<typeof windowSchema> {
  const { startMs, endMs, used, limit, state, holds, rest } = fieldsOf("listedWindow", item);
  return {
    startMs: integerText(startMs) ?? "0",
    endMs: integerText(endMs) ?? "0",
    used: integerText(used) ?? "0",
    limit: integerText(limit),
    state: textOf(state) as z.infer<typeof windowSchema>["state"],
    holds: Number(integerText(holds)),
    holdIds: rest.map((id) => textOf(id) ?? ""),
  };
}

/** Runs Q.WINDOWS or Q.CUSTOMER. */
export async function readInRange(
  handler: RequestHandler,
  command: "Q.WINDOWS" | "Q.CUSTOMER",
  name: string,
  { database, after, until }: z.infer<typeof rangeQuery>,
): Promise<OutcomeValue> {
  const words = [command, counterName(database, name).key, ...optionWords({ AFTER: after, UNTIL: until })];
  return (await readNow(handler, planCommand(database, words).operation as ReadOperation)).outcome;
}

interface Page {
  /** Arguments for {@link keyWindowsOf}. */
  readonly items: readonly OutcomeValue[];
  readonly cursor: string | null;
}

async function readPage(handler: RequestHandler, query: z.infer<typeof pageQuery>): Promise<Page> {
  const { database, key, customer, prefix, after, until, count = windowScanCountDefault } = query;
  if ([key, customer, prefix].filter((each) => each !== undefined).length > 1)
    throw new QuipuError("INVALID_ARGUMENT", "send only one of key, customer and prefix");
  if (key !== undefined) return { items: [await readInRange(handler, "Q.WINDOWS", key, query)], cursor: null };
  if (customer !== undefined) {
    const { keys } = fieldsOf("customer", await readInRange(handler, "Q.CUSTOMER", customer, query));
    return { items: keys === undefined ? [] : itemsOf(keys), cursor: null };
  }
  const range = withWords(optionWords({ AFTER: after, UNTIL: until }), (words) => rangeFrom(words, 0));
  const scan = { type: "scan", database, count, range, pattern: encodeText(prefixPattern(prefix ?? "")) } as const;
  const { outcome } = await readNow(handler, { ...scan, cursor: Number(query.cursor ?? 0) });
  const { cursor, keys } = fieldsOf("scan", outcome);
  if (cursor === undefined || keys === undefined) throw unexpected(outcome);
  return { items: itemsOf(keys), cursor: numberOf(cursor) === 0 ? null : integerText(cursor) };
}

/** A file has no place for `sinceMs`, so without this a key that keeps nothing would look like one without usage. */
function requireKept({ items }: Page): void {
  if (items.map(keyWindowsOf).some(({ sinceMs, windows }) => sinceMs !== null || windows.length > 0)) return;
  const advice = "check the key and the database, or set a rule as in Q.RULE SET use: EVERY month KEEP 13";
  throw new QuipuError("INVALID_ARGUMENT", `no rule with KEEP covers this key, so its usage is not kept; ${advice}`);
}

/** The characters of CSV that one turn formats: about 500 windows. */
const chunkLength = 64 * 1024;
/** About the memory of a window in an outcome. */
const windowBytes = 400;

/** A turn is charged only for microtasks, and a stream resumes its generator later. So this lets the other sockets go first. */
export function nextChunkTurn({ clock, nextTurn }: Call): Promise<void> {
  return new Promise<void>((resolve) => clock.endOfTurn(resolve)).then(nextTurn);
}

/** Sets the headers of a download, and returns its body. */
export function sendCsv({ reply }: Call, name: string, chunks: AsyncIterable<string>): Readable {
  const body = Readable.from(chunks, { highWaterMark: 1 });
  // Otherwise a HEAD request would read all pages.
  reply.raw.once("close", () => body.destroy());
  void reply.type("text/csv; charset=utf-8").headers({
    "content-disposition": `attachment; filename="${name}"`,
    "cache-control": "no-store",
  });
  return body;
}

/** Yields the file. It reads the next page only when the client has taken the last one. */
async function* csvChunks(call: Call<unknown, z.infer<typeof csvQuery>>, first: Page): AsyncGenerator<string, void> {
  const { handler, query, request, node } = call;
  let text = csvHeader;
  for (let page = first; ;) {
    const counts = page.items.map((item) => itemsOf(fieldsOf("keyWindows", item).windows ?? item).length);
    holdForRequest(request.raw, windowBytes * counts.reduce((sum, count) => sum + count, 0));
    for (const item of page.items) {
      text += csvRows(keyWindowsOf(item));
      if (text.length < chunkLength) continue;
      yield text;
      text = "";
      await nextChunkTurn(call);
    }
    if (page.cursor === null) return yield text + csvEnd;
    // Even an empty text ends the generator if the client has left.
    yield text;
    text = "";
    await nextChunkTurn(call);
    // A download may take long, and rights can change.
    requireReading(request, node.users, encodeText(query.prefix ?? ""));
    page = await readPage(handler, { ...query, cursor: page.cursor });
  }
}

export const windowRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/windows",
    operationId: "listWindows",
    summary: "List usage per kept window for a key, customer or prefix, and which windows are final",
    querystring: pageQuery,
    reply: pageReply,
    async handle({ handler, query, nextTurn }) {
      const { items, cursor } = await readPage(handler, query);
      await nextTurn();
      // For a key that was named, sinceMs says whether it has used nothing or keeps nothing.
      const keys = items.map(keyWindowsOf).filter(({ windows }) => windows.length > 0 || query.key !== undefined);
      return { keys, cursor };
    },
  }),
  route({
    method: "GET",
    url: "/v1/windows.csv",
    operationId: "downloadWindows",
    summary: "Download usage per window as CSV. The file is complete only if its last row has the state end",
    querystring: csvQuery,
    textReply: "text/csv",
    async handle(call) {
      // Read the first page before replying, so that an error can still set the status. A later one aborts the connection.
      const first = await readPage(call.handler, call.query);
      if (call.query.key !== undefined) requireKept(first);
      return sendCsv(call, "windows.csv", csvChunks(call, first));
    },
  }),
];
