/** Commands with subcommands, such as CLIENT and CONFIG. Their HELP is made of the rows of the subcommands. */
import type { RespWriter } from "@quipu/protocol";
import type { CommandEntry } from "./connection-interface.ts";

type Head = Pick<CommandEntry, "name" | "group" | "since" | "summary">;

/**
 * Builds the row of a command with subcommands, and adds HELP. `run` replies to the command without a subcommand, if
 * that is allowed (COMMAND).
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
    since: "5.0.0",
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
