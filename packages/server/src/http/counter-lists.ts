/**
 * Several counters in one request: `GET /v1/counters` finds them by prefix, `POST /v1/counters:read` reads given ones.
 */
import { QuipuError } from "@quipu/core";
import { prefixPattern } from "@quipu/protocol";
import { readNow, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { scanCountMax } from "@quipu/state/redis";
import { problems } from "../clients/http-problem.ts";
import { errorOf, integerText, unexpected } from "../common/outcome-values.ts";
import type { HttpApplication } from "./application.ts";
import { counterName, describeCounter } from "./counter-commands.ts";
import { encodeText } from "./encoding.ts";
import { handlerOf } from "./request-user.ts";
import {
  type CounterReply,
  databaseQuery,
  type ListQuery,
  listQuery,
  type ListReply,
  listReply,
  readBody,
  valuesReply,
} from "./schemas.ts";

/** The maximum number of scans for one page, so that a request ends soon even if few keys match. */
const scansMax = 16;

/** The limit of a request body. It is enough for the maximum number of keys with a few hundred bytes each. */
const bodyBytesMax = 256 * 1024;

export function registerCounterLists(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "GET",
    url: "/v1/counters",
    schema: {
      summary: "List the counters whose keys begin with a prefix, or contain a text, in no order",
      operationId: "listCounters",
      tags: ["counters"],
      querystring: listQuery,
      response: { 200: listReply, ...problems },
    },
    handler: (request) => readPage(handlerOf(request, replica), request.query),
  });
  application.route({
    method: "POST",
    url: "/v1/counters::read",
    bodyLimit: bodyBytesMax,
    schema: {
      summary: "Read the values of several counters at one moment",
      operationId: "readCounters",
      tags: ["counters"],
      querystring: databaseQuery,
      body: readBody,
      response: { 200: valuesReply, ...problems },
    },
    handler: async (request) => {
      const { database } = request.query;
      const names = request.body.keys.map((key) => counterName(database, key));
      const operation = { type: "getMany", database, keys: names.map(({ key }) => key) } as const;
      const { outcome } = await readNow(handlerOf(request, replica), operation);
      if (outcome.type === "error") throw errorOf(outcome);
      if (outcome.type !== "array") throw unexpected(outcome);
      return { values: names.map(({ text }, index) => ({ key: text, value: valueOf(text, outcome.items[index]) })) };
    },
  });
}

function valueOf(key: string, outcome: OutcomeValue | undefined): string | null {
  if (outcome?.type === "bytes") {
    throw new QuipuError("NOT_AN_INTEGER", `${key} holds a byte string; read it over the Redis protocol`);
  }
  return integerText(outcome);
}

async function readPage(
  handler: RequestHandler,
  { database, prefix, contains, cursor, limit }: ListQuery,
): Promise<ListReply> {
  const wanted = prefixPattern(prefix) + (contains === "" ? "" : prefixPattern(contains));
  const pattern = wanted === "*" ? null : encodeText(wanted);
  const keys: Uint8Array[] = [];
  let next = Number(cursor ?? 0);
  let checked = 0;
  for (let scans = 0; scans < scansMax && keys.length < limit; scans++) {
    // Estimate how many keys to scan from the share that has matched so far.
    const count = Math.min(scanCountMax, Math.ceil(((limit - keys.length) * (checked + 1)) / (keys.length + 1)));
    checked += count;
    const { outcome } = await readNow(handler, { type: "scan", database, cursor: next, count, pattern });
    if (outcome.type === "error") throw errorOf(outcome);
    const [end, found] = outcome.type === "array" ? outcome.items : [];
    if (end?.type !== "integer" || found?.type !== "array") throw unexpected(outcome);
    for (const item of found.items) if (item.type === "bytes") keys.push(item.value);
    next = Number(end.value);
    if (next === 0) break;
  }
  const counters = await Promise.all(keys.map((key) => readCounter(handler, database, key)));
  return { counters: counters.filter((counter) => counter !== undefined), cursor: next === 0 ? null : String(next) };
}

const decoder = new TextDecoder("utf-8", { fatal: true });

/**
 * Reads one listed counter. Returns undefined if it was deleted meanwhile, is not an integer, or has a key that is not
 * UTF-8.
 */
async function readCounter(
  handler: RequestHandler,
  database: number,
  key: Uint8Array,
): Promise<CounterReply | undefined> {
  let text: string;
  try {
    text = decoder.decode(key);
  } catch {
    return undefined;
  }
  const answer = await readNow(handler, { type: "describe", database, key });
  const { outcome } = answer;
  const isCounter = outcome.type === "error" || (outcome.type === "array" && outcome.items[0]?.type === "integer");
  return isCounter ? describeCounter({ database, key, text }, outcome, answer) : undefined;
}
