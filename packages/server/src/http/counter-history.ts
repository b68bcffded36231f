/** `GET /v1/counters/{key}/history`: lists the changes that led to a counter's value. */
import type { RequestHandler } from "@quipu/shard";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import { changesDefault, changesMax, lookBackMsDefault } from "../common/limits.ts";
import { historyReply } from "../history/history-document.ts";
import { askHistory, type HistoryReader } from "../history/history-reader.ts";
import type { Users } from "../users/users.ts";
import type { HttpApplication } from "./application.ts";
import { counterName } from "./counter-commands.ts";
import { encodeText } from "./encoding.ts";
import { handlerOf, requireReading, userOf } from "./request-user.ts";
import { keyParameters } from "./schemas.ts";

const timeMsMax = 8.64e15;
const time = z.coerce.number().int().min(0).max(timeMsMax).optional();

const query = z.strictObject({
  database: z.coerce.number().int().min(0).max(15).default(0).describe("One of the 16 namespaces"),
  field: z.string().optional().describe("The key is a hash, and this is the field whose history you want"),
  sinceMs: time.describe("In ms since 1970; default: a week ago"),
  untilMs: time.describe("In ms since 1970; default: now"),
  limit: z.coerce
    .number()
    .int()
    .min(1)
    .max(changesMax)
    .default(changesDefault)
    .describe("Only the last changes are returned"),
});

/** Adds the route. `reader` is undefined if the node has no archive. */
export function registerCounterHistory(
  application: HttpApplication,
  replica: RequestHandler,
  users: Users,
  reader: HistoryReader | undefined,
): void {
  application.route({
    method: "GET",
    url: "/v1/counters/:key/history",
    schema: {
      summary: "The last changes of a counter, from the archive: when, by how much, by which request and user",
      operationId: "getCounterHistory",
      tags: ["counters"],
      params: keyParameters,
      querystring: query,
      response: { 200: historyReply, ...problems },
    },
    handler: async (request) => {
      const { database, field: fieldText, sinceMs = Date.now() - lookBackMsDefault, untilMs, limit } = request.query;
      const { key } = counterName(database, request.params.key);
      const field = fieldText === undefined ? undefined : encodeText(fieldText);
      const question = { database, key, field, sinceMs, untilMs, limit };
      const history = await askHistory(handlerOf(request, replica), userOf(request).owner, reader, question);
      // Check again: the read took a while, and rights can change.
      requireReading(request, users, key);
      return history;
    },
  });
}
