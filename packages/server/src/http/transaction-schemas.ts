/** The schemas of /v1/transactions. */
import { z } from "zod";
import { int64Text } from "./schemas.ts";

/** The maximum length of each list in a request, because the body is parsed on the event loop. */
const itemsMax = 10_000;

interface OnCounter {
  readonly key: string;
  readonly database: number;
}

export type ConditionBody = OnCounter &
  (
    | { readonly type: "exists" | "absent" }
    | { readonly type: "equals" | "atLeast" | "atMost" | "locked"; readonly value: string }
  );

export type OperationBody =
  | (OnCounter &
      (
        | { readonly type: "add"; readonly delta: string }
        | { readonly type: "set"; readonly value: string }
        | { readonly type: "get" | "delete" }
      ))
  | { readonly type: "command"; readonly words: readonly string[]; readonly database: number };

export interface TransactionBody {
  readonly conditions: readonly ConditionBody[];
  readonly operations: readonly OperationBody[];
  readonly commitProtocol?: "2pc" | "3pc" | undefined;
}

const database = z.number().int().min(0).max(15).default(0);
const onCounter = { key: z.string().min(1), database };

const condition: z.ZodType<ConditionBody> = z.discriminatedUnion("type", [
  z.strictObject({ type: z.enum(["exists", "absent"]), ...onCounter }),
  z.strictObject({ type: z.enum(["equals", "atLeast", "atMost", "locked"]), value: int64Text, ...onCounter }),
]);

const operation: z.ZodType<OperationBody> = z.discriminatedUnion("type", [
  z.strictObject({ type: z.literal("add"), delta: int64Text, ...onCounter }),
  z.strictObject({ type: z.literal("set"), value: int64Text, ...onCounter }),
  z.strictObject({ type: z.enum(["get", "delete"]), ...onCounter }),
  z.strictObject({
    type: z.literal("command"),
    words: z
      .array(z.string())
      .min(2)
      .max(itemsMax)
      .describe('A command of the Redis protocol that names its keys: ["EXPIRE", "stock", "60"]'),
    database,
  }),
]);

export const transactionBody: z.ZodType<TransactionBody> = z.strictObject({
  conditions: z
    .array(condition)
    .max(itemsMax)
    .default([])
    .describe(
      "If one is not met, nothing is done (412). A counter that does not exist counts as 0, except for exists and absent. locked: the key names a lock, and the value is the fencing token that must hold it",
    ),
  operations: z.array(operation).min(1).max(itemsMax).describe("Executed in this order, all or none"),
  commitProtocol: z
    .enum(["2pc", "3pc"])
    .optional()
    .describe("How to commit if the counters are on several shards. Default: the setting of the node"),
});

export type OperationResult =
  | { readonly key: string; readonly value: string | null }
  /** A string, null, or an array of them. */
  | { readonly reply: unknown };

export interface TransactionReply {
  readonly results: readonly OperationResult[];
}

export const transactionReply: z.ZodType<TransactionReply> = z
  .object({
    results: z
      .array(
        z.union([
          z.object({ key: z.string(), value: z.string().nullable() }),
          z.object({ reply: z.unknown().describe("The reply to a command: a string, null, or an array") }),
        ]),
      )
      .describe(
        "For each operation the value after it: a decimal integer, or the text of a byte string; null: there is no such key",
      ),
  })
  .meta({ id: "TransactionResult" });
