/** `quipu user …`: manages users, their rights and their limits. */
import { QuipuError } from "@quipu/core";
import { formatTable } from "@quipu/platform/terminal/table";
import { Command, InvalidArgumentError } from "commander";
import { type Resource, resources, wordOf } from "quipudb/common/user-limits";
import type { LimitsOfUser, UserEnded, UserList, UserToken, UserUsage } from "quipudb/http/users";
import { askNode, type NodeOptions, type OutputForm, printResult, withNodeOptions } from "./output.ts";

interface AddOptions extends NodeOptions {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly rules?: readonly string[];
  readonly admin?: boolean;
}

export function userCommand(): Command {
  const command = new Command("user").description("add, list, limit and remove users").addHelpText(
    "after",
    `
The servers need --admin-secret-file. Its content is the token of the user admin: set it as QUIPU_TOKEN to run these commands. Changes
take effect on all nodes within a second, also for open connections.

Examples:
  quipu user add shop --write stock:,cart:           # prints the token of shop
  quipu user add reports --read '*'
  quipu user add prometheus                          # may read the metrics, but no keys
  quipu user usage                                   # what each user has
  quipu user limit shop keys=1000000 connections=200
  redis-cli --user shop --pass TOKEN INCR stock:7`,
  );
  const subcommands = [addCommand, listCommand, usageCommand, limitCommand, endCommand, renewCommand, removeCommand];
  for (const subcommand of subcommands) command.addCommand(subcommand());
  return command;
}

function common(name: string, description: string): Command {
  return withNodeOptions(new Command(name).description(description));
}

const pathOf = (name: string): string => `/v1/users/${encodeURIComponent(name)}`;

function addCommand(): Command {
  return common("add", "add a user, or replace all rights of one")
    .argument("<NAME>", "name of the user")
    .option(
      "--read <PREFIXES>",
      "keys that the user may read, by prefix, separated by commas; '*' for all",
      parsePrefixes,
    )
    .option("--write <PREFIXES>", "keys that the user may change and read", parsePrefixes)
    .option(
      "--rules <PREFIXES>",
      "keys that the user may give rules of their own, such as a limit, and read",
      parsePrefixes,
    )
    .option("--admin", "the user may do everything, also change the cluster and its users")
    .action(
      async (name: string, { endpoint, output, read = [], write = [], rules = [], admin = false }: AddOptions) => {
        const rights = { read, write, rules, isAdmin: admin };
        const { users } = await askNode<UserList>(endpoint, "GET", "/v1/users");
        // A new user without rights can read the metrics. For an existing one, the flags were probably forgotten.
        if (read.length + write.length + rules.length === 0 && !admin && users.some((user) => user.name === name)) {
          throw new QuipuError(
            "INVALID_ARGUMENT",
            `${name} exists, and would have no rights: give --read, --write, --rules or --admin`,
          );
        }
        const before = describeList({ users: users.filter((user) => user.name === name) });
        const answer = await askNode<UserToken>(endpoint, "PUT", pathOf(name), rights);
        printToken(
          output,
          answer,
          `the rights of ${name} are replaced; the token stays the same. They were:\n${before}`,
        );
      },
    );
}

function renewCommand(): Command {
  return common("rotate", "create another token for a user; the one before stays valid until the next time")
    .argument("<NAME>", "name of the user")
    .action(async (name: string, { endpoint, output }: NodeOptions) => {
      const answer = await askNode<UserToken>(endpoint, "POST", `${pathOf(name)}:rotate`, {});
      printToken(output, answer, "");
    });
}

function removeCommand(): Command {
  return common("remove", "remove a user")
    .argument("<NAME>", "name of the user")
    .action(async (name: string, { endpoint, output }: NodeOptions) => {
      await askNode(endpoint, "DELETE", pathOf(name));
      printResult(output, { name }, () => `${name} is removed`);
    });
}

function listCommand(): Command {
  return common("list", "list the users and their rights").action(async ({ endpoint, output }: NodeOptions) => {
    const list = await askNode<UserList>(endpoint, "GET", "/v1/users");
    printResult(output, list, () => describeList(list));
  });
}

/** The timeout of a request that scans all keys or holds. */
const searchMs = 600_000;

function usageCommand(): Command {
  return common("usage", "show what each user has, and its limits; this looks at every key").action(
    async ({ endpoint, output }: NodeOptions) => {
      const usage = await askNode<UserUsage>(endpoint, "GET", "/v1/usage", undefined, searchMs);
      printResult(output, usage, () => describeUsage(usage));
    },
  );
}

type LimitChanges = Readonly<Partial<Record<Resource, number | null>>>;

