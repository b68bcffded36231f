/** The schemas of /v1/locks. */
import { defaultLimits } from "@quipu/state";
import { z } from "zod";
import { int64Text } from "./schemas.ts";

const tokenText = int64Text.meta({ description: "The fencing token", examples: ["12"] });
const timeText = z.string().describe("Milliseconds since the Unix epoch");
const forMs = int64Text.meta({
  description: "How long the lock is held, in milliseconds from now; at most a day",
  examples: ["30000"],
});

export const lockParameters: z.ZodType<{ readonly name: string }> = z.object({
  name: z.string().min(1).describe("The name of the lock, UTF-8, percent-encoded"),
});

export interface LockBody {
  readonly name: string;
  readonly forMs: string;
  readonly waitMs?: string | undefined;
  readonly permits?: number | undefined;
  readonly isShared: boolean;
  readonly owner?: string | undefined;
  readonly delayMs?: string | undefined;
}

export const lockBody: z.ZodType<LockBody> = z.strictObject({
  name: z
    .string()
    .min(1)
    .meta({ examples: ["job:7"] }),
  forMs,
  waitMs: int64Text.optional().describe("How long to wait for the lock, in milliseconds. Default: not at all"),
  permits: z
    .number()
    .int()
    .min(1)
    .max(defaultLimits.lockHoldersMax)
    .optional()
    .describe("How many clients may have the lock at once. Default: 1"),
  isShared: z.boolean().default(false).describe("Any number of clients may have the lock at once, instead of permits"),
  owner: z.string().min(1).optional().describe("Who holds it; for lists"),
  delayMs: int64Text
    .optional()
    .describe("How long nobody else gets the lock if it is lost, and not given back. Default: 1000"),
});

export interface LockReply {
  readonly name: string;
  readonly token: string | null;
}

export const lockReply: z.ZodType<LockReply> = z
  .object({
    name: z.string(),
    token: tokenText.nullable().describe("The fencing token, higher than all earlier ones. null: others have the lock"),
  })
  .meta({ id: "Lock" });

export const renewBody: z.ZodType<{ readonly token: string; readonly forMs: string }> = z.strictObject({
  token: tokenText,
  forMs,
});

export interface RenewedReply {
  readonly name: string;
  readonly endsAtMs: string;
}

export const renewedReply: z.ZodType<RenewedReply> = z
  .object({ name: z.string(), endsAtMs: timeText })
  .meta({ id: "RenewedLock" });

export const unlockBody: z.ZodType<{ readonly token: string }> = z.strictObject({ token: tokenText });

export interface UnlockedReply {
  readonly name: string;
  readonly wasHeld: boolean;
}

export const unlockedReply: z.ZodType<UnlockedReply> = z
  .object({ name: z.string(), wasHeld: z.boolean().describe("False: the token did not hold the lock any more") })
  .meta({ id: "UnlockedLock" });

export interface LocksQuery {
  readonly database: number;
  readonly match?: string | undefined;
  readonly owner?: string | undefined;
  readonly limit: number;
}

const listedMax = 10_000;

export const locksQuery: z.ZodType<LocksQuery> = z.strictObject({
  database: z.coerce.number().int().min(0).max(15).default(0).describe("One of the 16 namespaces"),
  match: z.string().min(1).optional().describe("Only locks whose names match, as with KEYS: job:*"),
  owner: z.string().min(1).optional().describe("Only holders and waiters of this owner"),
  limit: z.coerce.number().int().min(1).max(listedMax).default(100),
});

export interface ListedLock {
  readonly name: string;
  readonly token: string;
  readonly state: string;
  readonly permits: number;
  readonly owner: string | null;
  readonly sinceMs: string | null;
  readonly endsAtMs: string;
}

export const locksReply: z.ZodType<{ readonly locks: readonly ListedLock[] }> = z
  .object({
    locks: z.array(
      z.object({
        name: z.string(),
        token: tokenText,
        state: z
          .enum(["held", "lost", "waiting"])
          .describe("lost: its time is over, but nobody else gets the lock yet"),
        permits: z.number().int().describe("0: it is shared"),
        owner: z.string().nullable(),
        sinceMs: timeText.nullable().describe("null: it waits"),
        endsAtMs: timeText,
      }),
    ),
  })
  .meta({ id: "LockList" }) as unknown as z.ZodType<{ readonly locks: readonly ListedLock[] }>;
