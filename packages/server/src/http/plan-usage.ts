/** The routes for the usage of all customers under a prefix: invoices, the ranking, and what unenforced limits saw. */
import { usageCsvEnd, usageCsvHeader, usageCsvRow } from "@quipu/core";
import { z } from "zod";
import { topMax, topRefused, type UsagePage, usagePage, type UsagePort } from "../plans/usage.ts";
import { encodeText } from "./counter-commands.ts";
import { prefixParameters } from "./plan-schemas.ts";
import { requireReading } from "./request-user.ts";
import { type Call, database, int64Text, integerBetween, namedObject, type Route, route, timeText } from "./route.ts";
import { nextChunkTurn, rangeQuery, sendCsv } from "./windows.ts";

const csvQuery = rangeQuery.extend({
  period: z
    .string()
    .optional()
    .describe("A month, such as 2027-01: the periods that end in it or with it. Default: the current periods"),
  customer: z.string().min(1).optional().describe("Only this customer"),
  limit: z.string().min(1).optional().describe("Only the allowance with this name"),
  top: integerBetween(1, topMax)
    .optional()
    .describe("Only this many of the largest customers of each allowance, largest first. Scans every key"),
});

const pageQuery = csvQuery.extend({
  cursor: z.string().max(100).optional().describe("The cursor from the previous page"),
});

const usageReply = namedObject("PlanUsage", {
  rows: z.array(
    z.object({
      customer: z.string(),
      limit: z.string().describe("The name of the allowance"),
      startMs: timeText,
      endMs: timeText,
      included: int64Text.describe("The usage that the allowance covered"),
      paid: int64Text.describe("The usage that credit paid for"),
      debt: int64Text.describe("The usage that neither covered"),
      unconfirmed: int64Text.describe("What lapsed leases may have spent. It is none of the other amounts"),
      isFinal: z.boolean().describe("True if the row never changes again"),
    }),
  ),
  cursor: z
    .string()
    .nullable()
    .describe("The cursor for the next page, even if this page is empty; null on the last page"),
});

type UsageCall = Call<z.infer<typeof prefixParameters>, z.infer<typeof csvQuery>>;

/** Throws unless the user may read the prefix now. Call it for each page, because a download may take long. */
function portOf({ params, node, clock, request }: Call<z.infer<typeof prefixParameters>>): UsagePort {
  requireReading(request, node.users, encodeText(params.prefix));
  return { replica: node.replica, clock, isAbandoned: () => request.socket.destroyed };
}

function readPage(call: UsageCall, cursor?: string): Promise<UsagePage> {
  return usagePage(portOf(call), { ...call.query, ...call.params }, cursor);
}

/** Yields the file. It reads the next page only when the client has taken the last one. */
async function* csvChunks(call: UsageCall, first: UsagePage): AsyncGenerator<string, void> {
  yield usageCsvHeader;
  for (let page = first; ; page = await readPage(call, page.cursor)) {
    yield page.rows.map(usageCsvRow).join("");
    if (page.cursor === null) return yield usageCsvEnd;
    await nextChunkTurn(call);
  }
}

export const planUsageRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/plans/:prefix/usage",
    operationId: "listPlanUsage",
    summary: "List each customer's included, paid and debt for a period, or rank the largest customers",
    params: prefixParameters,
    querystring: pageQuery,
    reply: usageReply,
    async handle(call) {
      const { rows, cursor } = await readPage(call, call.query.cursor);
      return {
        rows: rows.map(({ startMs, endMs, included, paid, debt, unconfirmed, ...others }) => ({
          ...others,
          ...{ startMs: String(startMs), endMs: String(endMs) },
          ...{ included: String(included), paid: String(paid), debt: String(debt), unconfirmed: String(unconfirmed) },
        })),
        cursor,
      };
    },
  }),
  route({
    method: "GET",
    url: "/v1/plans/:prefix/usage.csv",
    operationId: "downloadPlanUsage",
    summary: "Download that usage as CSV. The file is complete only if its last row has the state end",
    params: prefixParameters,
    querystring: csvQuery,
    textReply: "text/csv",
    // The first page is read before the reply, so that an error can still set the status.
    handle: async (call) => sendCsv(call, "usage.csv", csvChunks(call, await readPage(call))),
  }),
  route({
    method: "GET",
    url: "/v1/plans/:prefix/would-refuse",
    operationId: "listWouldRefuse",
    summary: "List the customers whom unenforced limits would have refused most often. Scans every key",
    params: prefixParameters,
    querystring: z.strictObject({
      database,
      limit: z.string().min(1).optional().describe("Only the limit with this name"),
      top: integerBetween(1, topMax).default(10).describe("The number of customers for each limit"),
    }),
    reply: namedObject("WouldRefuseList", {
      rows: z.array(z.object({ customer: z.string(), limit: z.string(), count: int64Text })),
    }),
    async handle(call) {
      const rows = await topRefused(portOf(call), { ...call.query, ...call.params });
      return { rows: rows.map((row) => ({ ...row, count: String(row.count) })) };
    },
  }),
];
