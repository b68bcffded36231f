/** The names and the rows of limits that the routes of plans share. */
import type { Frozen } from "@quipu/core";
import { type OutcomeValue, planLimits } from "@quipu/state";
import { z } from "zod";
import { fieldsOf, integerText, textOf } from "../common/outcome-values.ts";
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

export function limitRowOf(item: OutcomeValue): LimitRow {
  const { name, size, left, resetAfterMs, windowMs, credit, refusal, ...flags } = fieldsOf("decidedLimit", item);
  return {
    name: textOf(name) ?? "",
    size: integerText(size),
    left: integerText(left),
    resetAfterMs: integerText(resetAfterMs),
    windowMs: integerText(windowMs),
    credit: integerText(credit),
    refusal: textOf(refusal) as LimitRow["refusal"],
    isEnforced: integerText(flags.isEnforced) === "1",
    isShared: integerText(flags.isShared) === "1",
  };
}
