/** Parses a rules file, which is YAML or JSON. The server checks each rule. */
import { invalidConfiguration } from "@quipu/core";
import type { RuleDocument } from "quipudb/rules/rule-document";
import type { Scalar } from "yaml";
import { z } from "zod";
import { parseYaml } from "./yaml-file.ts";

const fileSchema = z.strictObject({ rules: z.array(z.record(z.string(), z.union([z.string(), z.boolean()]))) });

const integerProperties: ReadonlySet<unknown> = new Set(["min", "max", "keep", "warnBelow", "warnAbove"]);

/** Matches `50.000`, `1,200` and `1 200`, which mean different numbers in different countries. */
const formattedNumber = /^[+-]?\d+[.,'’_\s][\d.,'’_\s]*$/;

export function readRules(text: string, file: string): readonly RuleDocument[] {
  const { document } = parseYaml(text, file, (key, value) => {
    const why = doubtOf(key.value, value);
    value.value = wordOf(key.value, value);
    return why;
  });
  const result = fileSchema.safeParse(document.toJS());
  if (result.success) return result.data.rules as unknown as readonly RuleDocument[];
  throw invalidConfiguration(`${file} is not a list of rules: ${z.prettifyError(result.error)}`);
}

/** Returns the end of a sentence that says why a value may not be what its writer meant. */
function doubtOf(name: unknown, { source = "", value }: Scalar): string | undefined {
  const isInexact = typeof value === "number" && !Number.isSafeInteger(value);
  if (integerProperties.has(name) && (isInexact || formattedNumber.test(source)))
    return "; write an integer without separators or decimals, such as 50000";
  return undefined;
}

/** The server takes numbers as text. A prefix is text, however it looks: YAML would turn 007 into 7. */
function wordOf(name: unknown, { source, value }: Scalar): unknown {
  if (value === null) return value;
  if (name === "prefix") return source;
  if (value instanceof Date) return value.toISOString().slice(0, 10);
  return typeof value === "number" || typeof value === "bigint" ? String(value) : value;
}
