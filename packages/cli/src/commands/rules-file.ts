/** Parses a rules file, which is YAML or JSON. The server checks each rule. */
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import type { RuleDocument } from "quipudb/rules/rule-document";
import { isScalar, LineCounter, parseDocument, type Scalar, visit } from "yaml";
import { z } from "zod";

const fileSchema = z.strictObject({ rules: z.array(z.record(z.string(), z.union([z.string(), z.boolean()]))) });

const integerProperties: ReadonlySet<unknown> = new Set(["min", "max", "keep", "warnBelow", "warnAbove"]);

/** Matches `50.000`, `1,200` and `1 200`, which mean different numbers in different countries. */
const formattedNumber = /^[+-]?\d+[.,'’_\s][\d.,'’_\s]*$/;

export function readRules(text: string, file: string): readonly RuleDocument[] {
  const lineCounter = new LineCounter();
  const refusal = (offset: number, why: string): QuipuError =>
    invalidConfiguration(`${file}, line ${lineCounter.linePos(offset).line}: ${why}`);
  // The library does not end a line at a lone CR.
  const source = text.replaceAll(/\r\n?/g, "\n");
  const document = parseDocument(source, { intAsBigInt: true, lineCounter, prettyErrors: false });
  const [error] = document.errors;
  if (error !== undefined) throw refusal(error.pos[0], `not valid YAML: ${error.message}`);
  visit(document, {
    Pair: (_, { key, value }) => {
      if (!isScalar(key)) return;
      // Between braces, the comma of 1,200 begins another property.
      if (value === null)
        throw refusal(key.range?.[0] ?? 0, `${key.source} has no value; write numbers without commas`);
      if (!isScalar(value)) return;
      const why = doubtOf(key.value, value);
      if (why !== undefined) throw refusal(value.range?.[0] ?? 0, `${key.source} is ${value.source}${why}`);
      value.value = wordOf(key.value, value);
    },
  });
  const result = fileSchema.safeParse(document.toJS());
  if (result.success) return result.data.rules as unknown as readonly RuleDocument[];
  throw invalidConfiguration(`${file} is not a list of rules: ${z.prettifyError(result.error)}`);
}

/** Returns the end of a sentence that says why a value may not be what its writer meant. */
function doubtOf(name: unknown, { source = "", value, type }: Scalar): string | undefined {
  if (type === "PLAIN" && /^[“”„‘’«»]/.test(source)) return '; write straight quotes (")';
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
