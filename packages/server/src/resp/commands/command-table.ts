/** The table of all commands, and how to find one by the words of a client. */
import { customerCommands } from "./customers.ts";
import { passCommands } from "./passes.ts";
import { exactFormAt, keyRuleCommands } from "./key-rules.ts";
import {
  type CommandArguments,
  memorySubcommands,
  nameAt,
  objectSubcommands,
  operationCommands,
} from "@quipu/state/redis";
import type { CommandEntry, CommandTable, FoundCommand } from "../base/connection-interface.ts";
import { container } from "../base/command-rows.ts";
import { aclCommands } from "./acl.ts";
import { awaitCommands } from "./await.ts";
import { batchCommands } from "./batch.ts";
import { clientCommands } from "./client.ts";
import { clusterCommands } from "./cluster.ts";
import { configCommands } from "./config.ts";
import { connectionCommands } from "./connection.ts";
import { eventCommands } from "./events.ts";
import { fenceCommands, onceCommands } from "./wrappers.ts";
import { importCommands } from "./import.ts";
import { introspectionCommands } from "./introspection.ts";
import { latencyCommands, slowLogCommands } from "./latency.ts";
import { quipuCommands } from "./quipu.ts";
import { planCommands } from "./plans.ts";
import { ruleCommands } from "./rules.ts";
import { scriptCommands } from "./scripts.ts";
import { serverCommands } from "./server.ts";
import { strictTransactionCommands } from "./strict-transaction.ts";
import { subscribeCommands } from "./subscribe.ts";
import { transactionCommands } from "./transactions.ts";
import { holdInfoCommands } from "./hold-info.ts";
import { historyCommands } from "./history.ts";

export const commandTable: CommandTable = {
  entries: () => byName.values(),
  find: findCommand,
  findByName: (name) => byFullName.get(name.toLowerCase()),
};

/** Commands by name, without subcommands. */
const byName = new Map<string, CommandEntry>(
  [
    ...connectionCommands,
    ...clientCommands,
    ...configCommands,
    ...aclCommands,
    ...serverCommands,
    ...slowLogCommands,
    ...latencyCommands,
    ...introspectionCommands(commandTable),
    ...operationCommands,
    container(
      { name: "object", group: "generic", since: "2.2.3", summary: "Inspect how Redis would store a value" },
      objectSubcommands,
    ),
    container({ name: "memory", group: "server", since: "4.0.0", summary: "Inspect memory usage" }, memorySubcommands),
    ...transactionCommands,
    ...strictTransactionCommands,
    ...onceCommands(commandTable),
    ...fenceCommands(commandTable),
    ...quipuCommands,
    ...ruleCommands,
    ...keyRuleCommands,
    ...planCommands,
    ...importCommands,
    ...customerCommands,
    ...passCommands,
    ...historyCommands,
    ...holdInfoCommands,
    ...eventCommands,
    ...subscribeCommands,
    ...scriptCommands,
    ...batchCommands,
    ...awaitCommands,
    ...clusterCommands,
  ].map((entry) => [entry.name, entry]),
);

/** Commands and subcommands by full name, such as `client|id`. */
const byFullName = new Map<string, CommandEntry>(
  [...byName.values()]
    .flatMap((entry) => (entry.action.type === "container" ? [entry, ...entry.action.subcommands] : [entry]))
    .map((entry) => [entry.name, entry]),
);

export function findCommand(words: CommandArguments): FoundCommand {
  const name = nameAt(words, 0);
  const entry = name === undefined ? undefined : byName.get(name);
  if (entry === undefined || entry.action.type !== "container" || words.length === 1) return { entry };
  const subcommand = nameAt(words, 1);
  const found = subcommand === undefined ? undefined : byFullName.get(`${entry.name}|${subcommand}`);
  return found === undefined ? { entry: undefined, container: entry } : { entry: exactFormAt(words, 0) ?? found };
}
