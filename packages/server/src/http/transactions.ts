/** /v1/transactions: changes several counters, all or none. */
import { createHash } from "node:crypto";
import { invariant } from "@quipu/core";
import { replyText, type ReplyValue, RespReplyParser, RespWriter } from "@quipu/protocol";
import { submit } from "@quipu/shard";
import {
  type Condition,
  fingerprintOf,
  type OnceCommand,
  type Operation,
  type OutcomeValue,
  ownedId,
  type TransactionCommand,
} from "@quipu/state";
import type { Plan } from "@quipu/state/redis";
import { z } from "zod";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { errorOf, unexpected } from "../common/outcome-values.ts";
import { type PlannedReply, plannedReplyOf, writeReplies } from "../resp/base/planned-reply.ts";
import type { RequestSize } from "../resp/commands/operation-words.ts";
import { namingHandler } from "../users/authorizing-handler.ts";
import type { User } from "../users/rights.ts";
import { counterName, fencesOf, parseInteger, planAdd, planCommand, planDelete, planSet } from "./counter-commands.ts";
import { userOf } from "./request-user.ts";
import { int64Text, keyHeader, namedObject, type Route, route } from "./route.ts";

/** The maximum length of each list in a request, because the body is parsed on the event loop. */
const itemsMax = 10_000;

const database = z.number().int().min(0).max(15).default(0);

const onCounter = { key: z.string().min(1), database };

const condition = z.discriminatedUnion("type", [
  z.strictObject({ type: z.enum(["exists", "absent"]), ...onCounter }),
  z.strictObject({ type: z.enum(["equals", "atLeast", "atMost", "locked"]), value: int64Text, ...onCounter }),
]);

const operation = z.discriminatedUnion("type", [
  z.strictObject({ type: z.literal("add"), delta: int64Text, ...onCounter }),
  z.strictObject({ type: z.literal("set"), value: int64Text, ...onCounter }),
  z.strictObject({ type: z.enum(["get", "delete"]), ...onCounter }),
  z.strictObject({
    type: z.literal("command"),
    words: z
      .array(z.string())
      .min(2)
      .max(itemsMax)
      .describe('A Redis command that takes keys, such as ["EXPIRE", "stock", "60"]'),
    database,
  }),
]);

const transactionBody = z.strictObject({
  conditions: z
    .array(condition)
    .max(itemsMax)
    .default([])
    .describe(
      "If any condition fails, nothing is applied (412). A missing counter counts as 0, except for exists and absent. For locked, the key is a lock name and the value is the fencing token that must hold it",
    ),
  operations: z.array(operation).min(1).max(itemsMax).describe("Executed atomically, in order"),
  commitProtocol: z
    .enum(["2pc", "3pc"])
    .optional()
    .describe("The commit protocol for a cross-shard transaction. Default: the node's setting"),
});

const transactionReply = namedObject("TransactionResult", {
  results: z
    .array(
      z.union([
        z.object({ key: z.string(), value: z.string().nullable() }),
        z.object({ reply: z.unknown().describe("The reply to a command: a string, null, or an array") }),
      ]),
    )
    .describe(
      "The value after each operation: a decimal integer, the text of a byte string, or null if the key does not exist",
    ),
});

type TransactionBody = z.infer<typeof transactionBody>;
type ConditionBody = z.infer<typeof condition>;
type OperationBody = z.infer<typeof operation>;
type TransactionReply = z.infer<typeof transactionReply>;

/** The limit of a request body. It is enough for about ten thousand operations with keys of usual length. */
const bodyBytesMax = 1024 * 1024;

export const transactionRoutes: readonly Route[] = [
  route({
    method: "POST",
    url: "/v1/transactions",
    bodyLimit: bodyBytesMax,
    operationId: "runTransaction",
    summary: "Change and read several counters atomically",
    headers: keyHeader,
    body: transactionBody,
    reply: transactionReply,
    handle: async ({ body, headers, handler, node, request }) => {
      const size = { keys: body.operations.filter(({ type }) => type !== "command").length, repeatedKeyBytes: 0 };
      const plans = body.operations.map((each) => planOf(each, size));
      const command = transactionOf(
        body,
        plans.map(({ operation }) => operation),
        fencesOf(headers, 0),
      );
      const header = headers["idempotency-key"];
      if (header === undefined) return replyOf(body, plans, (await submit(handler, command)).outcome);
      const key = parseIdempotencyKey(header);
      const claim = await submit(namingHandler(node.replica, userOf(request)), claimOf(command, key, userOf(request)));
      if (claim.outcome.type === "error") throw errorOf(claim.outcome);
      return replyOf(body, plans, (await submit(handler, { ...onceOf(key), command })).outcome);
    },
  }),
];

