/** `quipu plans …`: applies a plans file, moves customers between plans, and shows their limits and usage. */
import { invalidConfiguration, type PlanChange, type PlanChanges, type PlansFile, usageCsvEnd } from "@quipu/core";
import { formatCount, formatTable, printable } from "@quipu/platform/terminal/table";
import { Command } from "commander";
import { Document, visit } from "yaml";
import { saveDownload } from "./output-file.ts";
import { askNode, printResult, wholeNumber } from "./output.ts";
import { keysCommand } from "./plans-keys.ts";
import { type CommonOptions, inDatabase, pathOf, segment, underPrefix } from "./plans-options.ts";
import { readFileOrInput } from "./yaml-file.ts";

/** A preview, a ranking and a new window each read all keys of the cluster. */
const scanTimeoutMs = 600_000;

export function plansCommand(): Command {
  return new Command("plans")
    .description("manage plans and their customers, and read invoices")
    .addHelpText(
      "after",
      `
A plans file:
  default: free
  plans:
    free:
      requests: { meter: requests, rate: 60/minute }
      monthly: { meter: tokens, included: 1_000_000, every: period }
    pro:
      requests: { meter: requests, rate: 600/minute, burst: 100 }
      monthly: { meter: tokens, included: 50_000_000, then: credit, every: period }

Examples:
  quipu plans apply plans.yaml --dry-run
  quipu plans set acme pro
  quipu plans usage --period 2027-01 --csv january.csv`,
    )
    .addCommand(applyCommand())
    .addCommand(showCommand())
    .addCommand(setCommand())
    .addCommand(customerCommand())
    .addCommand(keysCommand())
    .addCommand(usageCommand())
    .addCommand(refusedCommand())
    .addCommand(deleteCommand());
}

function applyCommand(): Command {
  return inDatabase("apply", "apply a plans file to all customers at once, and show what changes for whom")
    .argument("<FILE>", "YAML or JSON; - for standard input")
    .option("--dry-run", "only show what would change")
    .option("--no-preview", "do not count the customers first, which reads every key")
    .action(async (file: string, options: CommonOptions & { readonly dryRun?: true; readonly preview: boolean }) => {
      const { readPlansFile } = await import("./plans-file.ts");
      const { plans, located } = readPlansFile(await readFileOrInput(file), file);
      const send = (preview: boolean): Promise<PlanChanges> => {
        const path = pathOf({ ...options, prefix: plans.prefix }, "", { preview });
        return askNode<PlanChanges>(options.endpoint, "PUT", path, plans, scanTimeoutMs).catch((error: unknown) => {
          throw located(error);
        });
      };
      const isDry = options.dryRun === true;
      const previewed = isDry || options.preview ? await send(true) : undefined;
      // Also without a change, because an earlier attempt may not have reached all shards.
      const applied = isDry ? undefined : await send(false);
      const reply = withCounts((applied ?? previewed) as PlanChanges, previewed);
      printResult(options.output, reply, () => describeChanges(reply, isDry));
    });
}

/** Takes the counts of the preview, unless somebody else has changed the plans since. */
function withCounts(reply: PlanChanges, previewed: PlanChanges | undefined): PlanChanges {
  const textOf = ({ changes }: PlanChanges): string =>
    JSON.stringify(changes.map((change) => ({ ...change, customers: null, customersAbove: null })));
  return previewed !== undefined && textOf(previewed) === textOf(reply)
    ? { ...reply, changes: previewed.changes }
    : reply;
}

function describeChanges({ isChanged, changes }: PlanChanges, isDry: boolean): string {
  if (!isChanged) return "nothing to change";
  const lines = changes.flatMap((change) => {
    const { subject, before, after } = change;
    const title = [subjectOf(change), ...whomOf(change)].join(", ");
    if (subject === "plan") return `${title}: ${after === null ? "removed" : "added"}`;
    return [`${title}:`, ...(before === null ? [] : [`  - ${before}`]), ...(after === null ? [] : [`  + ${after}`])];
  });
  const shown = lines.length === 0 ? ["no limit changes"] : lines;
  return [...shown, "", isDry ? "nothing was changed (--dry-run)" : "applied"].join("\n");
}

function subjectOf({ subject, plan, limit }: PlanChange): string {
  if (subject === "limit" || subject === "shared") return `${plan ?? "shared"}.${limit}`;
  return subject === "plan" ? `plan ${plan}` : subject === "default" ? "default plan" : "billing period";
}

