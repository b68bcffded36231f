/** `Q.PLANS` manages the plans of a prefix, and `Q.USAGE` reads their invoices (docs/reference/plans.md). */
import { messageOf, resultItems } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { type CommandArguments, isWord, keywordAt, Refusal, requireOptionValue, syntaxError } from "@quipu/state/redis";
import { applyPlans, deletePlans, listPlans, readPlans } from "../../plans/apply-plans.ts";
import { topRefused, usagePage, type UsagePort } from "../../plans/usage.ts";
import { commandRows, container } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { handlerOf } from "../base/deferred-reply.ts";
import { replying } from "../base/item-reply.ts";

/** Longer than any prefix, name or time. */
const wordBytesMax = 256;

function wordAt(args: CommandArguments, index: number): string {
  const word = args[index] as Uint8Array;
  if (word.length <= wordBytesMax) return decodeUtf8(word);
  throw new Refusal(`ERR argument ${index} is longer than ${wordBytesMax} bytes`);
}

/** True if the command ends with this word, after its one argument. */
function hasFlag(args: CommandArguments, word: string): boolean {
  if (args.length > 4 || (args.length === 4 && !isWord(args[3] as Uint8Array, word))) throw syntaxError();
  return args.length === 4;
}

function optionsFrom<const Name extends string>(
  args: CommandArguments,
  from: number,
  names: readonly Name[],
): Partial<Record<Name, string>> {
  const options: Partial<Record<Name, string>> = {};
  for (let at = from; at < args.length; at += 2) {
    const name = names.find((each) => each.toUpperCase() === keywordAt(args, at));
    if (name === undefined || name in options) throw syntaxError();
    options[name] = wordAt(args, requireOptionValue(args, at));
  }
  return options;
}

function fileAt(args: CommandArguments): unknown {
  const json = args[2] as Uint8Array;
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(json));
  } catch (error) {
    const reason = messageOf(error).replaceAll(/\p{Cc}/gu, " ");
    throw new Refusal(`ERR the plans are not JSON (${reason}); to apply YAML, use quipu plans apply`);
  }
}

const topOf = (text: string | undefined): number | undefined =>
  text === undefined ? undefined : /^\d+$/.test(text) ? Number(text) : Number.NaN;

const portOf = (connection: RespConnection): UsagePort => ({
  replica: handlerOf(connection),
  clock: connection.server.clock,
  isAbandoned: () => connection.client.isClosed,
});

const ofPlans = { group: "quipu", since: "2.0.0" } as const;
const admin = ["admin", "write", "denyoom", "no_multi"] as const;
const reading = ["readonly", "no_multi"] as const;

export const planCommands: readonly CommandEntry[] = [
  container(
    { name: "q.plans", ...ofPlans, summary: "Manage the plans of a prefix" },
    commandRows(ofPlans, [
      {
        name: "q.plans|apply",
        syntax: "json [PREVIEW]",
        flags: admin,
        summary: "Apply a plans file in one write, and return what changes for whom",
        complexity: "O(1) to change sizes and rates; otherwise O(N) where N is the number of keys, read in slices",
        action: replying(({ server }, args, database) =>
          applyPlans(server, database, fileAt(args), { preview: hasFlag(args, "preview") }).then((changes) =>
            JSON.stringify(changes),
          ),
        ),
      },
      {
        name: "q.plans|get",
        syntax: "prefix",
        flags: reading,
        summary: "Get the plans of a prefix as JSON, or null",
        action: replying((connection, args, database) =>
          readPlans(portOf(connection), database, wordAt(args, 2)).then((file) => file && JSON.stringify(file)),
        ),
      },
      {
        name: "q.plans|list",
        flags: reading,
        summary: "List the prefixes that have plans",
        complexity: "O(N) where N is the number of rules",
        action: replying(async ({ server, client: { user } }, _, database) =>
          (await listPlans(server, database)).filter((prefix) => user?.mayRead(encodeUtf8(prefix)) !== false),
        ),
      },
      {
        name: "q.plans|del",
        syntax: "prefix [FORCE]",
        flags: admin,
        summary: "Delete plans that have no customers, and the rules of their limits",
        complexity: "O(N) where N is the number of keys, read in slices",
        action: replying(({ server }, args, database) =>
          deletePlans(server, database, wordAt(args, 2), { force: hasFlag(args, "force") }).then(Number),
        ),
      },
      {
        name: "q.plans|refused",
        syntax: "prefix [LIMIT name] [TOP count]",
        flags: reading,
        summary: "Rank the customers whom unenforced limits would have refused",
        complexity: "O(N) where N is the number of keys, read in slices",
        action: replying((connection, args, database) => {
          const { limit, top } = optionsFrom(args, 3, ["limit", "top"]);
          const ranked = topRefused(portOf(connection), { database, prefix: wordAt(args, 2), limit, top: topOf(top) });
          return ranked.then((rows) => rows.map((row) => resultItems("wouldHaveRefused", row)));
        }),
      },
    ]),
  ),
  ...commandRows(ofPlans, [
    {
      name: "q.usage",
      syntax:
        "prefix [PERIOD month] [AFTER time] [UNTIL time] [CUSTOMER name] [LIMIT name] [TOP count] [CURSOR cursor]",
      flags: reading,
      summary: "List each customer's included usage, paid usage and debt in a period, or rank the customers",
      complexity: "O(N) for a complete iteration or a ranking, where N is the number of keys",
      action: replying((connection, args, database) => {
        const names = ["period", "after", "until", "customer", "limit", "top", "cursor"] as const;
        const { cursor, top, ...options } = optionsFrom(args, 2, names);
        const query = { database, prefix: wordAt(args, 1), ...options, top: topOf(top) };
        return usagePage(portOf(connection), query, cursor).then((page) => [
          page.cursor ?? "0",
          page.rows.map((row) => resultItems("usage", { ...row, isFinal: Number(row.isFinal) })),
        ]);
      }),
    },
  ]),
];
