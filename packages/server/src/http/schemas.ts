/** The schemas of the HTTP interface, from which OpenAPI is generated. Integers are decimal strings. */
import { z } from "zod";
import type { FenceHeaders } from "./fence.ts";

const asDecimal = 'an integer is a decimal string without + and leading zeros, such as "5"';

export const int64Text: z.ZodType<string> = z
  .string({ error: asDecimal })
  .regex(/^(0|-?[1-9]\d{0,18})$/, { error: asDecimal })
  .describe("A signed 64-bit integer in decimal");
const positionText = z.string().describe("The record in the log that this reply reflects");
const versionText = z.string().describe("Where the value was last changed, as lsn-index; also the ETag");
const shard = z.number().int().describe("The shard that answered");

export const keyParameters: z.ZodType<{ readonly key: string }> = z.object({
  key: z.string().min(1).describe("The counter's name, UTF-8, percent-encoded"),
});

export const database: z.ZodDefault<z.ZodCoercedNumber> = z.coerce
  .number()
  .int()
  .min(0)
  .max(15)
  .default(0)
  .describe("One of the 16 namespaces");

export const databaseQuery: z.ZodType<{ readonly database: number }> = z.strictObject({ database });

/** The query of routes that also work on a field of a hash. */
export const fieldQuery: z.ZodType<{ readonly database: number; readonly field?: string | undefined }> = z.strictObject(
  {
    database,
    field: z.string().optional().describe("The key is a hash, and this is the field to read or change"),
  },
);

export interface ChangeHeaders extends FenceHeaders {
  readonly "idempotency-key"?: string | undefined;
  readonly "if-match"?: string | undefined;
  readonly "if-none-match"?: string | undefined;
}

const idempotencyKey = z
  .string()
  .optional()
  .describe("Makes retries safe: a request with the same key gets the first reply, and changes nothing");

const fence = z
  .string()
  .optional()
  .meta({
    description:
      "A fencing token and the name of its lock: nothing is changed if the token does not hold the lock (409)",
    examples: ["12 job:7"],
  });

export const onceHeader: z.ZodType<Pick<ChangeHeaders, "idempotency-key">> = z.object({
  "idempotency-key": idempotencyKey,
});

export const keyHeader: z.ZodType<Pick<ChangeHeaders, "idempotency-key" | "quipu-fence">> = z.object({
  "idempotency-key": idempotencyKey,
  "quipu-fence": fence,
});

export const changeHeaders: z.ZodType<ChangeHeaders> = z.object({
  "idempotency-key": idempotencyKey,
  "if-match": z.string().optional().describe('A version in quotes, or * for "exists"; else 412'),
  "if-none-match": z.string().optional().describe('Only * ("does not exist yet"); else 412'),
  "quipu-fence": fence,
});

export const readHeaders: z.ZodType<Pick<ChangeHeaders, "if-none-match">> = z.object({
  "if-none-match": z.string().optional().describe("Versions that the caller has: 304 if it is one of them"),
});

export const addBody: z.ZodType<{ readonly delta: string }> = z.strictObject({
  delta: int64Text.describe("How much to add; negative to subtract"),
});

/** The expiry of a counter. At most one of the two fields may be set. */
export interface ExpiryBody {
  readonly expiresInMs?: string | undefined;
  readonly expiresAtMs?: string | undefined;
}

const expiry = {
  expiresInMs: int64Text.meta({
    description: "The counter is deleted after this many milliseconds",
    examples: ["60000"],
  }),
  expiresAtMs: int64Text.describe("The counter is deleted at this time, in ms since the Unix epoch"),
};
const optionalExpiry = { expiresInMs: expiry.expiresInMs.optional(), expiresAtMs: expiry.expiresAtMs.optional() };

export interface SetBody extends ExpiryBody {
  readonly value: string;
}

export const setBody: z.ZodType<SetBody> = z.strictObject({ value: int64Text, ...optionalExpiry });

export interface AddWithinBody extends ExpiryBody {
  readonly delta: string;
  readonly min?: string | undefined;
  readonly max?: string | undefined;
  readonly saturate: boolean;
  readonly onlyIfNoExpiry: boolean;
}

export const addWithinBody: z.ZodType<AddWithinBody> = z.strictObject({
  delta: int64Text.describe("How much to add; negative to subtract"),
  min: int64Text.optional().describe("The lowest result that this request may have"),
  max: int64Text.optional().describe("The highest result that this request may have"),
  saturate: z
    .boolean()
    .default(false)
    .describe("If the result would be outside min and max: true adds as much as possible, false adds nothing"),
  ...optionalExpiry,
  onlyIfNoExpiry: z.boolean().default(false).describe("Set the expiry only if the counter has none"),
});

export interface BoundsBody {
  readonly min?: string | null | undefined;
  readonly max?: string | null | undefined;
  readonly force: boolean;
}

const bound = z
  .union([int64Text, z.literal("rule")])
  .nullable()
  .optional();

const boundChoices =
  "null removes this bound, and rule returns to that of the rule for such counters; if it is missing, the bound stays. Only admins may go past the rule";

export const boundsBody: z.ZodType<BoundsBody> = z.strictObject({
  min: bound.describe(`The lowest value. ${boundChoices}`),
  max: bound.describe(`The highest value. ${boundChoices}`),
  force: z
    .boolean()
    .default(false)
    .describe("Set the bounds even if the present value is outside. Then it can only change towards them"),
});

const expiryConditions = ["none", "some", "later", "earlier"] as const;

