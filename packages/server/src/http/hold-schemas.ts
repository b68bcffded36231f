/** The schemas of /v1/holds. */
import { defaultLimits } from "@quipu/state";
import { z } from "zod";
import type { ListedHold } from "../common/outcome-values.ts";
import { int64Text } from "./schemas.ts";

export interface AmountBody {
  readonly key: string;
  readonly delta: string;
}

const amount: z.ZodType<AmountBody> = z.strictObject({
  key: z.string().min(1).describe("The counter"),
  delta: int64Text.describe("How much to add; negative to take from it"),
});
const amounts = z.array(amount).max(defaultLimits.holdCountersMax);
const forMs = int64Text.meta({
  description: "How long the amounts are held, in milliseconds from now; at most 366 days",
  examples: ["600000"],
});
const timeText = z.string().describe("Milliseconds since the Unix epoch");

export const holdParameters: z.ZodType<{ readonly id: string }> = z.object({
  id: z.string().min(1).describe("The id of the hold, UTF-8, percent-encoded"),
});

export interface HoldBody {
  readonly id: string;
  readonly forMs: string;
  readonly amounts: readonly AmountBody[];
  readonly owner?: string | undefined;
  readonly upTo: boolean;
}

export const holdBody: z.ZodType<HoldBody> = z.strictObject({
  id: z
    .string()
    .min(1)
    .meta({
      description: "A new one for each hold. While the hold is open, the same request gets the same reply",
      examples: ["basket-17"],
    }),
  forMs,
  amounts: amounts.min(1).describe("All of them are held, or none"),
  owner: z.string().min(1).optional().describe("Who holds it; for lists"),
  upTo: z.boolean().default(false).describe("Hold less where a counter has less, but not nothing"),
});

export const settleBody: z.ZodType<{ readonly amounts?: readonly AmountBody[] | undefined }> = z.strictObject({
  amounts: amounts
    .min(1)
    .optional()
    .describe("What to book instead of what is held; the rest comes back. More is taken if it is available"),
});

export const extendBody: z.ZodType<{ readonly forMs: string }> = z.strictObject({ forMs });

export interface HoldReply {
  readonly id: string;
  readonly amounts: readonly AmountBody[];
}

// Fastify's type requires mutable arrays.
const heldAmounts = z.array(z.object({ key: z.string(), delta: int64Text })) as unknown as z.ZodType<
  readonly AmountBody[]
>;

export const holdReply: z.ZodType<HoldReply> = z
  .object({ id: z.string(), amounts: heldAmounts.describe("What is held") })
  .meta({ id: "Hold" });

export interface SettledReply {
  readonly id: string;
  readonly isLate: boolean;
  readonly isGone: boolean;
  readonly values: readonly (string | null)[];
}

export const settledReply: z.ZodType<SettledReply> = z
  .object({
    id: z.string(),
    isLate: z.boolean().describe("True: the hold had expired, and its amounts were taken anew"),
    isGone: z
      .boolean()
      .describe(
        "True: a counter of the hold was deleted or has expired, so nothing was booked there; its value is null",
      ),
    values: z
      .array(int64Text.nullable())
      .describe("The new values in the order of the amounts; null: the counter does not exist any more"),
  })
  .meta({ id: "SettledHold" }) as unknown as z.ZodType<SettledReply>;

export interface ReleasedReply {
  readonly id: string;
  readonly counters: number;
}

export const releasedReply: z.ZodType<ReleasedReply> = z
  .object({ id: z.string(), counters: z.number().int().describe("How many counters got something back") })
  .meta({ id: "ReleasedHold" });

export interface ExtendedReply {
  readonly id: string;
  readonly endsAtMs: string;
}

export const extendedReply: z.ZodType<ExtendedReply> = z
  .object({ id: z.string(), endsAtMs: timeText })
  .meta({ id: "ExtendedHold" });

export interface HoldsQuery {
  readonly database: number;
  readonly counter?: string | undefined;
  readonly owner?: string | undefined;
  readonly olderMs: number;
  readonly limit: number;
}

const listedMax = 10_000;

export const holdsQuery: z.ZodType<HoldsQuery> = z.strictObject({
  database: z.coerce.number().int().min(0).max(15).default(0).describe("One of the 16 namespaces"),
  counter: z.string().min(1).optional().describe("Only holds on this counter, with only their amount of it"),
  owner: z.string().min(1).optional().describe("Only holds of this owner"),
  olderMs: z.coerce.number().int().min(0).default(0).describe("Only holds that have been open for this time"),
  limit: z.coerce.number().int().min(1).max(listedMax).default(100),
});

export const holdsReply: z.ZodType<{ readonly holds: readonly ListedHold[] }> = z
  .object({
    holds: z.array(
      z.object({
        id: z.string(),
        owner: z.string().nullable(),
        openedAtMs: timeText,
        endsAtMs: timeText,
        amounts: heldAmounts,
      }),
    ),
  })
  .meta({ id: "HoldList" }) as unknown as z.ZodType<{ readonly holds: readonly ListedHold[] }>;
