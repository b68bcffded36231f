/** `quipu user …`: manages users, their rights and their limits. */
import { QuipuError } from "@quipu/core";
import { formatTable } from "@quipu/platform/terminal/table";
import { Command, InvalidArgumentError } from "commander";
import { type Resource, resources, wordOf } from "quipudb/common/user-limits";
import type { LimitsOfUser, UserEnded, UserList, UserToken, UserUsage } from "quipudb/http/users";
import { askNode, nodeCommand, type NodeOptions, type OutputForm, printResult } from "./output.ts";

interface AddOptions extends NodeOptions {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly rules?: readonly string[];
  readonly admin?: boolean;
}

export function userCommand(): Command {
  const command = new Command("user").description("manage users, permissions and limits").addHelpText(
    "after",
    `
Start the servers with --admin-secret-file, and set QUIPU_TOKEN to that file's
contents. Changes reach all nodes and open connections within a second.

Examples:
  quipu user add shop --write stock:,cart:   # prints the token
  quipu user add prometheus                  # metrics only, no keys
  quipu user limit shop keys=1000000 connections=200
  redis-cli --user shop --pass TOKEN INCR stock:7`,
  );
  const subcommands = [addCommand, listCommand, usageCommand, limitCommand, endCommand, renewCommand, removeCommand];
  for (const subcommand of subcommands) command.addCommand(subcommand());
  return command;
}

const pathOf = (name: string): string => `/v1/users/${encodeURIComponent(name)}`;

function addCommand(): Command {
  return nodeCommand("add", "add a user, or replace a user's permissions")
    .argument("<NAME>", "user name")
    .option("--read <PREFIXES>", "comma-separated key prefixes to allow reading; '*' for all", parsePrefixes)
    .option("--write <PREFIXES>", "prefixes to allow reading and writing", parsePrefixes)
    .option("--rules <PREFIXES>", "prefixes to allow reading and setting key rules", parsePrefixes)
    .option("--admin", "allow everything, including cluster and user management")
    .action(
      async (name: string, { endpoint, output, read = [], write = [], rules = [], admin = false }: AddOptions) => {
        const rights = { read, write, rules, isAdmin: admin };
        const { users } = await askNode<UserList>(endpoint, "GET", "/v1/users");
        // A new user without rights can read the metrics. For an existing one, the flags were probably forgotten.
        if (read.length + write.length + rules.length === 0 && !admin && users.some((user) => user.name === name)) {
          throw new QuipuError(
            "INVALID_ARGUMENT",
            `${name} already exists and would lose all permissions: pass --read, --write, --rules or --admin`,
          );
        }
        const before = describeList({ users: users.filter((user) => user.name === name) });
        const answer = await askNode<UserToken>(endpoint, "PUT", pathOf(name), rights);
        printToken(
          output,
          answer,
          `replaced the permissions of ${name}; the token is unchanged. Previous permissions:\n${before}`,
        );
      },
    );
}

function renewCommand(): Command {
  return nodeCommand("rotate", "issue a new token; the previous one stays valid until the next rotation")
    .argument("<NAME>", "user name")
    .action(async (name: string, { endpoint, output }: NodeOptions) => {
      const answer = await askNode<UserToken>(endpoint, "POST", `${pathOf(name)}:rotate`, {});
      printToken(output, answer, "");
    });
}

function removeCommand(): Command {
  return nodeCommand("remove", "remove a user")
    .argument("<NAME>", "user name")
    .action(async (name: string, { endpoint, output }: NodeOptions) => {
      await askNode(endpoint, "DELETE", pathOf(name));
      printResult(output, { name }, () => `removed ${name}`);
    });
}

function listCommand(): Command {
  return nodeCommand("list", "list users and their permissions").action(async ({ endpoint, output }: NodeOptions) => {
    const list = await askNode<UserList>(endpoint, "GET", "/v1/users");
    printResult(output, list, () => describeList(list));
  });
}

/** The timeout of a request that scans all keys or holds. */
const searchMs = 600_000;

function usageCommand(): Command {
  return nodeCommand("usage", "show each user's usage and limits; scans every key").action(
    async ({ endpoint, output }: NodeOptions) => {
      const usage = await askNode<UserUsage>(endpoint, "GET", "/v1/usage", undefined, searchMs);
      printResult(output, usage, () => describeUsage(usage));
    },
  );
}

type LimitChanges = Readonly<Partial<Record<Resource, number | null>>>;

