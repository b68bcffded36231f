/** `Q.IMPORT`, with which `quipu import` loads a complete export (docs/design/export.md#importing). */
import { ByteReader, unlessMalformed } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { changeRules, presentMsOf, submit } from "@quipu/shard";
import {
  decodeRules,
  groupedByPlans,
  itemsOf,
  numberOf,
  type Operation,
  readOperation,
  type Rule,
  withImportedPlans,
} from "@quipu/state";
import { type CommandArguments, Refusal } from "@quipu/state/redis";
import { errorOf } from "../../common/outcome-values.ts";
import { checkPrefix, readRuleWords } from "../../rules/rule-words.ts";
import { commandRows, container } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { handlerOf } from "../base/deferred-reply.ts";
import { replying } from "../base/item-reply.ts";
import { withRule } from "./rules.ts";

const importedTypes: readonly Operation["type"][] = ["importSlot", "importShared", "loadScript"];
/** The most operations of one request: one for each slot. */
const operationsMax = 16_384;

const malformed = (): Refusal => new Refusal("ERR this is not what quipu import sends");

function operationsIn(bytes: Uint8Array): readonly Operation[] {
  // The operations keep views, and the connection uses its buffer again.
  const reader = new ByteReader(new Uint8Array(bytes));
  const operations: Operation[] = [];
  while (reader.remaining > 0) {
    const operation = unlessMalformed(() => readOperation(reader));
    if (
      operation === undefined ||
      !importedTypes.includes(operation.type) ||
      operations.push(operation) > operationsMax
    )
      throw malformed();
  }
  return operations;
}

function jsonIn(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(decodeUtf8(bytes));
  } catch {
    throw malformed();
  }
}

function importEntries(connection: RespConnection, args: CommandArguments): Promise<readonly (readonly number[])[]> {
  const handler = handlerOf(connection);
  const answers = operationsIn(args[2] as Uint8Array).map(async (operation) => {
    const { outcome } = await submit(handler, operation);
    if (outcome.type === "error") throw errorOf(outcome);
    return outcome.type === "array" ? itemsOf(outcome).map(numberOf) : [];
  });
  // A retry must not overtake operations that are still on their way.
  return Promise.allSettled(answers).then(() => Promise.all(answers));
}

/** Takes rules in their stored form, then pairs of a prefix and the words of `Q.RULE SET`. */
function importRules({ server, client }: RespConnection, args: CommandArguments): Promise<number> {
  const { database } = client;
  const stored = unlessMalformed(() => decodeRules(new Uint8Array(args[2] as Uint8Array)))?.rules;
  if (stored === undefined || args.length % 2 === 0) throw malformed();
  const { books, others } = groupedByPlans(stored.map((rule) => ({ ...rule, database })));
  const changes = books.map(({ book, own }) => withImportedPlans(book, own));
  const nowMs = presentMsOf(server.replica);
  for (const rule of others)
    changes.push((present) => withRule(present, rule, { properties: rule, window: undefined }, nowMs));
  let force = false;
  for (let at = 3; at < args.length; at += 2) {
    const prefix = new Uint8Array(args[at] as Uint8Array);
    checkPrefix(decodeUtf8(prefix));
    const words = readRuleWords(
      decodeUtf8(args[at + 1] as Uint8Array)
        .split(" ")
        .map(encodeUtf8),
      0,
      nowMs,
    );
    force ||= words.force;
    changes.push((present) => withRule(present, { database, prefix }, words, nowMs));
  }
  const change = (present: readonly Rule[]): readonly Rule[] => changes.reduce((all, each) => each(all), present);
  return changeRules(server, { database, change, force }).then(Number);
}

const ofImport = { group: "quipu", since: "2.0.0" } as const;
const flags = ["admin", "write", "denyoom", "no_multi"] as const;

export const importCommands: readonly CommandEntry[] = [
  container(
    { name: "q.import", ...ofImport, summary: "Load a complete export; only for quipu import" },
    commandRows(ofImport, [
      {
        name: "q.import|entries",
        syntax: "bytes",
        flags,
        summary: "Add the entries that don't exist, and list the others",
        complexity: "O(N) where N is the number of entries",
        action: replying(importEntries),
      },
      {
        name: "q.import|rules",
        syntax: "bytes [prefix properties [prefix properties ...]]",
        flags,
        summary: "Set rules and plans in one change",
        complexity: "O(N) where N is the number of rules",
        action: replying(importRules),
      },
      {
        name: "q.import|users",
        syntax: "json",
        flags,
        summary: "Add the users that don't exist, and return their number",
        complexity: "O(N) where N is the number of users",
        action: replying(({ server }, args) => server.users.import(jsonIn(args[2] as Uint8Array))),
      },
    ]),
  ),
];
