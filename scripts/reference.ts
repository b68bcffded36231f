/**
 * Generates the lists in docs/reference from the tables in the code: settings, commands of `quipu`, errors, metrics and
 * Redis commands. Each page keeps its text above the marker. It also writes docs/evidence.md and the reports in api/. `npm run fix` runs
 * this script; with `--check`, as in `npm run check`, it changes nothing and fails if a file is stale.
 */
import path from "node:path";
import { commandLoaders, runCommandLine } from "@quipu/cli/command-line";
import { errorCatalogue, type ErrorCode } from "@quipu/core";
import { defaultTextOf, settings } from "quipudb/config/settings";
import type { MetricDescription } from "quipudb/metrics/families";
import { metricTable, recordedMetrics } from "quipudb/metrics/metric-table";
import { commandTable } from "quipudb/resp/commands/command-table";
import { apiReports } from "./reference/api-reports.ts";
import { errorAdvice } from "./reference/error-advice.ts";
import { evidenceOf } from "./reference/evidence.ts";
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

/** Matches one entry in the options of a help text, with its continuation lines. */
const optionEntry = /^ {2}--.*\n(?: {4,}.*\n)*/gm;

/** Matches the options that the head of cli.md describes. An `--endpoint` with another meaning stays in its list. */
const commonOption = /^--(?:help |output |endpoint <URL> HTTP address of (?:any node|the server) \()/;

/** Returns a command's help, without what the page says elsewhere: common options, subcommands and settings. */
async function helpOf(words: readonly string[]): Promise<string> {
  let help = "";
  const write = (text: string): void => void (help += text);
  await runCommandLine([...words, "--help"], { stdout: write, stderr: write });
  const isStart = words[0] === "start";
  const isOmitted = (entry: string): boolean => isStart || commonOption.test(entry.trim().replaceAll(/\s+/g, " "));
  help = help.replaceAll(optionEntry, (entry) => (isOmitted(entry) ? "" : entry)).replace(/\nOptions:\n(?! )/, "");
  if (words.length > 0) help = help.replace(/\nCommands:\n(?: .*\n)+/, "");
  const block = `\`\`\`text\n${help.trimEnd()}\n\`\`\``;
  return isStart ? `${block}\n\n[Settings](settings.md) lists all options.` : block;
}

async function cliList(): Promise<string> {
  // The help is wrapped to the width of a terminal, which must not change the page.
  process.stdout.isTTY = false;
  const parts = ["## quipu", await helpOf([])];
  for (const [name, load] of commandLoaders) {
    parts.push(`## quipu ${name}`, await helpOf([name]));
    for (const inner of (await load()).commands) {
      parts.push(`### quipu ${name} ${inner.name()}`, await helpOf([name, inner.name()]));
    }
  }
  return parts.join("\n\n");
}

function errorsList(): string {
  const rows = Object.entries(errorCatalogue).map(([name, { outcome, status, resp, summary }]) => {
    return [code(name), outcome, String(status), code(resp), summary, errorAdvice[name as ErrorCode]];
  });
  return table(["code", "outcome", "HTTP", "Redis word", "meaning", "what to do"], rows);
}

function metricsList(): string {
  const rowOf = ({ name, labelNames, type, help }: MetricDescription): readonly string[] => {
    return [code(labelNames.length === 0 ? name : `${name}{${labelNames.join()}}`), type, markdownOf(help)];
  };
  return Object.entries({ ...metricTable, "writes and requests": Object.values(recordedMetrics) })
    .map(([title, metrics]) => section(title, table(["name", "type", "meaning"], metrics.map(rowOf))))
    .join("\n\n");
}

function commandsList(): string {
  const commands = [...commandTable.entries()]
    .flatMap((entry) => (entry.action.type === "container" ? entry.action.subcommands : [entry]))
    .filter(({ name }) => !name.endsWith("|help"));
  const groups = [...new Set(commands.map(({ group }) => group))].toSorted();
  const rowsOf = (group: string): readonly (readonly string[])[] =>
    commands
      .filter((entry) => entry.group === group)
      .toSorted((left, right) => (left.name < right.name ? -1 : 1))
      .map(({ name, syntax = "", summary }) => {
        return [code(`${name.toUpperCase().replace("|", " ")} ${syntax}`.trimEnd()), markdownOf(summary)];
      });
  return groups
    .map((group) => section(group.replace("-", " "), table(["command", "description"], rowsOf(group))))
    .join("\n\n");
}

const lists = {
  "reference/settings": settingsList(),
  "reference/cli": await cliList(),
  "reference/errors": errorsList(),
  "reference/metrics": metricsList(),
  "reference/commands": commandsList(),
  evidence: evidenceOf(readRecord(path.resolve(import.meta.dirname, "..", recordPath)), table),
};
for (const [name, list] of Object.entries(lists)) {
  const page = `docs/${name}.md`;
  const [head] = /^.*?^<!-- generated: [^\n]*\n/ms.exec(readGenerated(page)) ?? [];
  if (head === undefined) throw new Error(`${page} has no line "<!-- generated: ... -->"`);
  updateGenerated(page, `${head}\n${list}\n`);
}
for (const [file, report] of Object.entries(await apiReports())) updateGenerated(file, report);
