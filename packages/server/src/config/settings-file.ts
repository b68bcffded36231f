/** Reads the YAML file with settings, whose path is in `--config` or `QUIPU_CONFIG`. */
import { invalidConfiguration } from "@quipu/core";
import { readTextFile } from "@quipu/platform/process/text-file";

/** The settings in a file. `where` names the setting, the file and the line. */
export type ConfigurationFile = readonly { readonly name: string; readonly value: unknown; readonly where: string }[];

/** Rejects with INVALID_CONFIGURATION if the file cannot be read, or does not contain settings. */
export async function readConfigurationFile(file: string): Promise<ConfigurationFile> {
  // Most servers have no file, and start faster without the parser.
  // In the bundle, a CommonJS package that is imported like this has only a default export.
  const { default: yaml } = await import("yaml");
  const lineCounter = new yaml.LineCounter();
  const at = (offset = 0): string => `${file}, line ${lineCounter.linePos(offset).line}`;
  // The parser knows no carriage return alone. Its pretty errors quote the line, which may have a secret.
  const text = readTextFile(file).replaceAll(/\r\n?/g, "\n");
  const document = yaml.parseDocument(text, { lineCounter, prettyErrors: false });
  const [problem] = [...document.errors, ...document.warnings];
  if (problem !== undefined) throw invalidConfiguration(`cannot read ${at(problem.pos[0])}: ${problem.message}`);
  // A number stays as it was written, as in a flag: YAML would read 10.000 as 10, and the name 007 as 7.
  yaml.visit(document, {
    Scalar(_key, node) {
      if (typeof node.value === "number") node.value = node.source;
    },
    Alias(_key, node) {
      if (node.resolve(document) === undefined)
        throw invalidConfiguration(`${at(node.range?.[0])}: put a value that begins with * in quotes`);
    },
  });
  const { contents } = document;
  if (contents === null || (yaml.isScalar(contents) && contents.value === null)) return [];
  if (!yaml.isMap(contents))
    throw invalidConfiguration(`${at(contents.range[0])}: expected settings, one "name: value" per line`);
  return contents.items.map(({ key, value }) => ({
    name: String(key),
    value: (value?.toJS(document) as unknown) ?? null,
    where: `${String(key)} in ${at(key.range[0])}`,
  }));
}
