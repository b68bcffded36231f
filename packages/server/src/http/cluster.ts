/**
 * The routes for operators of a cluster. Any node accepts /v1/cluster/requests, and forwards them to the leader.
 * /v1/transactions shows the transactions over several shards that are in progress.
 */
import { clusterRequestSchema } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { z } from "zod";
import { namedObject, type Route, route } from "./route.ts";

const clusterAnswerSchema = namedObject("ClusterAnswer", { text: z.string() });

export const clusterRoutes: readonly Route[] = [
  route({
    method: "POST",
    url: "/v1/cluster/requests",
    operationId: "changeCluster",
    summary: "Change the cluster's nodes or leader",
    body: clusterRequestSchema,
    reply: clusterAnswerSchema,
    handle: ({ body, node }) => node.operate(body),
  }),
];

/** The maximum number of transactions listed, oldest first. A person would not read more. */
const listedMax = 1_000;

const count = z.number().int();
const listSchema = namedObject("TransactionList", {
  transactions: z.array(
    z.object({
      id: z.string(),
      protocol: z.enum(["two", "three"]).describe("Number of phases in its commit protocol"),
      state: z.enum(["prepared", "committed"]),
      ageMs: count,
      remainingMs: count.describe("Time until any node may complete it; negative if overdue"),
      participants: z.array(
        z.object({
          shard: count,
          isPrimary: z
            .boolean()
            .describe("The shard that stores the idempotency key and, in two-phase commit, the decision"),
          state: z.enum(["prepared", "committed", "finished"]).nullable(),
        }),
      ),
    }),
  ),
});

export const openTransactionRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/transactions",
    operationId: "listTransactions",
    summary: "List cross-shard transactions in progress",
    reply: listSchema,
    handle: ({ node }) => ({ transactions: node.transactions()?.list(listedMax) ?? [] }),
  }),
  route({
    method: "POST",
    url: "/v1/transactions/:id(.+)::resolve",
    operationId: "resolveTransaction",
    summary: "Complete a committed transaction now, or abort an uncommitted one",
    params: z.object({
      id: z.string().regex(/^\d+-\d+-\d+-\d+$/, "The transaction ID, as shown by quipu transactions"),
    }),
    reply: z.object({ text: z.string() }),
    async handle({ params: { id }, node }) {
      const transactions = node.transactions();
      if (transactions === undefined)
        throw new QuipuError("NOT_FOUND", "this server has only one shard, so it has no cross-shard transactions");
      await transactions.resolve(id);
      return { text: `${id} is resolved, and its reservations are released` };
    },
  }),
];
