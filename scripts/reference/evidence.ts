/** Turns the soak's record into the tables of docs/evidence.md. */
import type { Series } from "../soak/record.ts";

type Table = (titles: readonly string[], rows: readonly (readonly string[])[]) => string;

/** The clean runs that a release needs of each suite. */
const required: Readonly<Record<string, number>> = {
  simulator: 3_000,
  generated: 3_000,
  "endurance-server": 1,
  "endurance-cluster": 1,
  "endurance-postgresql": 1,
  "all-tests": 1,
};

const count = (value: number): string => Math.round(value).toLocaleString("en");

/** Shows the last commit in the record beside what a release needs, and then all earlier runs. */
export function evidenceOf(record: readonly Series[], table: Table): string {
  const latest = record.at(-1)?.commit;
  const current = Object.entries(required).map(([name, needed]) => {
    const series = record.find(({ commit, suite }) => commit === latest && suite === name);
    const { runs = 0, failures = 0, seconds = 0, figures = "" } = series ?? {};
    return [`\`${name}\``, count(needed), count(runs), count(failures), count(seconds / 60), figures];
  });
  const earlier = record
    .filter(({ commit, suite }) => commit !== latest || !(suite in required))
    .map(({ date, commit, suite, runs, failures }) => [date, commit, `\`${suite}\``, count(runs), count(failures)]);
  return [
    `## Latest tested commit: ${latest}`,
    table(["Suite", "Required", "Runs", "Failures", "Minutes", "Measured"], current),
    "## Earlier and other runs",
    "These don't count toward the requirements above.",
    table(["Date", "Commit", "Suite", "Runs", "Failures"], earlier),
  ].join("\n\n");
}
