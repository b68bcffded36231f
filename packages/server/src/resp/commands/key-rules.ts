/** The commands on the rule for one key: `Q.RULE SET|DEL key EXACT`, and the short form `Q.BOUND`. */
import {
  type CommandArguments,
  formatInteger,
  isWord,
  keyAt,
  nameAt,
  type OperationCommand,
  operationRows,
  type Plan,
} from "@quipu/state/redis";
import { keyRuleSyntax, readKeyRuleWords, sayingNothing } from "../../rules/rule-words.ts";

function planSet(args: CommandArguments, database: number, keyIndex: number, from: number): Plan {
  const change = readKeyRuleWords(args, from);
  return { operation: { type: "setKeyRule", database, key: keyAt(args, keyIndex), change }, format: formatInteger };
}

export const keyRuleCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    name: "q.bound",
    syntax: `key ${keyRuleSyntax}`,
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Shorthand for Q.RULE SET key EXACT; returns minimum, maximum, value and window end",
    plan: (args, { database }) => planSet(args, database, 1, 2),
  },
]);

/** Unlike the forms for prefixes, these are ordinary operations on a key. */
const exactForms = operationRows("quipu", [
  {
    name: "q.rule|set",
    syntax: `key EXACT ${keyRuleSyntax}`,
    flags: ["write", "denyoom", "fast"],
    since: "1.0.0",
    summary: "Change one key's rule",
    plan(args, { database }) {
      if (args.length === 4)
        throw sayingNothing(`${keyRuleSyntax} (in Q.TRANSACTION, prefix it with *n, its word count)`);
      return planSet(args, database, 2, 4);
    },
  },
  {
    name: "q.rule|del",
    syntax: "key EXACT",
    flags: ["write", "fast"],
    since: "1.0.0",
    summary: "Delete one key's rule",
    plan: (args, { database }) => ({
      operation: { type: "deleteKeyRule", database, key: keyAt(args, 2) },
      format: formatInteger,
    }),
  },
]);

/** Returns the command if the words from `at` on are `Q.RULE SET|DEL key EXACT`. */
export function exactFormAt(args: CommandArguments, at: number): OperationCommand | undefined {
  const word = args[at + 3];
  if (word === undefined || !isWord(word, "exact")) return undefined;
  return exactForms.find(({ name }) => name === `${nameAt(args, at)}|${nameAt(args, at + 1)}`);
}
