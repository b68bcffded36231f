/** The names and the rows of limits that the routes of plans share. */
import type { Frozen } from "@quipu/core";
import { planLimits } from "@quipu/state";
import { z } from "zod";
import type { DecidedLimit } from "../plans/decisions.ts";
import { encodeText } from "./counter-commands.ts";
import { int64Text } from "./route.ts";

const { prefixBytesMax, valueBytesMax } = planLimits;

export const prefixParameters = z.object({
  prefix: z
    .string()
    .regex(/^[^{}]+$/, "it cannot contain braces")
    .max(prefixBytesMax)
    .describe("The prefix of the plans, such as api:"),
});

/** `pattern` keeps the name from ending its own hash tag. */
export const customerName = (pattern: RegExp): z.ZodString =>
  z.string().max(valueBytesMax).regex(pattern, "it cannot contain braces or colons");

export const customerParameters = prefixParameters.extend({
  customer: customerName(/^[^{}:]+$/).describe("The customer, such as acme, as percent-encoded UTF-8"),
});

/** Returns the name that commands use, such as `api:{acme}`. */
export function customerKey({ prefix, customer }: z.infer<typeof customerParameters>): Uint8Array {
  return encodeText(`${prefix}{${customer}}`);
}

export const refusalVerdict = z.enum(["WAIT", "PAY", "NEVER"]);

export const limitSchema = z.object({
  name: z.string(),
  size: int64Text.nullable().describe("The burst, maximum, included amount or number of slots; null if unlimited"),
  left: int64Text.nullable().describe("What is left of the size, after the estimates of open passes"),
  resetAfterMs: int64Text.nullable().describe("The time until it has its full size again; null if time won't do that"),
  windowMs: int64Text.nullable().describe("The time in which it gives its size, if that is always the same"),
  credit: int64Text.nullable().describe("What an allowance could spend beyond what is left"),
  refusal: refusalVerdict.nullable().describe("Set if the limit refuses, or would if it were enforced"),
  isEnforced: z.boolean(),
  isShared: z.boolean().describe("True for a limit of all customers together, which the headers leave out"),
});

export type LimitRow = Frozen<z.infer<typeof limitSchema>>;

export const decimalOf = (number: number | null): string | null => (number === null ? null : String(number));

export function limitRowOf(limit: DecidedLimit): LimitRow {
  return {
    name: limit.name,
    size: decimalOf(limit.size),
    left: decimalOf(limit.left),
    resetAfterMs: decimalOf(limit.resetAfterMs),
    windowMs: decimalOf(limit.windowMs),
    credit: decimalOf(limit.credit),
    refusal: limit.refusal,
    isEnforced: limit.isEnforced,
    isShared: limit.isShared,
  };
}