function whomOf({ customers, customersAbove }: PlanChange): readonly string[] {
  if (customers === null || customers === 0) return [];
  const above = customersAbove === null ? [] : [`${formatCount(customersAbove)} already above it`];
  return [`${formatCount(customers)} ${customers === 1 ? "customer" : "customers"}`, ...above];
}

function showCommand(): Command {
  return inDatabase("show", "print plans as a file that you can apply")
    .argument("[PREFIX]", "prefix of the plans; default: all")
    .action(async (prefix: string | undefined, { endpoint, output, database }: CommonOptions) => {
      const files =
        prefix === undefined
          ? (await askNode<{ prefixes: PlansFile[] }>(endpoint, "GET", `/v1/plans?database=${database}`)).prefixes
          : [await askNode<PlansFile>(endpoint, "GET", pathOf({ prefix, database }))];
      if (files.length === 0) process.stderr.write("no plans; add some with quipu plans apply FILE\n");
      for (const [at, file] of files.entries())
        printResult(output, file, () => (at === 0 ? "" : "---\n") + yamlOf(file));
    });
}

/** Each limit takes one line. */
function yamlOf(file: PlansFile): string {
  const document = new Document(file);
  visit(document, {
    Map: (_, map) => void (map.flow = ["every", "meter", "concurrent"].some((name) => isValue(map.get(name)))),
  });
  return document.toString({ lineWidth: 0 }).trimEnd();
}

const isValue = (value: unknown): boolean => typeof value === "string" || typeof value === "number";

function setCommand(): Command {
  return underPrefix("set", "move a customer to a plan, keeping its usage")
    .argument("<CUSTOMER>", "customer, such as acme")
    .argument("<PLAN>", 'plan; "default" to follow the default plan')
    .action(async (customer: string, name: string, options: CommonOptions) => {
      const plan = name.toLowerCase() === "default" ? null : name;
      const path = pathOf(options, `/customers/${segment(customer)}`);
      const reply = await askNode<{ previousPlan: string | null }>(options.endpoint, "PUT", path, { plan });
      const before = reply.previousPlan ?? "none";
      printResult(options.output, reply, () => `${printable(customer)}: ${plan ?? "the default plan"} (was ${before})`);
    });
}

interface CustomerReply {
  readonly plan: string;
  readonly isOwnPlan: boolean;
  readonly limits: readonly (Readonly<Record<"size" | "left" | "resetAfterMs" | "credit", string | null>> & {
    readonly name: string;
    readonly isEnforced: boolean;
    readonly isShared: boolean;
    readonly wouldHaveRefused: string;
  })[];
}

const amountText = (amount: string): string => BigInt(amount).toLocaleString("en-US");
const timeText = (ms: number): string => `${new Date(ms).toISOString().slice(0, 19)}Z`.replace("T00:00:00Z", "");

function customerCommand(): Command {
  return underPrefix("customer", "show a customer's plan, and what is left of each limit")
    .argument("<CUSTOMER>", "customer, such as acme; :shared for the shared limits")
    .option("--per <ATTRIBUTE:VALUE...>", "also show the limits for this value, such as key:k1")
    .action(async (customer: string, options: CommonOptions & { readonly per?: readonly string[] }) => {
      const path = pathOf(options, `/customers/${segment(customer)}`, { per: options.per });
      const reply = await askNode<CustomerReply>(options.endpoint, "GET", path);
      printResult(options.output, reply, () => describeCustomer(reply));
    });
}

function describeCustomer({ plan, isOwnPlan, limits }: CustomerReply): string {
  const rows = limits.map(({ name, size, left, resetAfterMs, credit, isEnforced, wouldHaveRefused }) => [
    name,
    ...[size, left].map((amount) => (amount === null ? "unlimited" : amountText(amount))),
    credit === null ? "" : amountText(credit),
    Number(resetAfterMs) === 0 ? "" : timeText(Math.round((Date.now() + Number(resetAfterMs)) / 1_000) * 1_000),
    isEnforced ? "" : `not enforced; would have refused ${amountText(wouldHaveRefused)}`,
  ]);
  const table = formatTable(
    ["limit", { right: "size" }, { right: "left" }, { right: "credit" }, "resets", "note"],
    rows,
  );
  if (limits.some(({ isShared }) => isShared)) return `shared by all customers\n\n${table}`;
  return `plan: ${plan}${isOwnPlan ? "" : " (the default)"}\n\n${table}`;
}

interface UsageOptions
  extends
    CommonOptions,
    Readonly<Partial<Record<"period" | "after" | "until" | "customer" | "limit" | "csv", string>>> {
  readonly top?: number;
}

