/** Formats the reports of `quipu import`. */
import type { Comparison } from "@quipu/connectors/import-export/compare";
import { namedMax } from "@quipu/connectors/import-export/limits";
import type { BadLine, Report } from "@quipu/connectors/import-export/report";
import { formatCount, formatTable } from "@quipu/platform/terminal/table";

/** The maximum number of lines shown of each list. `--output json` has more. */
const linesShown = 20;

export function describeReport(report: Report, source: string, seconds: number): string {
  const rate = formatCount(Math.round(report.read / Math.max(seconds, 0.001)));
  const counts = [
    ["created", report.created],
    ["added to", report.added],
    ["replaced", report.replaced],
    ["unchanged", report.unchanged],
    ["rules set", report.rules],
  ] as const;
  const lines = [
    `${countOf(report.read, "key")} of ${source} in ${seconds.toFixed(1)} s (${rate}/s)`,
    counts
      .filter(([, count]) => count > 0)
      .map(([what, count]) => `${what}: ${formatCount(count)}`)
      .join(", "),
  ];
  lines.push(...describeSkipped(report.skipped));
  lines.push(...describeBadLines(report.badLines, report.badLineCount));
  if (report.problemCount > 0) {
    lines.push(`problems with ${countOf(report.problemCount, "key")}:`);
    const shown = report.problems.slice(0, linesShown);
    lines.push(...shown.map(({ key, why }) => `  ${key}: ${why}`), ...others(report.problemCount - shown.length));
  }
  if (report.conflicts !== undefined) {
    const { file, count, first } = report.conflicts;
    lines.push(`${countOf(count, "conflict")} in ${file}; correct these keys in Quipu, then delete the file:`);
    lines.push(...first.slice(0, linesShown).map((line) => `  ${line}`), ...others(count - linesShown));
  }
  if (report.isStopped) lines.push("The import was stopped. Run the same command again to continue.");
  return lines.filter((line) => line !== "").join("\n");
}

function describeSkipped(counts: Report["skipped"]): readonly string[] {
  const skipped = Object.entries(counts);
  // The names of Redis types are single words, unlike the other reasons for skipping a key.
  const types = skipped.filter(([what]) => !what.includes(" ")).map(([type, count]) => `${formatCount(count)} ${type}`);
  const lines =
    types.length > 0 ? [`skipped, because Quipu has only counters, strings and hashes: ${types.join(", ")}`] : [];
  for (const [what, count] of skipped) if (what.includes(" ")) lines.push(`skipped: ${formatCount(count)} × ${what}`);
  return lines;
}

export function describeComparison(result: Comparison, { badLines, badLineCount, skipped }: Report): string {
  const { compared, same, changing, missing, different, differences } = result;
  const counts = [
    `${formatCount(same)} the same in Quipu`,
    ...(missing > 0 ? [`${formatCount(missing)} missing there`] : []),
    ...(different > 0 ? [`${formatCount(different)} different`] : []),
    ...(changing > 0 ? [`${formatCount(changing)} changed meanwhile`] : []),
  ];
  const lines = [`${countOf(compared, "key")} compared: ${counts.join(", ")}`];
  if (differences.length > 0) {
    const rows = differences.slice(0, linesShown).map(({ key, source, quipu }) => [key, source, quipu ?? "(missing)"]);
    lines.push("", formatTable([{ title: "key" }, { title: "source" }, { title: "Quipu" }], rows));
    lines.push(...others(missing + different - rows.length));
  }
  return [...lines, ...describeSkipped(skipped), ...describeBadLines(badLines, badLineCount)].join("\n");
}

function describeBadLines(badLines: readonly BadLine[], count: number): readonly string[] {
  if (count === 0) return [];
  const shown = badLines.slice(0, linesShown).map(({ line, why }) => `  line ${formatCount(line)}: ${why}`);
  return [`not usable: ${countOf(count, "line")}`, ...shown, ...others(count - shown.length)];
}

function countOf(count: number, noun: string): string {
  return `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;
}

function others(count: number): readonly string[] {
  return count > 0 ? [`  and ${countOf(count, "other")}; --output json names up to ${formatCount(namedMax)}`] : [];
}
