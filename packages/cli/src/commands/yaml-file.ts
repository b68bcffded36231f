/** Reads the YAML or JSON files of rules and plans, so that each error can name its line. */
import { buffer } from "node:stream/consumers";
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import { decodeText, readTextFile } from "@quipu/platform/process/text-file";
import { type Document, isScalar, LineCounter, parseDocument, type Scalar, visit } from "yaml";

/** `file` may be - for standard input. */
export async function readFileOrInput(file: string): Promise<string> {
  return file === "-" ? decodeText(await buffer(process.stdin), file) : readTextFile(file);
}

export interface YamlFile {
  readonly document: Document;
  /** Returns the error for the line with this offset. */
  readonly refusal: (offset: number, why: string) => QuipuError;
}

/** Parses a file. `visitValue` gets each property with a plain value, and returns why its writer may have meant another. */
export function parseYaml(
  text: string,
  file: string,
  visitValue: (key: Scalar, value: Scalar) => string | undefined,
): YamlFile {
  const lineCounter = new LineCounter();
  const refusal = (offset: number, why: string): QuipuError =>
    invalidConfiguration(`${file}, line ${lineCounter.linePos(offset).line}: ${why}`);
  // The library does not end a line at a lone CR.
  const source = text.replaceAll(/\r\n?/g, "\n");
  const document = parseDocument(source, { intAsBigInt: true, lineCounter, merge: true, prettyErrors: false });
  const [error] = document.errors;
  if (error !== undefined) throw refusal(error.pos[0], `not valid YAML: ${error.message}`);
  visit(document, {
    Pair: (_, { key, value }) => {
      if (!isScalar(key)) return;
      // Between braces, the comma of 1,200 begins another property.
      if (value === null)
        throw refusal(key.range?.[0] ?? 0, `${key.source} has no value; write numbers without commas`);
      if (!isScalar(value)) return;
      const isCurly = value.type === "PLAIN" && /^[“”„‘’«»]/.test(value.source ?? "");
      const why = isCurly ? '; write straight quotes (")' : visitValue(key, value);
      if (why !== undefined) throw refusal(value.range?.[0] ?? 0, `${key.source} is ${value.source}${why}`);
    },
  });
  return { document, refusal };
}