interface UsageReply {
  readonly rows: readonly (Readonly<
    Record<"customer" | "limit" | "startMs" | "endMs" | "included" | "paid" | "debt" | "unconfirmed", string>
  > & {
    readonly isFinal: boolean;
  })[];
  readonly cursor: string | null;
}

/** A table is aligned as a whole, so all its rows are in memory. */
const tableRowsMax = 10_000;

function usageCommand(): Command {
  return underPrefix("usage", "list included usage, paid usage and debt; as JSON, one document per row")
    .option(
      "--period <MONTH>",
      "the periods that end in or with this month, such as 2027-01; default: the current ones",
    )
    .option("--after <TIME>", "only periods that end after this time, such as 2027-02-01 (UTC)")
    .option("--until <TIME>", "only periods that end by this time")
    .option("--customer <NAME>", "only this customer")
    .option("--limit <NAME>", "only this allowance")
    .option("--top <N>", "only the largest customers of each allowance", wholeNumber(1, 1_000))
    .option("--csv <FILE>", "write CSV to this file; - for standard output")
    .addHelpText(
      "after",
      "\nInvoice only rows whose state is final. CSV is complete only if its last row's state is end.",
    )
    .action(async (options: UsageOptions) => {
      const { endpoint, output, period, after, until, customer, limit, top, csv } = options;
      const query = { period, after, until, customer, limit, top };
      if (csv !== undefined)
        return void (await saveDownload(endpoint, pathOf(options, "/usage.csv", query), csv, usageCsvEnd));
      const rows: UsageReply["rows"][number][] = [];
      for (let cursor: string | null | undefined; cursor !== null;) {
        const page: UsageReply = await askNode(
          endpoint,
          "GET",
          pathOf(options, "/usage", { ...query, cursor }),
          undefined,
          scanTimeoutMs,
        );
        for (const row of page.rows) {
          if (output === "json") printResult(output, row, () => "");
          else rows.push(row);
        }
        if (rows.length > tableRowsMax)
          throw invalidConfiguration(`more than ${formatCount(tableRowsMax)} rows; use --csv, --top or --output json`);
        ({ cursor } = page);
      }
      if (top === undefined) rows.sort((left, right) => left.customer.localeCompare(right.customer, "en"));
      if (output === "table") printResult(output, rows, () => describeUsage(rows));
    });
}

function describeUsage(rows: UsageReply["rows"]): string {
  if (rows.length === 0) return "no usage in these periods";
  return formatTable(
    [
      "customer",
      "limit",
      "start",
      "end",
      ...["included", "paid", "debt", "unconfirmed"].map((right) => ({ right })),
      "state",
    ],
    rows.map(({ customer, limit, startMs, endMs, included, paid, debt, unconfirmed, isFinal }) => [
      customer,
      limit,
      ...[startMs, endMs].map((ms) => timeText(Number(ms))),
      ...[included, paid, debt, unconfirmed].map(amountText),
      isFinal ? "final" : "open",
    ]),
  );
}

function refusedCommand(): Command {
  return underPrefix("refused", "rank the customers whom unenforced limits would have refused")
    .option("--limit <NAME>", "only this limit")
    .option("--top <N>", "customers for each limit", wholeNumber(1, 1_000), 10)
    .action(async (options: UsageOptions) => {
      type Reply = { readonly rows: readonly Readonly<Record<"customer" | "limit" | "count", string>>[] };
      const path = pathOf(options, "/would-refuse", { limit: options.limit, top: options.top });
      const reply = await askNode<Reply>(options.endpoint, "GET", path, undefined, scanTimeoutMs);
      const rows = reply.rows.map(({ limit, customer, count }) => [limit, customer, amountText(count)]);
      const table = (): string => formatTable(["limit", "customer", { right: "requests" }], rows);
      printResult(options.output, reply, rows.length === 0 ? () => "no request would have been refused" : table);
    });
}

function deleteCommand(): Command {
  return inDatabase("delete", "delete the plans of a prefix, and their rules, if no customer has one")
    .argument("<PREFIX>", "prefix of the plans")
    .option("--force", "delete them even if counters remain, which lose their limits and invoices")
    .action(
      async (prefix: string, { endpoint, output, database, force }: CommonOptions & { readonly force?: true }) => {
        const path = pathOf({ prefix, database }, "", { force });
        const reply = await askNode<{ readonly deleted: boolean }>(endpoint, "DELETE", path, undefined, scanTimeoutMs);
        printResult(output, reply, () => (reply.deleted ? "deleted" : `there are no plans under ${printable(prefix)}`));
      },
    );
}
