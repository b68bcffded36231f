/** `GET /v1/summary`: counts and sums the keys with a prefix, on all shards (docs/design/interfaces.md#web-page). */
import { type Frozen, QuipuError } from "@quipu/core";
import { counterKinds, hashTagOf, type KeyBalance, SummaryBuilder } from "@quipu/page";
import { prefixPattern } from "@quipu/protocol";
import { keySlot, slotCount } from "@quipu/routing";
import { readNow } from "@quipu/shard";
import { type OutcomeValue, slotOfCursor } from "@quipu/state";
import { z } from "zod";
import { fieldsOf, integerText, itemsOf, numberOf, unexpected } from "../common/outcome-values.ts";
import type { User } from "../users/rights.ts";
import { holdForRequest } from "./client-connections.ts";
import { encodeText } from "./counter-commands.ts";
import { userOf } from "./request-user.ts";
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

/** The keys of one scan: a few milliseconds, for which other clients may have to wait. */
const scanKeys = 500;
/** The pause between two scans. All summaries of a node take turns, so many delay other clients no more than one. */
const pauseMs = 1;

/** The number of keys and prefixes in the lists of a summary. */
const listedMax = 250;

const summaryQuery = z.strictObject({
  database,
  prefix: z.string().default("").describe("Only keys with this prefix"),
  separator: z
    .string()
    .max(16)
    .default(":")
    .describe("The separator that ends a longer prefix; empty disables grouping"),
  tag: z
    .string()
    .regex(/^[^}]+$/)
    .optional()
    .describe("Only keys with this hash tag after the prefix; reads one slot"),
  cursor: cursorText.optional().describe("The cursor from the previous response"),
  count: integerBetween(1, 100_000).default(50_000).describe("Approximate number of keys to scan"),
  after: z.string().optional().describe("Continue the lists after this prefix or key, the last row of one of them"),
  afterLeft: int64Text.optional().describe("The member left of that row"),
  afterLimit: int64Text.optional().describe("The member limit of that row"),
  afterIsFull: z.stringbool().default(false).describe("The member isFull of that row"),
});

const totals = namedObject("PrefixTotals", {
  prefix: z.string(),
  count: z.int().describe("Keys of any type"),
  bounded: z.int().describe("Counters with a minimum or a maximum"),
  empty: z.int().describe("Bounded counters with nothing available"),
  kind: z.enum(counterKinds).describe("The kind of its counters. If they are mixed, the three sums are null"),
  sum: z.string().nullable().describe("The sum of the counter values, which may exceed 64 bits"),
  held: z.string().nullable().describe("The amount reserved by open holds"),
  left: z.string().nullable().describe("The amount available in bounded counters"),
});

const balance = namedObject("KeyBalance", {
  key: z.string(),
  value: int64Text.nullable().describe("null for a hash, set, sorted set or byte string"),
  left: int64Text.nullable().describe("null if it has no bounds"),
  held: int64Text,
  limit: int64Text.nullable().describe("The maximum of a quota"),
  isFull: z.boolean().describe("True for a stock at its maximum"),
  isQuota: z.boolean().describe("True if it counts up, with or without a limit"),
  windowEndMs: timeText.nullable().describe("When its window ends, in Unix milliseconds; null without windows"),
});

const summaryReply = namedObject("Summary", {
  total: totals,
  prefixes: z.array(totals).describe("The first 50 longer prefixes, by name"),
  keys: z.array(balance).describe("The first 50 keys without a further separator, by name"),
  nearLimit: z
    .array(balance)
    .describe("The 50 quotas closest to their limit, counting held amounts and excluding exhausted quotas"),
  leastLeft: z.array(balance).describe("The 50 stocks with the least available, excluding exhausted stocks"),
  usedUp: z.array(balance).describe("50 exhausted counters, furthest beyond their bound first"),
  cursor: z
    .string()
    .nullable()
    .describe("The cursor for the next part, which you add to this one; null on the last part"),
  progress: z.number().describe("The fraction of hash slots scanned, from 0 to 1"),
});

