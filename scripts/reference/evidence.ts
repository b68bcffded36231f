/** Turns the soak's record into the results on docs/evidence.md. They depend on nothing else, so no commit makes them stale. */
import { resultsOf, type Series } from "../soak/record.ts";

const count = (value: number): string => Math.round(value).toLocaleString("en");

/** Returns the page with each suite's latest result, and the commands that replay its failures, below the marker. */
export function withEvidence(page: string, record: readonly Series[]): string {
  const [head] = /^.*?^<!-- generated: [^\n]*\n/ms.exec(page) ?? [];
  if (head === undefined) throw new Error('docs/evidence.md has no line "<!-- generated: ... -->"');
  const results = resultsOf(record);
  const rows = results.map(({ suite, commit, runs, failures, seconds, figures = "" }) => {
    return `| ${[`\`${suite}\``, commit, count(runs), count(failures), count(seconds / 60), figures].join(" | ")} |`;
  });
  const failures = results.flatMap(({ suite, examples }) =>
    examples.map(({ message, replay }) => `# ${suite}: ${message}\n${replay}`),
  );
  return [
    head,
    "| Suite | Commit | Runs | Failures | Minutes | Measured |",
    "|---|---|--:|--:|--:|---|",
    ...rows,
    ...(failures.length === 0 ? [] : ["", "## Failures", "", "```text", ...failures, "```"]),
    "",
  ].join("\n");
}
