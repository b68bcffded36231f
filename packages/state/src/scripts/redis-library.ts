/** The library `redis` of scripts (https://redis.io/docs/latest/develop/programmability/lua-api/). */
import { redisErrorText, stringOfBytes } from "@quipu/core";
import {
  bytesOfString,
  errorSteps,
  formatGeneral,
  fractionSteps,
  type LibraryFunction,
  libraryOf,
  LuaError,
  LuaTable,
  type Runtime,
  textOfC,
  type Value,
} from "@quipu/lua";
import type { OutcomeValue } from "../common/outcome.ts";
import type { Operation } from "../operations/operations.ts";
import { hashText } from "../tables/scripts/script-store.ts";
import type { Shape } from "./call.ts";
import { readCall } from "./calls.ts";
import { sha1 } from "./sha1.ts";
import { CallError, Words, wrongCount } from "./words.ts";

type Values = readonly Value[];

export interface CallContext {
  /** Throws CallError. */
  apply(operation: Operation): OutcomeValue;
  database(): number;
  timeMs(): number;
}

function field(name: "err" | "ok", text: string): LuaTable {
  const table = new LuaTable();
  table.set(name, text);
  return table;
}

/** Steps of a word of a command, besides those for its length. */
const wordSteps = 5;

/** Converts an argument to a word. A number is formatted as Redis passes it to a command: `%.17g`. */
function wordOf(value: Value, runtime: Runtime): string {
  runtime.spend(wordSteps + (typeof value === "string" ? value.length >> 3 : 0));
  if (typeof value === "string") return value;
  if (typeof value !== "number") throw new CallError("ERR Lua redis lib command arguments must be strings or integers");
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) return String(value);
  runtime.spend(fractionSteps);
  return formatGeneral(value, 17, false);
}

function valueOf(outcome: OutcomeValue, shape: Shape): Value {
  switch (outcome.type) {
    case "ok":
      return shape === "wasSet" ? 1 : field("ok", "OK");
    case "nil":
      return shape === "wasSet" ? 0 : false;
    case "integer":
      if (shape === "type") return field("ok", ["none", "string", "hash"][Number(outcome.value)] ?? "none");
      return shape === "text" ? String(outcome.value) : Number(outcome.value);
    case "bytes":
      return stringOfBytes(outcome.value);
    case "array":
      return new LuaTable(outcome.items.map((item) => valueOf(item, shape)));
    case "error":
      throw new CallError(redisErrorText(outcome.code));
    default:
      return outcome satisfies never;
  }
}

function call(context: CallContext, args: Values, runtime: Runtime): Value {
  if (args.length === 0) throw new CallError("ERR Please specify at least one argument for this redis lib call");
  const words = new Words(
    args.map((word) => wordOf(word, runtime)),
    runtime,
  );
  if (words.name === "ping" && words.count > 2) throw new CallError("ERR wrong number of arguments for 'ping' command");
  const wordsMax = words.name === "echo" ? 2 : words.name === "time" ? 1 : Infinity;
  if (words.count > wordsMax || (words.name === "echo" && words.count < wordsMax)) throw wrongCount();
  switch (words.name) {
    case "ping":
      return words.count > 1 ? words.text(1) : field("ok", "PONG");
    case "echo":
      return words.text(1);
    case "time": {
      const ms = context.timeMs();
      return new LuaTable([String(Math.floor(ms / 1000)), String((ms % 1000) * 1000)]);
    }
    default: {
      const { operation, shape, after } = readCall(words, context.database());
      const outcome = context.apply(operation);
      return valueOf(after === undefined ? outcome : after(outcome), shape);
    }
  }
}

/** `redis.error_reply` and `redis.status_reply`. */
function replyOf(name: "err" | "ok"): LibraryFunction {
  return ([text, ...rest], { runtime }) => {
    if (typeof text !== "string" || rest.length > 0) return [field("err", "ERR wrong number or type of arguments")];
    if (name === "ok") return [field(name, text)];
    runtime.walkString(text.length);
    return [field(name, withCode(textOfC(text).replace(/^-/, "")))];
  };
}

/** The first word of an error is its code. Redis gives one to an error that has only one word. */
function withCode(text: string): string {
  const end = text.indexOf(" ");
  const message = text.slice(end + 1).replace(/^[\r\n]+|(?<![\r\n])[\r\n]+$/g, "");
  return `${end < 0 ? "ERR" : text.slice(0, end)} ${message}`;
}

function errorOfLog([level, ...texts]: Values, runtime: Runtime): string | undefined {
  if (texts.length === 0) return "ERR redis.log() requires two arguments or more.";
  const number = runtime.numberOf(level);
  if (typeof number !== "number") return "ERR First argument must be a number (log level).";
  return Math.trunc(number) >= 0 && Math.trunc(number) <= 3 ? undefined : "ERR Invalid debug level.";
}

/** Runs `run`, and gives its error to `fail`. */
function attempt(runtime: Runtime, run: () => Value, fail: (error: LuaTable) => Value): Values {
  try {
    return [run()];
  } catch (error) {
    if (!(error instanceof CallError)) throw error;
    runtime.spend(errorSteps);
    return [fail(field("err", error.text))];
  }
}

export function redisLibrary(runtime: Runtime, context: CallContext): LuaTable {
  const raise = (error: LuaTable): never => {
    throw new LuaError(error);
  };
  const library = libraryOf(runtime, {
    call: (args) => attempt(runtime, () => call(context, args, runtime), raise),
    pcall: (args) =>
      attempt(
        runtime,
        () => call(context, args, runtime),
        (error) => error,
      ),
    error_reply: replyOf("err"),
    status_reply: replyOf("ok"),
    sha1hex: (args, read) => {
      if (args.length !== 1) return raise(field("err", "ERR wrong number of arguments"));
      const text = read.string(args, 1);
      read.runtime.spend(200 + text.length);
      return [hashText(sha1(bytesOfString(text)))];
    },
    log: (args) => {
      const error = errorOfLog(args, runtime);
      // The line is not logged, because every replica would write it.
      return error === undefined ? [] : raise(field("err", error));
    },
    setresp: ([version]) => {
      if (version === 2) return [];
      return raise(field("err", "ERR scripts get their replies as in RESP2"));
    },
    replicate_commands: () => [true],
    set_repl: () => [],
  });
  const constants = {
    ...{ LOG_DEBUG: 0, LOG_VERBOSE: 1, LOG_NOTICE: 2, LOG_WARNING: 3 },
    ...{ REPL_NONE: 0, REPL_AOF: 1, REPL_SLAVE: 2, REPL_REPLICA: 2, REPL_ALL: 3 },
    // The version of Redis whose scripts run here, as in the reply to HELLO.
    ...{ REDIS_VERSION: "7.0.15", REDIS_VERSION_NUM: 0x07_00_0f },
  };
  for (const [name, value] of Object.entries(constants)) library.set(name, value);
  return library;
}
