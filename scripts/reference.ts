/**
 * Generates the lists in docs/reference from the tables in the code: settings, commands of `quipu`, errors, metrics and
 * Redis commands. Each page keeps its text above the marker. It also writes docs/evidence.md and the reports in api/. `npm run fix` runs
 * this script; with `--check`, as in `npm run check`, it changes nothing and fails if a file is stale.
 */
import path from "node:path";
import { commandLoaders } from "@quipu/cli/command-line";
import { errorCatalogue, type ErrorCode, type Outcome } from "@quipu/core";
import { defaultTextOf, settings } from "quipudb/config/settings";
import type { MetricDescription } from "quipudb/metrics/families";
import { metricTable, recordedMetrics } from "quipudb/metrics/metric-table";
import { commandTable } from "quipudb/resp/commands/command-table";
import { apiReports } from "./reference/api-reports.ts";
import { errorAdvice } from "./reference/error-advice.ts";
import { withEvidence } from "./reference/evidence.ts";
import { readGenerated, updateGenerated } from "./reference/generated-file.ts";
import { readRecord, recordPath } from "./soak/record.ts";

const code = (text: string): string => `\`${text}\``;
const capitalized = (text: string): string => `${text.charAt(0).toUpperCase()}${text.slice(1)}`;
const section = (title: string, body: string): string => `## ${capitalized(title)}\n\n${body}`;

function table(titles: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`;
  return [titles.map(capitalized), titles.map(() => "---"), ...rows].map(line).join("\n");
}

/** Converts a help text to Markdown: flags become code, and other characters lose their meaning. */
function markdownOf(help: string): string {
  return help.replaceAll(/[*$<]/g, "\\$&").replaceAll(/--[a-z][a-z-]*/g, code);
}

const list = (items: readonly string[]): string => items.map((item) => `- ${item}`).join("\n");

function settingsList(): string {
  const rows = Object.entries(settings).map(([name, row]) => {
    const notes = [row.isShared && "Shared.", row.isSecret && "No flag.", row.isRepeatable && "Repeatable."];
    const meaning = [
      `${markdownOf(row.help.startsWith("etcd") ? row.help : capitalized(row.help))}.`,
      row.details,
      ...notes,
    ]
      .filter((text) => text !== undefined)
      .join(" ");
    return [code(name), markdownOf(defaultTextOf(row) ?? (row.default === false ? "false" : "none")), meaning];
  });
  return table(["setting", "default", "meaning"], rows);
}

async function cliList(): Promise<string> {
  const commands = await Promise.all([...commandLoaders.values()].map((load) => load()));
  const sections = commands.map((command) => {
    const inner = command.commands.map((each) => code(each.name())).join(", ");
    const purpose = markdownOf(capitalized(command.description()));
    return `## quipu ${command.name()}\n\n${purpose}${inner && `: ${inner}`}.`;
  });
  return sections.join("\n\n");
}

/** Matches the words of an error's summary that only repeat its outcome. */
const outcomeClause = /; (?:nothing (?:changed|was done|was written)|the change may have been made)(?=\.)/;

function errorsList(): string {
  const itemsOf = (wanted: Outcome): readonly string[] =>
    Object.entries(errorCatalogue)
      .filter(([, { outcome }]) => outcome === wanted)
      .map(([name, { status, resp, summary }]) => {
        const word = resp === name.replaceAll("_", "") ? "" : `, ${code(resp)}`;
        const meaning = summary.replace(outcomeClause, "");
        return `${code(name)} (${status}${word}): ${meaning} ${errorAdvice[name as ErrorCode] ?? ""}`.trimEnd();
      });
  return (["unknown", "definite"] as const)
    .map((outcome) => section(`${outcome} outcome`, list(itemsOf(outcome))))
    .join("\n\n");
}

function metricsList(): string {
  const nameOf = ({ name, labelNames }: MetricDescription): string =>
    code(labelNames.length === 0 ? name : `${name}{${labelNames.join()}}`);
  return Object.entries({ ...metricTable, "writes and requests": Object.values(recordedMetrics) })
    .map(([title, metrics]) => section(title, metrics.map(nameOf).join(", ")))
    .join("\n\n");
}

/** Gives the syntax of Quipu's own commands, and only the names of those that Redis documents. */
function commandsList(): string {
  const commands = [...commandTable.entries()].toSorted((left, right) => (left.name < right.name ? -1 : 1));
  type Entry = (typeof commands)[number];
  const innerOf = ({ action }: Entry): readonly Entry[] =>
    action.type === "container" ? action.subcommands.filter(({ name }) => !name.endsWith("|help")) : [];
  const syntaxOf = (entry: Entry): readonly string[] =>
    entry.action.type === "container"
      ? innerOf(entry).flatMap(syntaxOf)
      : [`${entry.name.toUpperCase().replace("|", " ")} ${entry.syntax ?? ""}`.trimEnd()];
  const nameOf = (entry: Entry): string => {
    const inner = innerOf(entry).map(({ name }) => code(name.slice(entry.name.length + 1).toUpperCase()));
    return `${code(entry.name.toUpperCase())}${inner.length === 0 ? "" : ` (${inner.join(", ")})`}`;
  };
  const inGroup = (wanted: string): readonly Entry[] => commands.filter(({ group }) => group === wanted);
  const redisGroups = [...new Set(commands.map(({ group }) => group))].filter((group) => group !== "quipu").toSorted();
  return [
    section("quipu", ["```text", ...inGroup("quipu").flatMap(syntaxOf), "```"].join("\n")),
    ...redisGroups.map((group) => section(group.replace("-", " "), inGroup(group).map(nameOf).join(", "))),
  ].join("\n\n");
}

const lists = {
  "reference/settings": settingsList(),
  "reference/cli": await cliList(),
  "reference/errors": errorsList(),
  "reference/metrics": metricsList(),
  "reference/commands": commandsList(),
};
for (const [name, body] of Object.entries(lists)) {
  const page = `docs/${name}.md`;
  const [head] = /^.*?^<!-- generated: [^\n]*\n/ms.exec(readGenerated(page)) ?? [];
  if (head === undefined) throw new Error(`${page} has no line "<!-- generated: ... -->"`);
  updateGenerated(page, `${head}\n${body}\n`);
}
const record = readRecord(path.resolve(import.meta.dirname, "..", recordPath));
updateGenerated("docs/evidence.md", withEvidence(readGenerated("docs/evidence.md"), record));
for (const [file, report] of Object.entries(await apiReports())) updateGenerated(file, report);
