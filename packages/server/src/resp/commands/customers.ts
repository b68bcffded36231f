/** The commands on all keys of a customer, which is written as a prefix and a hash tag: `Q.PERIOD use:{acme} EVERY month`. */
import { namedResult } from "@quipu/core";
import {
  bookLimits,
  bytesOf,
  decodeWindow,
  grantLimits,
  isCustomerName,
  itemsOf,
  type OutcomeValue,
} from "@quipu/state";
import {
  type CommandArguments,
  formatByContext,
  formatInteger,
  keyAt,
  type OperationCommand,
  operationRows,
  rangeFrom,
  rangeSyntax,
  Refusal,
  type ShowOutcome,
  textAt,
  writeReply,
} from "@quipu/state/redis";
import { readPeriodWords, windowText } from "../../rules/rule-words.ts";

function customerAt(args: CommandArguments): Uint8Array {
  const name = keyAt(args, 1);
  if (isCustomerName(name)) return name;
  const { customerPrefixBytesMax, customerBytesMax } = bookLimits;
  throw new Refusal(
    `ERR ${textAt(args, 1)} is not a customer; use a hash tag with an optional prefix, such as {acme} or use:{acme} (at most ${customerPrefixBytesMax} bytes before the tag, and ${customerBytesMax} in total)`,
  );
}

function idAt(args: CommandArguments): Uint8Array {
  const id = args[2] as Uint8Array;
  if (id.length > 0 && id.length <= grantLimits.idBytesMax) return id;
  throw new Refusal(`ERR the id of a new period must be 1 to ${grantLimits.idBytesMax} bytes`);
}

/** Returns the words that follow EVERY for the `period` in the outcome of Q.CUSTOMER, or null if there is none. */
export function periodText(period: OutcomeValue | undefined): string | null {
  const window = period?.type === "bytes" ? decodeWindow(bytesOf(period)) : null;
  return window && windowText(window);
}

const showCustomer: ShowOutcome = (reply, outcome) => {
  const items = itemsOf(outcome);
  const { period } = namedResult("customer", items);
  const text = periodText(period);
  reply.arrayHeader(items.length);
  for (const item of items) {
    if (item === period && text !== null) reply.bulkText(text);
    else writeReply(reply, item, formatInteger);
  }
};

/** They name no keys, so no transaction over shards can have them. `no_multi` makes one shard refuse the same. */
const ofCustomer = { since: "1.0.0", complexity: "O(N) where N is the number of the customer's keys" };

export const customerCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    ...ofCustomer,
    name: "q.period",
    syntax: "key EVERY window [ZONE zone] [FROM date]",
    flags: ["write", "denyoom", "no_multi"],
    summary: "Set one billing period for all of a customer's windowed keys",
    plan: (args, { database }) => ({
      operation: { type: "setPeriod", database, key: customerAt(args), period: readPeriodWords(args, 2) },
      format: formatInteger,
    }),
  },
  {
    ...ofCustomer,
    name: "q.newperiod",
    syntax: "key id",
    flags: ["write", "denyoom", "no_multi"],
    summary: "Close a customer's windows and start the next period, once per ID",
    plan: (args, { database }) => ({
      operation: { type: "newPeriod", database, key: customerAt(args), id: idAt(args) },
      format: formatInteger,
    }),
  },
  {
    ...ofCustomer,
    name: "q.customer",
    syntax: `key ${rangeSyntax}`,
    flags: ["readonly", "no_multi"],
    summary: "Show a customer's period, keys, limits, grants and windows",
    plan: (args, { database }) => ({
      operation: { type: "customer", database, key: customerAt(args), range: rangeFrom(args, 2) },
      format: formatByContext,
      show: showCustomer,
    }),
  },
  {
    ...ofCustomer,
    name: "q.erase",
    syntax: "key",
    flags: ["write", "no_multi"],
    summary: "Delete a customer's keys, grants, rules, windows and period",
    plan: (args, { database }) => ({
      operation: { type: "erase", database, key: customerAt(args) },
      format: formatInteger,
    }),
  },
]);
