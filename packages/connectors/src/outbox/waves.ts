/**
 * Groups commands into waves that can be sent together, so that commands on the same key run in the order of their
 * rows.
 *
 * The commands of one wave are in flight at the same time, and some may have to be retried. So a wave has only commands
 * whose order does not matter: those on different keys, and additions in the same direction. An increase must precede a
 * later decrease: with a lower bound, the other order would be refused.
 */
import type { Int64 } from "@quipu/core";
import type { Operation } from "@quipu/state";
import { type CommandArguments, hasArity, isWord, keyIndexes, nameAt, Refusal } from "@quipu/state/redis";
import { findCommand } from "quipudb/resp/commands/command-table";
import { planOperation } from "quipudb/resp/commands/operation-words";
import { readTransaction, strictTransactionName } from "quipudb/resp/commands/strict-transaction";

type Use = "up" | "down" | "other";

/** A key of a command, and the kind of its use. The key is Latin-1 text, which is exact for all bytes. */
export interface KeyUse {
  readonly key: string;
  readonly use: Use;
}

export type Access = readonly KeyUse[];

const additions: ReadonlySet<string> = new Set(["incr", "incrby", "decr", "decrby", "hincrby"]);

/** Returns the keys that a command uses. An invalid command has none, because the server refuses it. */
export function accessOf(words: CommandArguments): Access {
  const { entry } = findCommand(words);
  if (entry === undefined || !hasArity(entry, words.length)) return [];
  try {
    const deltas = deltasOf(words);
    return keyIndexes(entry, words).map((index, keyNumber) => {
      const delta = deltas?.[keyNumber];
      const key = Buffer.from(words[index] ?? []).toString("latin1");
      return { key, use: delta === undefined ? "other" : delta < 0 ? "down" : "up" };
    });
  } catch (error) {
    if (error instanceof Refusal) return [];
    throw error;
  }
}

/** Returns the amount that a command adds to each of its keys, or undefined if it also does something else. */
function deltasOf(words: CommandArguments): readonly Int64[] | undefined {
  const operations = operationsOf(words);
  const deltas = operations.flatMap((operation) => (operation.type === "add" ? [operation.delta] : []));
  return deltas.length === operations.length ? deltas : undefined;
}

function operationsOf(words: CommandArguments): readonly Operation[] {
  if (additions.has(nameAt(words, 0) ?? "")) return [planOperation(words, 0).operation];
  if (!isWord(words[0] as Uint8Array, strictTransactionName)) return [];
  const { conditions, operations } = readTransaction(words, 1, 0).command;
  return conditions.length === 0 ? operations : [];
}

const uses: readonly Use[] = ["up", "down", "other"];

/** Puts each item into the first wave in which its order is right. */
export function wavesOf<Item extends { readonly access: Access }>(
  items: readonly Item[],
): readonly (readonly Item[])[] {
  /** For each key, the index of the last wave with each kind of use; -1 if there is none. */
  const lasts = new Map<string, Record<Use, number>>();
  const waves: Item[][] = [];
  for (const item of items) {
    let wave = 0;
    for (const { key, use } of item.access) {
      const last = lasts.get(key);
      if (last === undefined) continue;
      for (const other of uses) if (other !== use || use === "other") wave = Math.max(wave, last[other] + 1);
    }
    for (const { key, use } of item.access) {
      const last = lasts.get(key) ?? { up: -1, down: -1, other: -1 };
      lasts.set(key, last);
      last[use] = Math.max(last[use], wave);
    }
    (waves[wave] ??= []).push(item);
  }
  return waves;
}
