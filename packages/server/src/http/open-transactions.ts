/** /v1/transactions: shows operators the transactions over several shards that are in progress. */
import { QuipuError } from "@quipu/core";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { OpenTransactions } from "../common/open-transactions.ts";
import type { HttpApplication } from "./application.ts";

/** The maximum number of transactions listed, oldest first. A person would not read more. */
const listedMax = 1_000;

const count = z.number().int();
const listSchema = z
  .object({
    transactions: z.array(
      z.object({
        id: z.string(),
        protocol: z.enum(["two", "three"]).describe("Phases of its commit protocol"),
        state: z.enum(["prepared", "committed"]),
        ageMs: count,
        remainingMs: count.describe("Time until any node may complete it; negative: since then"),
        participants: z.array(
          z.object({
            shard: count,
            isPrimary: z.boolean().describe("This shard keeps the idempotency key, and with two phases the decision"),
            state: z.enum(["prepared", "committed", "finished"]).nullable(),
          }),
        ),
      }),
    ),
  })
  .meta({ id: "TransactionList" });

export function registerOpenTransactions(application: HttpApplication, open: () => OpenTransactions | undefined): void {
  application.route({
    method: "GET",
    url: "/v1/transactions",
    schema: {
      summary: "Transactions over several shards that are in progress",
      operationId: "listTransactions",
      tags: ["node"],
      response: { 200: listSchema, ...problems },
    },
    // Fastify's type requires mutable arrays.
    handler: (): z.infer<typeof listSchema> =>
      structuredClone({ transactions: open()?.list(listedMax) ?? [] }) as never,
  });
  application.route({
    method: "POST",
    url: "/v1/transactions/:id/resolve",
    schema: {
      summary: "End a transaction now: complete it if it is committed, otherwise abort it",
      operationId: "resolveTransaction",
      tags: ["node"],
      params: z.object({ id: z.string().regex(/^\d+-\d+-\d+-\d+$/, "as quipu transactions shows it") }),
      response: { 200: z.object({ text: z.string() }), ...problems },
    },
    async handler(request): Promise<{ readonly text: string }> {
      const { id } = request.params;
      const transactions = open();
      if (transactions === undefined)
        throw new QuipuError("NOT_FOUND", "this server has only one shard, so there are no such transactions");
      await transactions.resolve(id);
      return { text: `${id} has ended, and its reservations are free` };
    },
  });
}
