/** The commands that read the windows of keys under KEEP: `Q.WINDOWS use:{acme} AFTER 2027-02-01 UNTIL 2027-03-01`. */
import { array, integer, type OutcomeValue } from "@quipu/tables/common/outcome";
import { allWindows, type WindowRange } from "../access/window-history.ts";
import {
  type CommandArguments,
  integerAt,
  keyAt,
  keywordAt,
  Refusal,
  requireOptionValue,
  syntaxError,
} from "./arguments.ts";
import { cursorAt } from "./keys.ts";
import { formatBulk, formatByContext, formatInteger, writeReply } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext, type ShowOutcome } from "./rows.ts";
import { timeAt, timesFrom } from "./times.ts";

export const rangeSyntax = "[AFTER time] [UNTIL time]";

/** Parses {@link rangeSyntax}, from index `from` to the end. */
export function rangeFrom(args: CommandArguments, from: number): WindowRange {
  const { AFTER: afterMs = allWindows.afterMs, UNTIL: untilMs = allWindows.untilMs } = timesFrom(args, from, [
    "AFTER",
    "UNTIL",
  ]);
  return inOrder({ afterMs, untilMs });
}

/** Swapped times would select nothing, and look like a month without usage. */
function inOrder(range: WindowRange): WindowRange {
  if (range.afterMs <= range.untilMs) return range;
  throw new Refusal("ERR AFTER is later than UNTIL, so no window can end between them; swap the two times");
}

/** About 3 ms with the reply. A write takes several turns of the event loop, and waits for a page in each of them. */
export const windowScanCountDefault = 128;

function planScan(args: CommandArguments, { database }: PlanContext): Plan {
  const cursor = cursorAt(args, 1);
  let [range, count, pattern] = [allWindows, windowScanCountDefault, null as Uint8Array | null];
  for (let at = 2; at < args.length; at += 2) {
    const [option, value] = [keywordAt(args, at), requireOptionValue(args, at)];
    if (option === "MATCH") pattern = args[value] as Uint8Array;
    else if (option === "COUNT") count = integerAt(args, value);
    else if (option === "AFTER") range = { ...range, afterMs: timeAt(args, value) };
    else if (option === "UNTIL") range = { ...range, untilMs: timeAt(args, value) };
    else throw syntaxError();
  }
  if (count < 1) throw syntaxError();
  return {
    operation: { type: "scan", database, cursor, count, pattern, range: inOrder(range) },
    format: formatByContext,
    show: showPage,
  };
}

/** The cursor is a string, as for SCAN. */
const showPage: ShowOutcome = (reply, outcome) => {
  const [cursor = integer(0), keys = array([])]: readonly OutcomeValue[] =
    outcome.type === "array" ? outcome.items : [];
  reply.arrayHeader(2);
  writeReply(reply, cursor, formatBulk);
  writeReply(reply, keys, formatInteger);
};

export const windowCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    name: "q.windows",
    syntax: `key ${rangeSyntax}`,
    flags: ["readonly"],
    since: "1.0.0",
    summary: "List a counter's usage in each kept window, and which are final",
    complexity: "O(N) where N is the number of its windows",
    plan: (args, { database }) => ({
      operation: { type: "windows", database, key: keyAt(args, 1), range: rangeFrom(args, 2) },
      format: formatInteger,
    }),
  },
  {
    name: "q.windowscan",
    syntax: `cursor [MATCH pattern] [COUNT count] ${rangeSyntax}`,
    flags: ["readonly"],
    since: "1.0.0",
    summary: "Iterate over the windows of many counters",
    complexity: "O(N) for a complete iteration, where N is the number of keys",
    plan: planScan,
  },
]);