export interface ExpireBody extends ExpiryBody {
  readonly onlyIf?: (typeof expiryConditions)[number] | undefined;
}

const onlyIf = z
  .enum(expiryConditions)
  .optional()
  .describe("Only if the counter has no expiry, has some, or if the new one is later or earlier than the present one");

export const expireBody: z.ZodType<ExpireBody> = z.union([
  z.strictObject({ expiresInMs: expiry.expiresInMs, onlyIf }),
  z.strictObject({ expiresAtMs: expiry.expiresAtMs, onlyIf }),
]);

export interface RenameBody {
  readonly to: string;
  readonly onlyIfAbsent: boolean;
}

export const renameBody: z.ZodType<RenameBody> = z.strictObject({
  to: z.string().min(1).describe("The new key. A counter that has it already is replaced"),
  onlyIfAbsent: z.boolean().default(false).describe("Do nothing if a counter has the new key already"),
});

export interface ReadBody {
  readonly keys: readonly string[];
}

/** The maximum number of keys in one read. It takes about a millisecond of the event loop. */
const readKeysMax = 1_000;

export const readBody: z.ZodType<ReadBody> = z.strictObject({
  keys: z.array(z.string().min(1)).min(1).max(readKeysMax),
});

export interface ListQuery {
  readonly database: number;
  readonly prefix: string;
  readonly contains: string;
  readonly cursor?: string | undefined;
  readonly limit: number;
}

export const listQuery: z.ZodType<ListQuery> = z.strictObject({
  database,
  prefix: z.string().default("").describe("What the keys begin with"),
  contains: z.string().default("").describe("What the keys have somewhere after the prefix"),
  cursor: z
    .string()
    .regex(/^\d{1,16}$/)
    .optional()
    .describe("From the reply with the previous page"),
  limit: z.coerce
    .number()
    .int()
    .min(1)
    .max(readKeysMax)
    .default(100)
    .describe("About how many counters a page has. There can be more or fewer, also none"),
});

export interface CounterReply {
  readonly key: string;
  readonly value: string;
  readonly version: string;
  readonly min: string | null;
  readonly max: string | null;
  readonly expiresAtMs: string | null;
  readonly shard: number;
  readonly position: string;
}

/** The reply to a change. */
export interface ChangedReply extends Omit<CounterReply, "version"> {
  readonly version: string | null;
}

const name = { key: z.string(), value: int64Text };
const circumstances = {
  min: int64Text.nullable().describe("Lower bound"),
  max: int64Text.nullable().describe("Upper bound"),
  expiresAtMs: z.string().nullable().describe("Milliseconds since the Unix epoch, or null"),
  shard,
  position: positionText,
};

export const counterReply: z.ZodType<CounterReply> = z
  .object({ ...name, version: versionText, ...circumstances })
  .meta({ id: "Counter" });

const changed = {
  ...name,
  version: versionText
    .nullable()
    .describe(
      "Where the value was last changed, as lsn-index; also the ETag. null: this repeats the answer to a request that came over the Redis protocol, and the counter has changed since",
    ),
  ...circumstances,
};

export const changedReply: z.ZodType<ChangedReply> = z.object(changed).meta({ id: "ChangedCounter" });

export interface AddedWithinReply extends ChangedReply {
  readonly applied: string;
}

export const addedWithinReply: z.ZodType<AddedWithinReply> = z
  .object({
    ...changed,
    applied: int64Text.describe("How much was added. 0: nothing, because the result would be outside min and max"),
  })
  .meta({ id: "AddedWithin" });

export interface BoundsReply {
  readonly key: string;
  readonly min: string | null;
  readonly max: string | null;
  readonly shard: number;
  readonly position: string;
}

export const boundsReply: z.ZodType<BoundsReply> = z
  .object({
    key: z.string(),
    min: int64Text.nullable().describe("Lower bound"),
    max: int64Text.nullable().describe("Upper bound"),
    shard,
    position: positionText,
  })
  .meta({ id: "Bounds" });

export interface WhetherChangedReply {
  readonly key: string;
  readonly changed: boolean;
  readonly shard: number;
  readonly position: string;
}

export const whetherChangedReply: z.ZodType<WhetherChangedReply> = z
  .object({
    key: z.string(),
    changed: z.boolean().describe("False: there is no such counter, or the condition of the request is not met"),
    shard,
    position: positionText,
  })
  .meta({ id: "WhetherChanged" });

export interface ListReply {
  readonly counters: readonly CounterReply[];
  readonly cursor: string | null;
}

export const listReply: z.ZodType<ListReply> = z
  .object({
    counters: z.array(counterReply),
    cursor: z.string().nullable().describe("Send it to get the next page. null: this was the last one"),
  })
  .meta({ id: "CounterList" });

export interface ValuesReply {
  readonly values: readonly { readonly key: string; readonly value: string | null }[];
}

export const valuesReply: z.ZodType<ValuesReply> = z
  .object({
    values: z
      .array(z.object({ key: z.string(), value: int64Text.nullable().describe("null: there is no such counter") }))
      .describe("In the order of the request, all from the same moment"),
  })
  .meta({ id: "Values" });

export interface DeleteReply {
  readonly key: string;
  readonly deleted: boolean;
  readonly shard: number;
  readonly position: string;
}

export const deleteReply: z.ZodType<DeleteReply> = z
  .object({
    key: z.string(),
    deleted: z.boolean().describe("False if it did not exist"),
    shard,
    position: positionText,
  })
  .meta({ id: "Deleted" });
