/** `quipu rules …`: lists the rules for key prefixes, and applies rules from a file; manages the rules for single keys. */
import type { KeyRuleDocument, KeyRuleList } from "quipudb/http/key-rules";
import { formatTable } from "@quipu/platform/terminal/table";
import { Command } from "commander";
import type { RuleChangesReply, RuleListReply } from "quipudb/http/rules";
import type { RuleDocument } from "quipudb/rules/rule-document";
import { askNode, type NodeOptions, printResult, wholeNumber, withNodeOptions } from "./output.ts";
import { readRules } from "./rules-file.ts";
import { readFileOrInput } from "./yaml-file.ts";

interface CommonOptions extends NodeOptions {
  readonly database: number;
}

interface ApplyOptions extends CommonOptions {
  readonly dryRun?: boolean;
  readonly prune?: string;
  readonly force?: boolean;
}

export function rulesCommand(): Command {
  return new Command("rules")
    .description("manage rules for prefixes and individual keys")
    .addHelpText(
      "after",
      `
A rules file:
  rules:
    - prefix: "stock:"
      min: 0
    - prefix: "api:"
      max: 1000
      every: day            # resets at midnight
      zone: Europe/Berlin
    - prefix: "calls:"
      rate: 600/minute
      max: 100              # the burst
    - prefix: "use:"
      every: month
      keep: 12              # for quipu export --windows
    - prefix: "invoice:"
      onlyUp: true

Examples:
  quipu rules apply rules.yaml --dry-run
  quipu rules apply rules.yaml --prune stock:
  quipu rules set api:42 --max 500`,
    )
    .addCommand(applyCommand())
    .addCommand(listCommand())
    .addCommand(setCommand())
    .addCommand(getCommand())
    .addCommand(deleteCommand())
    .addCommand(keysCommand());
}

function common(name: string, description: string): Command {
  const command = new Command(name).description(description);
  return withNodeOptions(command.option("--database <N>", "database number, 0 to 15", wholeNumber(0, 15), 0));
}

function applyCommand(): Command {
  return common("apply", "apply a rules file atomically")
    .argument("<FILE>", "YAML or JSON; - for standard input")
    .option("--dry-run", "only show what would change")
    .option("--prune <PREFIX>", 'delete rules under this prefix that are not in the file; "" for all')
    .option("--force", "apply even if existing counters violate the rules")
    .action(async (file: string, options: ApplyOptions) => {
      const { dryRun = false, prune, force = false } = options;
      const text = await readFileOrInput(file);
      const body = { rules: readRules(text, file), prune, force, dryRun };
      const path = `/v1/rules?database=${options.database}`;
      const reply = await askNode<RuleChangesReply>(options.endpoint, "PUT", path, body);
      printResult(options.output, reply, () => describeChanges(reply, dryRun));
    });
}

function listCommand(): Command {
  return common("list", "list prefix rules")
    .argument("[PREFIX]", "only rules under this prefix", "")
    .action(async (prefix: string, { endpoint, output, database }: CommonOptions) => {
      const query = new URLSearchParams({ database: String(database), prefix });
      const list = await askNode<RuleListReply>(endpoint, "GET", `/v1/rules?${query.toString()}`);
      printResult(output, list, () => describeList(list));
    });
}

const pathOf = (key: string, database: number): string =>
  `/v1/key-rules/${encodeURIComponent(key)}?database=${database}`;

type Bounds = Readonly<Record<"min" | "max" | "value" | "windowEndMs", string | null>>;

function setCommand(): Command {
  return common("set", "change one key's rule, keeping its value")
    .argument("<KEY>", "full key name")
    .option("--min <N>", "minimum value")
    .option("--max <N>", "maximum value")
    .option("--rate <RATE>", "rate to use instead of the prefix's, such as 600/minute")
    .option("--warn-below <LIMIT>", "warn below this value, or a share of the maximum such as 10%")
    .option("--warn-above <LIMIT>", "warn above this value")
    .addHelpText(
      "after",
      `
Pass "rule" to inherit from the prefix, or "none" to turn a property off.`,
    )
    .action(async (key: string, options: CommonOptions & Omit<KeyRuleDocument, "key">) => {
      const { endpoint, output, database, min, max, rate, warnBelow, warnAbove } = options;
      const now = await askNode<Bounds>(endpoint, "PATCH", pathOf(key, database), {
        min,
        max,
        rate,
        warnBelow,
        warnAbove,
      });
      const end = now.windowEndMs === null ? "" : ` until ${new Date(Number(now.windowEndMs)).toISOString()}`;
      printResult(output, now, () => `min: ${now.min ?? "none"}, max: ${now.max ?? "none"}, value: ${now.value}${end}`);
    });
}

function getCommand(): Command {
  return common("get", "show one key's rule")
    .argument("<KEY>", "full key name")
    .action(async (key: string, { endpoint, output, database }: CommonOptions) => {
      const rule = await askNode<KeyRuleDocument>(endpoint, "GET", pathOf(key, database));
      printResult(output, rule, () => describeKeyRule(rule));
    });
}

function deleteCommand(): Command {
  return common("delete", "delete one key's rule")
    .argument("<KEY>", "full key name")
    .action(async (key: string, { endpoint, output, database }: CommonOptions) => {
      const reply = await askNode<{ readonly deleted: boolean }>(endpoint, "DELETE", pathOf(key, database));
      printResult(output, reply, () => (reply.deleted ? "deleted" : `${quoted(key)} has no rule of its own`));
    });
}

function keysCommand(): Command {
  return common("keys", "list key rules, unordered; as JSON, one document per rule")
    .argument("[PREFIX]", "only keys with this prefix", "")
    .action(async (prefix: string, { endpoint, output, database }: CommonOptions) => {
      const query = new URLSearchParams({ database: String(database), prefix, limit: "1000" });
      for (;;) {
        const { rules, cursor } = await askNode<KeyRuleList>(endpoint, "GET", `/v1/key-rules?${query.toString()}`);
        for (const rule of rules) printResult(output, rule, () => describeKeyRule(rule));
        if (cursor === null) return;
        query.set("cursor", cursor);
      }
    });
}

function describeKeyRule({ key, ...properties }: KeyRuleDocument): string {
  const shown = Object.entries(properties).map(([name, value]) => `${name}: ${value ?? "none"}`);
  return `${quoted(key)} ${shown.join(", ")}`;
}

export function describeChanges({ changes }: RuleChangesReply, isDry: boolean): string {
  if (changes.length === 0) return "nothing to change";
  const lines = changes.flatMap(({ prefix, before, after }) => [
    ...(before === null ? [] : [`- ${quoted(prefix)} ${before}`]),
    ...(after === null ? [] : [`+ ${quoted(prefix)} ${after}`]),
  ]);
  return [...lines, "", isDry ? "nothing was changed (--dry-run)" : "applied"].join("\n");
}

const quoted = (prefix: string): string => JSON.stringify(prefix);

function describeList({ rules }: RuleListReply): string {
  if (rules.length === 0) return "no rules; add one with quipu rules apply FILE, or Q.RULE SET stock: MIN 0";
  const rest = ({ prefix: _, ...properties }: RuleDocument): string =>
    Object.entries(properties)
      .map(([name, value]) => `${name}: ${value}`)
      .join(", ");
  return formatTable(
    ["prefix", "rule"],
    rules.map((rule) => [quoted(rule.prefix), rest(rule)]),
  );
}