export function summaryRoute(): Route {
  let lastTurn = Promise.resolve();
  return route({
    method: "GET",
    url: "/v1/summary",
    operationId: "summarizeCounters",
    summary: "Count and sum the readable keys under a prefix, and find those near their limit",
    querystring: summaryQuery,
    reply: summaryReply,
    handle(call) {
      const { clock } = call;
      // The timer starts after the work of the last turn. Otherwise it would be due before the sockets are read.
      const pause = (): Promise<void> =>
        new Promise((resume) => clock.endOfTurn(() => void clock.setTimer(pauseMs, resume)));
      return summarize(call, () => (lastTurn = lastTurn.then(pause)));
    },
  });
}

async function summarize(
  { query, node, request }: Call<unknown, z.infer<typeof summaryQuery>>,
  waitForTurn: () => Promise<void>,
): Promise<Frozen<z.infer<typeof summaryReply>>> {
  const { database, prefix, separator, tag } = query;
  const user = userOf(request);
  if (!user.mayRead(encodeText(prefix)) && !user.readable.some((own) => own.startsWith(prefix))) {
    throw new QuipuError("NOT_PERMITTED", `user ${user.name} may not read any key with this prefix`);
  }
  const pattern = encodeText(prefixPattern(prefix) + (tag === undefined ? "" : prefixPattern(`{${tag}}`)));
  const commonTag = hashTagOf(prefix) ?? tag;
  const slot = commonTag === undefined ? undefined : keySlot(encodeText(`{${commonTag}}`));
  const { after: key, afterLeft: left = null, afterLimit: limit = null, afterIsFull: isFull } = query;
  const builder = new SummaryBuilder(prefix, separator, key === undefined ? undefined : { key, left, limit, isFull });
  const scan = { type: "scan", of: "balance", database, pattern, count: Math.min(scanKeys, query.count) } as const;
  let next = Number(query.cursor ?? 0) || (slot ?? 0);
  let [keysLength, longestLength] = [0, 0];
  for (let checked = 0; checked < query.count && !request.socket.destroyed; checked += scan.count) {
    // The lists may have long keys, at two bytes for a character, and wait for many turns.
    holdForRequest(request.raw, 2 * Math.min(keysLength, listedMax * longestLength));
    await waitForTurn();
    // The user's own handler would need a pass for each of its prefixes. Here each key is checked instead.
    const { outcome } = await readNow(node.replica, { ...scan, cursor: next });
    const { cursor, keys } = fieldsOf("scan", outcome);
    if (cursor === undefined || keys === undefined) throw unexpected(outcome);
    for (const item of itemsOf(keys)) {
      const row = readableBalance(item, user);
      if (row === undefined) continue;
      builder.add(row);
      keysLength += row.key.length;
      longestLength = Math.max(longestLength, row.key.length);
    }
    next = numberOf(cursor);
    if (next === 0 || slotOfCursor(next) > (slot ?? slotCount))
      return { ...builder.summary, cursor: null, progress: 1 };
  }
  return { ...builder.summary, cursor: String(next), progress: slotOfCursor(next) / slotCount };
}

/** Keys that are not UTF-8 count too, with replacement characters. */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

function readableBalance(item: OutcomeValue, user: User): KeyBalance | undefined {
  const { key, value, left, held, limit, isFull, isQuota, windowEndMs } = fieldsOf("listedBalance", item);
  if (key?.type !== "bytes" || !user.mayRead(key.value)) return undefined;
  return {
    key: decoder.decode(key.value),
    value: integerText(value),
    left: integerText(left),
    held: integerText(held) ?? "0",
    limit: integerText(limit),
    isFull: integerText(isFull) === "1",
    isQuota: integerText(isQuota) === "1",
    windowEndMs: integerText(windowEndMs),
  };
}