function limitCommand(): Command {
  return nodeCommand("limit", "set or remove individual limits for a user")
    .argument("<NAME>", "user name")
    .argument("<RESOURCE=NUMBER...>", `${resources.map(wordOf).join(", ")}; "none" removes a limit`, parseLimit)
    .addHelpText(
      "after",
      `
Connections, readers and subscriptions are limited per node. Other limits are
cluster-wide and checked at most twice a second, so a user can overshoot them
between checks. Requests beyond a limit fail with OVERLOADED.`,
    )
    .action(async (name: string, changes: LimitChanges, { endpoint, output }: NodeOptions) => {
      const path = `${pathOf(name)}/limits`;
      const answer = await askNode<LimitsOfUser>(endpoint, "PATCH", path, changes);
      const set = resources.flatMap((each) =>
        each in answer.limits ? [`${wordOf(each)}=${answer.limits[each]}`] : [],
      );
      printResult(output, answer, () => `limits for ${name}: ${set.join(" ") || "none"}`);
    });
}

function parseLimit(text: string, earlier: LimitChanges = {}): LimitChanges {
  const [, word, value] = /^([^=]*)=(\d{1,15}|none)$/.exec(text) ?? [];
  if (value === undefined) throw new InvalidArgumentError("expected a limit such as keys=1000000 or keys=none");
  const resource = resources.find((each) => wordOf(each) === word);
  if (resource === undefined) throw new InvalidArgumentError(`valid resources are ${resources.map(wordOf).join(", ")}`);
  return { ...earlier, [resource]: value === "none" ? null : Number(value) };
}

interface EndOptions extends NodeOptions {
  readonly sessions?: boolean;
  readonly connections?: boolean;
  readonly holds?: boolean;
}

function endCommand(): Command {
  return nodeCommand("kill", "terminate a user's current sessions, connections or holds")
    .argument("<NAME>", "user name")
    .option("--sessions", "terminate SDK sessions; calls with a lost reply fail with an unknown outcome")
    .option("--connections", "close connections on all nodes, including event readers and lock waiters")
    .option(
      "--holds",
      "release open holds whose IDs and counters match the user's prefixes; they can no longer be settled",
    )
    .action(async (name: string, { endpoint, output, ...wanted }: EndOptions) => {
      const { sessions = false, connections = false, holds = false } = wanted;
      if (!sessions && !connections && !holds) {
        throw new QuipuError("INVALID_ARGUMENT", "specify what to kill: --sessions, --connections or --holds");
      }
      const body = { sessions, connections, holds };
      const answer = await askNode<UserEnded>(endpoint, "POST", `${pathOf(name)}:kill`, body, searchMs);
      const done = [
        sessions && "sessions terminated",
        connections && "connections close within a second",
        holds && `holds released: ${answer.releasedHolds}`,
      ];
      printResult(output, answer, () => `${name}: ${done.filter((text) => text !== false).join("; ")}`);
    });
}

function describeUsage({ users }: UserUsage): string {
  if (users.length === 0) return noUsers;
  const rows = users.flatMap(({ name, usage, limits, exhausted }) =>
    resources.map((resource, index) => [
      index === 0 ? name : "",
      wordOf(resource),
      String(usage[resource]),
      String(limits[resource] ?? "-"),
      exhausted.includes(resource) ? "exhausted" : "",
    ]),
  );
  const table = formatTable(["user", "resource", { right: "used" }, { right: "limit" }, ""], rows);
  const share =
    'A resource is "exhausted" below its limit if the user has three times as much as a shard or this node has left.';
  const isAny = users.some(({ exhausted }) => exhausted.length > 0);
  return [
    table,
    "Connections, readers and subscriptions are counted on this node only.",
    ...(isAny ? [share] : []),
  ].join("\n");
}

const noUsers = "no users besides admin; add one with: quipu user add NAME --write PREFIX";

/** Prints a new token. Standard output gets only the token, so that scripts can capture it. */
function printToken(output: OutputForm, answer: UserToken, otherwise: string): void {
  const { name, token } = answer;
  printResult(output, answer, () => token ?? otherwise);
  if (token === null || output === "json") return;
  process.stderr.write(`This is the token for ${name}. Store it now, because it is not shown again.\n`);
}

function describeList({ users }: UserList): string {
  if (users.length === 0) return noUsers;
  const show = (prefixes: readonly string[]): string =>
    prefixes.map((prefix) => (prefix === "" ? "*" : prefix)).join(", ") || "-";
  return formatTable(
    ["user", "reads", "writes", "rules", "admin", { right: "tokens" }],
    users.map(({ name, read, write, rules, isAdmin, tokens }) => [
      ...[name, show([...new Set([...read, ...write, ...rules])]), show(write), show(rules)],
      ...[isAdmin ? "yes" : "no", String(tokens)],
    ]),
  );
}

function parsePrefixes(text: string): readonly string[] {
  const prefixes = text.split(",").map((prefix) => prefix.trim());
  if (prefixes.includes("")) throw new InvalidArgumentError("a prefix is empty; use '*' for all keys");
  const wrong = prefixes.find((prefix) => prefix !== "*" && prefix.includes("*"));
  if (wrong !== undefined) throw new InvalidArgumentError(`${wrong} is not a prefix: write it without *`);
  return prefixes.map((prefix) => (prefix === "*" ? "" : prefix));
}
