/** Models a few fixed scripts as functions, because the model has no interpreter. */
import { type ErrorCode, redisErrorText } from "@quipu/core";
import { scriptErrorText } from "../common/fields-text.ts";
import { hashText, type ScriptCall } from "@quipu/tables/scripts/script-store";
import type { Operation, ReadOperation, WriteOperation } from "../operations/operations.ts";
import { sha1 } from "../scripts/sha1.ts";
import type { ModelState } from "./model-state.ts";
import { error, type Expected, text } from "./replies.ts";
import { bytesOf, textOf } from "./text.ts";

/** Thrown by a command that fails. */
class Failed extends Error {
  readonly code: ErrorCode;
  /** The last word of the error, with a space before it. */
  readonly fields: string;
  constructor(code: ErrorCode, fields = "") {
    super(code);
    this.code = code;
    this.fields = fields;
  }
}

/** Runs a command, and returns its integer or text. */
type Ask = (operation: Operation) => bigint | string | undefined;

type Behaviour = (ask: Ask, call: ScriptCall) => bigint | string;

const clear = { type: "clear" } as const;
const always = { condition: "always", returnPrevious: false, expiry: clear } as const;

/**
 * The behaviour of each script, by its text. Each script is one line, because error messages contain the line number.
 */
const behaviours: Readonly<Record<string, Behaviour>> = {
  "return redis.call('INCR', KEYS[1])": (ask, { database, keys }) =>
    ask({ type: "add", database, key: keys[0] as Uint8Array, delta: 1 }) as bigint,
  "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0": (ask, call) => {
    const { database, keys, args } = call;
    const value = ask({ type: "get", database, key: keys[0] as Uint8Array });
    if (value?.toString() !== textOf(args[0] as Uint8Array)) return 0n;
    return ask({ type: "delete", database, keys: [keys[0] as Uint8Array] }) as bigint;
  },
  // The last command often fails, and then the others must be undone.
  "redis.call('SET', KEYS[1], ARGV[1]) redis.call('DEL', KEYS[#KEYS]) redis.call('INCR', KEYS[1]) return redis.call('DECR', KEYS[1])":
    (ask, { database, keys, args }) => {
      const key = keys[0] as Uint8Array;
      ask({ type: "set", database, key, value: args[0] as Uint8Array, ...always });
      ask({ type: "delete", database, keys: [keys.at(-1) as Uint8Array] });
      ask({ type: "add", database, key, delta: 1 });
      return ask({ type: "add", database, key, delta: -1 }) as bigint;
    },
};

export const modelScripts: readonly { readonly hash: Uint8Array; readonly source: Uint8Array }[] = Object.keys(
  behaviours,
).map((source) => ({ hash: sha1(bytesOf(source)), source: bytesOf(source) }));

/** Runs a modelled script. `answer` applies a command to the model. `isReading` is true for EVAL_RO. */
export function callScript(
  state: ModelState,
  call: ScriptCall,
  isReading: boolean,
  answer: (operation: WriteOperation | ReadOperation) => Expected,
): Expected {
  const hash = hashText(call.hash);
  const source = call.source === null ? state.scripts.get(hash) : textOf(call.source);
  const behaviour = source === undefined ? undefined : behaviours[source];
  if (behaviour === undefined) return error("NO_SCRIPT");
  const before = state.save();
  const ask: Ask = (operation) => {
    if (isReading && operation.type !== "get") throw new Failed("READ_ONLY");
    const reply = answer(operation);
    if (reply.type === "error")
      throw new Failed(reply.code, scriptErrorText(reply).slice(redisErrorText(reply.code).length));
    if (reply.type === "integer") return BigInt(reply.value);
    return reply.type === "bytes" ? textOf(reply.value) : undefined;
  };
  try {
    return text(written(behaviour(ask, call)));
  } catch (failure) {
    if (!(failure instanceof Failed)) throw failure;
    state.restore(before);
    const words =
      failure.code === "READ_ONLY"
        ? "ERR Write commands are not allowed from read-only scripts."
        : redisErrorText(failure.code);
    return text(`-${words} script: ${hash}, on @user_script:1.${failure.fields}\r\n`);
  }
}

/** Encodes a script's result. Numbers in scripts are doubles, and one that does not fit becomes the lowest integer. */
function written(value: bigint | string): string {
  if (typeof value === "string") return `$${value.length}\r\n${value}\r\n`;
  const double = Number(value);
  return `:${Math.abs(double) < 2 ** 63 ? BigInt(double) : -(2n ** 63n)}\r\n`;
}

/** True if one of the operations calls a script that is unknown at its turn. */
export function callsUnknownScript(
  state: ModelState,
  operations: readonly (WriteOperation | ReadOperation)[],
): boolean {
  const known = new Set(state.scripts.keys());
  return operations.some((each) => {
    if (each.type === "loadScript") {
      if (each.script === null) known.clear();
      else known.add(hashText(each.script.hash));
    }
    return (
      (each.type === "runScript" || each.type === "readScript") &&
      each.source === null &&
      !known.has(hashText(each.hash))
    );
  });
}

export function loadModelScript(
  state: ModelState,
  script: { readonly hash: Uint8Array; readonly source: Uint8Array } | null,
): Expected {
  if (script === null) state.scripts.clear();
  else if (behaviours[textOf(script.source)] === undefined) return error("INVALID_ARGUMENT");
  else state.scripts.set(hashText(script.hash), textOf(script.source));
  return { type: "ok" };
}
