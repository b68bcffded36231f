/** Builds the rows of the command table for the commands that the server runs itself, and for those with subcommands. */
import type { RespWriter } from "@quipu/protocol";
import { arityOf, type CommandDescription } from "@quipu/state/redis";
import type { CommandAction, CommandEntry } from "./connection-interface.ts";

/** The fields that Quipu's own commands have in common. */
export const ownCommand = { group: "quipu", since: "1.0.0" } as const;

/** A row that may leave out the fields `Shared`. `run` is short for an action of the type "local". */
type ShortRow<Shared extends keyof CommandDescription> = Omit<CommandDescription, Shared | "arity" | "complexity"> &
  Partial<CommandDescription> &
  ({ readonly action: CommandAction } | Pick<Extract<CommandAction, { type: "local" }>, "run">);

/** Completes rows with the fields of `shared`. By default the arity follows from the syntax, and the complexity is O(1). */
export function commandRows<Shared extends Exclude<keyof CommandDescription, "name">>(
  shared: Pick<CommandDescription, Shared>,
  rows: readonly ShortRow<NoInfer<Shared>>[],
): readonly CommandEntry[] {
  return rows.map((short) => {
    const row = { ...shared, ...short } as ShortRow<never>;
    const defaults = { arity: arityOf(row), complexity: "O(1)" };
    if ("action" in row) return { ...defaults, ...row };
    const { run, ...description } = row;
    return { ...defaults, ...description, action: { type: "local", run } };
  });
}

/** The action of a command that replies by itself, and starts only when the connection's earlier commands are answered. */
export function inTurn(run: Extract<CommandAction, { type: "flow" }>["run"]): CommandAction {
  return { type: "flow", mustWait: ({ pendingOrdered }) => pendingOrdered > 0, run };
}

type Head = Pick<CommandEntry, "name" | "group" | "since" | "summary">;

/**
 * Builds the row of a command with subcommands, and adds HELP, which lists them. `run` replies to the command without a
 * subcommand, if that is allowed (COMMAND).
 */
export function container(
  head: Head & Partial<Pick<CommandEntry, "arity" | "flags" | "categories">>,
  subcommands: readonly CommandEntry[],
  run?: (reply: RespWriter) => void,
): CommandEntry {
  const help: CommandEntry = {
    name: `${head.name}|help`,
    arity: 2,
    flags: ["loading", "stale"],
    group: head.group,
    ...(head.categories === undefined || run === undefined ? {} : { categories: head.categories }),
    since: head.group === "quipu" ? head.since : "5.0.0",
    summary: "Print this help",
    complexity: "O(1)",
    action: {
      type: "local",
      run(_, __, reply) {
        const lines = helpOf(head.name, all);
        reply.arrayHeader(lines.length);
        for (const line of lines) reply.simpleString(line);
      },
    },
  };
  const all = [...subcommands, help];
  return {
    arity: -2,
    flags: [],
    // The subcommands have categories.
    categories: [],
    complexity: "Depends on the subcommand",
    ...head,
    action: { type: "container", subcommands: all, ...(run === undefined ? {} : { run }) },
  };
}

function helpOf(name: string, subcommands: readonly CommandEntry[]): readonly string[] {
  return [
    `${name.toUpperCase()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:`,
    ...subcommands.flatMap((entry) => [
      `${entry.name.slice(name.length + 1).toUpperCase()} ${entry.syntax ?? ""}`.trimEnd(),
      `    ${entry.summary}.`,
    ]),
  ];
}
