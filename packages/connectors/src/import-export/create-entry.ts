/** Creates a counter or string in Quipu, unless there is one with this key. */
import { QuipuError } from "@quipu/core";
import { appendCommand } from "@quipu/protocol";
import type { Client, CommandWords, Reply } from "quipudb-client";
import type { ScriptLink } from "./create-field.ts";
import { type Entry, integerOf, isEqual } from "./entry.ts";
import type { BoundedEntry } from "./quipu-reader.ts";
import { different, refused, type Result } from "./result.ts";

export type Target = Pick<Client, "run">;

export interface Targets {
  readonly target: Target;
  /** The connection for scripts. */
  readonly server: ScriptLink;
}

/** Returns a target in the link's database, because the SDK only uses database 0. It may send a command twice. */
export function targetOn(server: ScriptLink): Target {
  const wordOf = (word: CommandWords[number]): string | Uint8Array =>
    word instanceof Uint8Array ? word : String(word);
  return { run: (words) => server.ask((out) => appendCommand(out, words.map(wordOf))) as Promise<Reply> };
}

/**
 * Creates an entry. If `overwrites`, it replaces a different value in Quipu. Most changes of an import come here, so
 * this function creates few promises, which cost memory.
 */
export function create({ target, server }: Targets, entry: Entry, overwrites: boolean): Promise<Result> {
  const { key, value, expiresAtMs } = entry;
  const words: CommandWords =
    expiresAtMs === null
      ? ["SET", key, value, "NX", "GET"]
      : ["SET", key, value, "NX", "GET", "PXAT", String(expiresAtMs)];
  return target.run(words).then(
    (present) => {
      if (present === null) return "created";
      const isSame = present instanceof Uint8Array && isEqual(present, value);
      if (overwrites) return overwrite(target, entry, isSame);
      return isSame ? "unchanged" : different(entry, present);
    },
    (error: unknown) => (isOnlyUp(error) ? createByAdding(server, entry) : refused(entry, error)),
  );
}

export async function overwrite(target: Target, entry: Entry, isSame: boolean): Promise<Result> {
  const { key, value, expiresAtMs } = entry;
  try {
    await target.run(["SET", key, value, ...(expiresAtMs === null ? [] : ["PXAT", String(expiresAtMs)])]);
    return isSame ? "unchanged" : "replaced";
  } catch (error) {
    return refused(entry, error);
  }
}

function isOnlyUp(error: unknown): boolean {
  return error instanceof QuipuError && (error.code === "ONLY_UP" || error.message.includes(": ONLYUP "));
}

const addingScript = `
local present = redis.call('GET', KEYS[1])
if not present then redis.call('INCRBY', KEYS[1], ARGV[1]) end
return present`;

/** Creates a counter under the rule ONLYUP, which allows only additions to create one. Such counters never expire. */
async function createByAdding(server: ScriptLink, entry: Entry): Promise<Result> {
  try {
    if (integerOf(entry.value) === undefined)
      throw new QuipuError("ONLY_UP", "its rule allows only counters that grow");
    const present = await server.ask((out) => appendCommand(out, ["EVAL", addingScript, "1", entry.key, entry.value]));
    if (!(present instanceof Uint8Array)) return "created";
    return isEqual(present, entry.value) ? "unchanged" : different(entry, present);
  } catch (error) {
    return refused(entry, error);
  }
}

/** Creates an entry together with its own bounds, which are exceptions from the rules. */
export async function createBounded(targets: Targets, entry: BoundedEntry, overwrites: boolean): Promise<Result> {
  const { key, value, min, max } = entry;
  const { target } = targets;
  const result = await create(targets, entry, overwrites);
  if (min === null && max === null) return result;
  const words = [...(min === null ? [] : ["MIN", min]), ...(max === null ? [] : ["MAX", max])];
  try {
    if (typeof result === "string") {
      await target.run(["Q.BOUND", key, ...words, "FORCE"]);
      return result;
    }
    if (result.next === "left alone") return result;
    // The rule excludes the value, but the counter's own bounds allow it. So set the bounds first, which creates the
    // counter with 0.
    await target.run(["Q.BOUND", key, ...words, "FORCE"]);
    await target.run(["Q.CAS", key, "0", value]);
    if (entry.expiresAtMs !== null) await target.run(expiryWords(entry));
    return "created";
  } catch (error) {
    return refused(entry, error);
  }
}

export function expiryWords({ key, expiresAtMs }: Entry): readonly [string, Uint8Array, ...(readonly string[])] {
  return expiresAtMs === null ? ["PERSIST", key] : ["PEXPIREAT", key, String(expiresAtMs)];
}
