/** The library `redis` of scripts (https://redis.io/docs/latest/develop/programmability/lua-api/). */
import { stringOfBytes } from "@quipu/core";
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
  textOfInteger,
  type Value,
} from "@quipu/lua";
import { hashText } from "@quipu/tables/scripts/script-store";
import { Refusal, wrongArity } from "../redis/arguments.ts";
import { type CallContext, field, lowerCaseName, runCall, wrongCount } from "./calls.ts";
import { sha1 } from "./sha1.ts";

type Values = readonly Value[];

/** Steps of a word of a command, besides those for its length. */
const wordSteps = 5;

/** Converts an argument to a word. A number is formatted as Redis passes it to a command: `%.17g`. */
function wordOf(value: Value, runtime: Runtime): string {
  runtime.spend(wordSteps + (typeof value === "string" ? value.length >> 3 : 0));
  if (typeof value === "string") return value;
  if (typeof value !== "number") throw new Refusal("ERR Lua redis lib command arguments must be strings or integers");
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) return textOfInteger(value);
  runtime.spend(fractionSteps);
  return formatGeneral(value, 17, false);
}

function call(context: CallContext, args: Values, runtime: Runtime): Value {
  if (args.length === 0) throw new Refusal("ERR Please specify at least one argument for this redis lib call");
  const words = args.map((word) => wordOf(word, runtime));
  const name = lowerCaseName(words[0] as string);
  if (name === "ping" && words.length > 2) throw new Refusal(wrongArity("ping"));
  if ((name === "echo" && words.length !== 2) || (name === "time" && words.length > 1)) throw wrongCount();
  switch (name) {
    case "ping":
      return words[1] ?? field("ok", "PONG");
    case "echo":
      return words[1];
    case "time": {
      const us = context.timeUs();
      const seconds = Math.floor(us / 1e6);
      return new LuaTable([textOfInteger(seconds), textOfInteger(us - seconds * 1e6)]);
    }
    default:
      return runCall(name, words, context, runtime);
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

const encoder = new TextEncoder();

/** Runs `run`, and gives its error to `fail`. */
function attempt(runtime: Runtime, run: () => Value, fail: (error: LuaTable) => Value): Values {
  try {
    return [run()];
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    runtime.spend(errorSteps);
    // The text may quote a word. A Lua string has one character for each byte.
    runtime.walkString(3 * error.text.length);
    return [fail(field("err", stringOfBytes(encoder.encode(error.text))))];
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
    sha1hex: (args) => {
      if (args.length !== 1) return raise(field("err", "ERR wrong number of arguments"));
      const text = runtime.textFrom(args[0]) ?? "";
      runtime.spend(200 + text.length);
      return [hashText(sha1(bytesOfString(text)))];
    },
    log: (args) => {
      const error = errorOfLog(args, runtime);
      // The line is not logged, because every replica would write it.
      return error === undefined ? [] : raise(field("err", error));
    },
    setresp: ([version]) => {
      if (version === 2) return [];
      return raise(field("err", "ERR scripts support only RESP2 replies"));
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