function transactionOf(
  { conditions, commitProtocol }: TransactionBody,
  operations: readonly Operation[],
  fences: readonly Condition[],
): TransactionCommand {
  return {
    ...(commitProtocol === undefined ? {} : { protocol: commitProtocol === "3pc" ? "three" : "two" }),
    type: "transaction",
    watches: [],
    conditions: [...fences, ...conditions.map(conditionOf)],
    atomicity: "all",
    operations,
  };
}

function conditionOf(body: ConditionBody): Condition {
  const { database, key } = counterName(body.database, body.key);
  switch (body.type) {
    case "exists":
    case "absent":
      return { type: "exists", expected: body.type === "exists", database, key };
    default:
      return { type: body.type, value: parseInteger(body.value, body.type), database, key };
  }
}

function planOf(body: OperationBody, size: RequestSize): Plan {
  if (body.type === "command") return planCommand(body.database, body.words, size);
  const name = counterName(body.database, body.key);
  switch (body.type) {
    case "add":
      return planAdd(name, body.delta);
    case "set":
      return planSet(name, body.value);
    case "delete":
      return planDelete(name);
    default:
      return planCommand(body.database, ["GET", name.key]);
  }
}

/**
 * Returns a command that binds an idempotency key to this request. As with `Q.ONCE`, the reply is stored with the
 * counter that has the lowest slot, so reusing the key with other counters would go unnoticed. This command runs first
 * and stores the request's fingerprint in a slot that depends only on the key, where the state machine refuses a
 * different request.
 */
function claimOf(command: TransactionCommand, key: string, { owner }: User): OnceCommand {
  const { low, high } = fingerprintOf(command);
  const digest = createHash("sha256").update("/v1/transactions claim\n").update(key).digest().subarray(0, 16);
  // The command reads a key that does not exist. Its hash tag selects the slot, and its name contains the fingerprint.
  const name = new TextEncoder().encode(`{${digest.toString("hex")}}${low}-${high}`);
  const id = ownedId(owner, new Uint8Array(digest));
  return { ...onceOf(key), id, command: { type: "exists", database: 0, keys: [name] } };
}

function replyOf(body: TransactionBody, plans: readonly Plan[], outcome: OutcomeValue): TransactionReply {
  if (outcome.type === "error") throw errorOf(outcome);
  if (outcome.type !== "array" || outcome.items.length !== plans.length) throw unexpected(outcome);
  const replies = textsOf(outcome.items, plans.map(plannedReplyOf));
  return { results: body.operations.map((operation, index) => resultOf(operation, replies[index])) };
}

/** Returns the result of one operation: the value after it, or null if the counter does not exist. */
function resultOf(operation: OperationBody, reply: unknown): TransactionReply["results"][number] {
  switch (operation.type) {
    case "command":
      return { reply };
    case "set":
      return { key: operation.key, value: operation.value };
    case "delete":
      return { key: operation.key, value: null };
    default:
      return { key: operation.key, value: reply as string | null };
  }
}

/** Converts outcomes to their replies in the Redis protocol. Everything except null and arrays becomes a string. */
function textsOf(outcomes: readonly OutcomeValue[], replies: readonly PlannedReply[]): readonly unknown[] {
  const writer = new RespWriter(2);
  writeReplies(writer, outcomes, replies);
  const parser = new RespReplyParser();
  parser.feed(writer.take());
  invariant(parser.next() === "reply", "a reply that this server has written cannot be read");
  return textOf(parser.value) as readonly unknown[];
}

function textOf(value: ReplyValue): unknown {
  if (Array.isArray(value)) return value.map((item: ReplyValue) => textOf(item));
  return typeof value === "number" || typeof value === "bigint" ? value.toString() : (replyText(value) ?? null);
}
