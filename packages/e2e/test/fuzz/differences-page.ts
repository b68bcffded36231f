/** Writes docs/reference/differences.md from the list of known differences. */
import { type KnownDifference, knownDifferences } from "./known-differences.ts";

export const differencesPageUrl = new URL("../../../../docs/reference/differences.md", import.meta.url);

const columnsMax = 120;

/** Breaks lines between words, but not inside code or links. */
function wrapped(text: string): string {
  const lines = ["-"];
  for (const word of text.match(/(?:`[^`]*`|\[[^\]]*\]|\S)+/g) ?? []) {
    const last = lines.pop() ?? "";
    lines.push(...(last.length + word.length < columnsMax ? [`${last} ${word}`] : [last, `  ${word}`]));
  }
  return lines.join("\n");
}

function sections(from: KnownDifference["from"]): readonly string[] {
  const rows = knownDifferences.filter((row) => row.from === from);
  return [...new Set(rows.map(({ subject }) => subject))].flatMap((subject) => [
    `### ${subject}`,
    rows
      .filter((row) => row.subject === subject)
      .map(({ text }) => wrapped(text))
      .join("\n"),
  ]);
}

export function differencesPage(): string {
  const paragraphs = [
    "<!-- Generated from packages/e2e/test/fuzz/known-differences.ts by `npm run fuzz -- --write-page`. Do not edit. -->",
    "# Known differences",
    "Quipu replies like Redis 7.0.15, with any number of shards. This page lists the exceptions. A\n" +
      "[test](../testing.md#generated-commands) sends random commands and fails on any other difference.",
    "## Quipu instead of Redis",
    ...sections("redis"),
    "## Several shards instead of one",
    ...sections("shards"),
  ];
  return `${paragraphs.join("\n\n")}\n`;
}