function limitCommand(): Command {
  return common("limit", "set or remove limits of a user; the others stay as they are")
    .argument("<NAME>", "name of the user")
    .argument("<RESOURCE=NUMBER...>", `${resources.map(wordOf).join(", ")}; "none" removes a limit`, parseLimit)
    .addHelpText(
      "after",
      `
Connections, readers and subscriptions count on each node, the others in the whole cluster. Those are checked twice a second, or less often if there are
many keys, so a user can pass them by what it adds meanwhile. A user at a limit gets OVERLOADED for whatever would take more.`,
    )
    .action(async (name: string, changes: LimitChanges, { endpoint, output }: NodeOptions) => {
      const path = `${pathOf(name)}/limits`;
      const answer = await askNode<LimitsOfUser>(endpoint, "PATCH", path, changes);
      const set = resources.flatMap((each) =>
        each in answer.limits ? [`${wordOf(each)}=${answer.limits[each]}`] : [],
      );
      printResult(output, answer, () => `limits of ${name}: ${set.join(" ") || "none"}`);
    });
}

function parseLimit(text: string, earlier: LimitChanges = {}): LimitChanges {
  const [, word, value] = /^([^=]*)=(\d{1,15}|none)$/.exec(text) ?? [];
  if (value === undefined) throw new InvalidArgumentError("write a limit as keys=1000000, or keys=none");
  const resource = resources.find((each) => wordOf(each) === word);
  if (resource === undefined) throw new InvalidArgumentError(`the resources are ${resources.map(wordOf).join(", ")}`);
  return { ...earlier, [resource]: value === "none" ? null : Number(value) };
}

interface EndOptions extends NodeOptions {
  readonly sessions?: boolean;
  readonly connections?: boolean;
  readonly holds?: boolean;
}

function endCommand(): Command {
  return common("kill", "end the sessions, connections or holds of a user; it can make new ones")
    .argument("<NAME>", "name of the user")
    .option("--sessions", "end its SDK sessions; calls whose reply was lost end with an unknown outcome")
    .option("--connections", "close its connections on all nodes, with their readers of events and waits for locks")
    .option(
      "--holds",
      "release all open holds whose ids and counters have its prefixes; they cannot be settled any more",
    )
    .action(async (name: string, { endpoint, output, ...wanted }: EndOptions) => {
      const { sessions = false, connections = false, holds = false } = wanted;
      if (!sessions && !connections && !holds) {
        throw new QuipuError("INVALID_ARGUMENT", "say what to end: --sessions, --connections or --holds");
      }
      const body = { sessions, connections, holds };
      const answer = await askNode<UserEnded>(endpoint, "POST", `${pathOf(name)}:kill`, body, searchMs);
      const done = [
        sessions && "its sessions are ended",
        connections && "its connections are closed within a second",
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
      exhausted.includes(resource) ? "gets no more" : "",
    ]),
  );
  const numbers = ["has", "limit"].map((title) => ({ title, align: "right" }) as const);
  const table = formatTable([{ title: "user" }, { title: "resource" }, ...numbers, { title: "" }], rows);
  const share =
    'Below its limit, a user "gets no more" if it has three times as much as a shard or this node has left.';
  const isAny = users.some(({ exhausted }) => exhausted.length > 0);
  return [table, "Connections, readers and subscriptions are those of this node.", ...(isAny ? [share] : [])].join(
    "\n",
  );
}

const noUsers = "there are no users besides admin; add one: quipu user add NAME --write PREFIX";

/** Prints a new token. Standard output gets only the token, so that scripts can capture it. */
function printToken(output: OutputForm, answer: UserToken, otherwise: string): void {
  const { name, token } = answer;
  printResult(output, answer, () => token ?? otherwise);
  if (token === null || output === "json") return;
  process.stderr.write(
    `This is the token of ${name}. It is not shown again: store it where the application finds it.\n`,
  );
}

function describeList({ users }: UserList): string {
  if (users.length === 0) return noUsers;
  const show = (prefixes: readonly string[]): string =>
    prefixes.map((prefix) => (prefix === "" ? "*" : prefix)).join(", ") || "-";
  return formatTable(
    [
      { title: "user" },
      { title: "reads" },
      { title: "writes" },
      { title: "rules" },
      { title: "admin" },
      { title: "tokens", align: "right" },
    ],
    users.map(({ name, read, write, rules, isAdmin, tokens }) => [
      ...[name, show([...new Set([...read, ...write, ...rules])]), show(write), show(rules)],
      ...[isAdmin ? "yes" : "no", String(tokens)],
    ]),
  );
}

function parsePrefixes(text: string): readonly string[] {
  const prefixes = text.split(",").map((prefix) => prefix.trim());
  if (prefixes.includes("")) throw new InvalidArgumentError("a prefix is empty; '*' stands for all keys");
  const wrong = prefixes.find((prefix) => prefix !== "*" && prefix.includes("*"));
  if (wrong !== undefined) throw new InvalidArgumentError(`${wrong} is not a prefix: write it without *`);
  return prefixes.map((prefix) => (prefix === "*" ? "" : prefix));
}
