/** Compares the numbered invariants of the design pages with the assertions that cite them (docs/design/README.md). */

const definition = /^- \*\*([A-Z]\d+)\.\*\*/;
const citation = /["`]([A-Z]\d+)[,:] /g;

/** True for the files that define or cite invariants. */
export const concernsInvariants = (file: string): boolean =>
  /^(?:docs\/design\/.*\.md|packages\/[^/]+\/src\/.*\.ts)$/.test(file);

/**
 * Returns one line for each number that is defined twice, each letter that two pages use, and each cited number that no
 * page defines. `texts` has the content of each file, by its path.
 */
export function checkInvariants(texts: ReadonlyMap<string, string>): readonly string[] {
  const problems: string[] = [];
  const lines = [...texts].flatMap(([file, text]) =>
    text.split("\n").map((line, index) => ({ file, line, at: `${file}:${index + 1}` })),
  );
  const defined = new Set<string>();
  const pageOfLetter = new Map<string, string>();
  for (const { file, line, at } of lines) {
    const number = file.endsWith(".md") ? definition.exec(line)?.[1] : undefined;
    if (number === undefined) continue;
    const page = pageOfLetter.get(number.charAt(0)) ?? file;
    if (defined.has(number)) problems.push(`${at}: ${number} is defined twice`);
    else if (page !== file) problems.push(`${at}: the letter of ${number} belongs to ${page}`);
    defined.add(number);
    pageOfLetter.set(number.charAt(0), page);
  }
  for (const { file, line, at } of lines) {
    if (file.endsWith(".md")) continue;
    for (const [, number = ""] of line.matchAll(citation)) {
      if (!defined.has(number)) problems.push(`${at}: no design page defines ${number}`);
    }
  }
  return problems;
}
