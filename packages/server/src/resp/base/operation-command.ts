/**
 * Builds the rows of the command table for commands that are one operation. Arity and key positions are derived from
 * the syntax.
 */
import type { CommandOf } from "./command.ts";
import { type CommandArgument, leastWords, readSyntax } from "./command-syntax.ts";
import type { CommandEntry } from "./connection-interface.ts";
import type { PlanCommand } from "./plan.ts";

type Derived = "arity" | "keys" | "group" | "complexity" | "action";

export interface OperationRow extends Omit<CommandEntry, Derived>, Partial<Pick<CommandEntry, "group" | "complexity">> {
  readonly plan: PlanCommand;
}

/** Completes the rows. `group` is the default for rows that name none. */
export function operationRows(group: CommandEntry["group"], rows: readonly OperationRow[]): readonly CommandEntry[] {
  return rows.map(({ plan, ...row }) => {
    const all = readSyntax(row.syntax ?? "");
    /** Index of the first argument: the name of a subcommand has two words. */
    const first = row.name.includes("|") ? 2 : 1;
    const words = first + leastWords(all);
    const isOpen = all.some(({ isOptional, isMultiple }) => isOptional || isMultiple);
    const keys = keysIn(all, first);
    return {
      group,
      complexity: "O(1)",
      ...row,
      arity: isOpen ? -words : words,
      ...(keys === undefined ? {} : { keys }),
      action: { type: "state", plan },
    };
  });
}

/**
 * Derives the key positions. Keys come before all other arguments: one, two, or any number, perhaps each with its
 * value.
 */
function keysIn([argument, next]: readonly CommandArgument[], first: number): CommandOf<unknown>["keys"] {
  if (argument?.type === "block" && argument.parts[0]?.type === "key") return [first, -1, argument.parts.length];
  if (argument?.type !== "key") return undefined;
  return argument.isMultiple ? [first, -1, 1] : [first, next?.type === "key" ? first + 1 : first, 1];
}
