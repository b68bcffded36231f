/**
 * Runs scripts as one operation of the state machine. A script that fails changes nothing
 * (docs/design/state-machine.md#scripts).
 *
 * A script may use only the keys that it names, because permissions, intents of transactions and the choice of the
 * shard depend on them.
 */
import { escapedName, invariant, OutOfSteps, splitRefusal, stringOfBytes } from "@quipu/core";
import {
  bytesOfString,
  errorSteps,
  formatGeneral,
  fractionSteps,
  Interpreter,
  LuaError,
  type LuaFunction,
  LuaLimitError,
  LuaTable,
  type Runtime,
  textOfC,
  textOfInteger,
  type Value,
} from "@quipu/lua";
import { clientKeyOf } from "@quipu/tables/common/field-name";
import { type Database, type KeyName, keyText } from "@quipu/tables/common/keys";
import { failure, outcomeBytes, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { beginsWith, compareBytes } from "@quipu/tables/common/store-key";
import {
  hashText,
  scriptBytesMax,
  type ScriptCall,
  scriptName,
  type ScriptRunner,
} from "@quipu/tables/scripts/script-store";
import type { State } from "@quipu/tables/state";
import { imagesBytesMax, sizeOfKey } from "../access/key-image.ts";
import { isTimeInDoubt, timeInDoubt } from "../access/time-in-doubt.ts";
import type { Publish } from "../operations/channels.ts";
import { applyOperation, eachKey, evaluateRead, isRead, type Operation } from "../operations/operations.ts";
import { spansSlots } from "../operations/scripts.ts";
import { Refusal } from "../redis/arguments.ts";
import { redisLibrary } from "./redis-library.ts";
import { sha1 } from "./sha1.ts";

/** The name that Redis gives to every script in its messages. */
const chunk = "user_script";
/** The most steps that compiling the scripts in memory has taken. They need up to ten bytes for each. */
const compiledStepsMax = 6_000_000;
/** The least that a script counts against `compiledStepsMax`. */
const compiledStepsMin = 3_000;
/**
 * Steps to compile a token and a byte of a script. A request spends them once for each script, also if it was compiled
 * before.
 */
const tokenSteps = 12;
const sourceByteSteps = 0.5;
/** The first microsecond of scripts in an amended branch, which cannot know the times of others. Those rarely get so far. */
const amendedUs = 500;
/** Steps to begin and end a script. */
const scriptSteps = 150;
const replyBytesMax: number = 8 * 1024 * 1024;
/** Steps of a command for each of its keys, and for each item of a list that it returns. */
const keySteps = 100;
const itemSteps = 5;
/**
 * The factor by which the remembered steps of a script decay with each run. After 170 short runs, a million steps are
 * forgotten.
 */
const stepsFading = 31 / 32;

/**
 * The results of recent compilations in this process, by script name: their tokens, and any error. All shards of a node
 * load a script at the same moment, so only those that run it have to compile it again. A result depends on the text
 * alone, so this cache changes no reply and no steps.
 */
const verdicts = new Map<string, { readonly tokens: number; readonly mistake: string | undefined }>();
const verdictsMax = 256;

/** The script that was hashed last in this process. Otherwise each shard of a node would hash and convert it again. */
let hashed: { readonly source: Uint8Array; readonly hash: Uint8Array; readonly text: string } | undefined;

/** Returns the source as text, or undefined if it does not have this hash. */
function textWithHash(source: Uint8Array, hash: Uint8Array): string | undefined {
  if (hashed === undefined || compareBytes(hashed.source, source) !== 0) {
    hashed = { source: new Uint8Array(source), hash: sha1(source), text: stringOfBytes(source) };
  }
  return compareBytes(hashed.hash, hash) === 0 ? hashed.text : undefined;
}

interface Compiled {
  readonly script: () => LuaFunction;
  readonly isReadOnly: boolean;
  readonly compileSteps: number;
  /** The last request that has spent the steps to compile it. */
  request: number;
  /** See {@link ScriptRunner.stepsOf}. */
  steps: number | undefined;
}

/** The state of the running script. */
interface Run {
  readonly call: ScriptCall;
  readonly keys: NameList;
  readonly isReadOnly: boolean;
  /** The time at which a read outside the log runs. Undefined if the script is part of the log. */
  readonly nowMs: number | undefined;
  /** Its keys as Lua strings. */
  readonly keyTexts: readonly string[];
  /** Its time in µs, once it has asked for it. */
  timeUs: number | undefined;
  /** The last command that was refused for lack of room. */
  overloaded?: OutcomeValue;
}

export class StateScriptRunner implements ScriptRunner {
  /** Called after each operation of a script that can change something, for the watchers of keys. */
  onWrite: ((operation: Operation) => void) | undefined;
  readonly #state: State;
  #interpreter: Interpreter | undefined;
  readonly #compiled = new Map<string, Compiled>();
  #compiledSteps = 0;
  /** The last request that had a script. */
  #request = -1;
  #run: Run | undefined;

  constructor(state: State) {
    this.#state = state;
  }

  /** The interpreter. It is created for the first script, because most machines never run one. */
  get #lua(): Interpreter {
    if (this.#interpreter === undefined) {
      this.#interpreter = new Interpreter(chunk, this.#state.budget);
      const { runtime } = this.#interpreter;
      const apply = (operation: Operation): OutcomeValue => this.#apply(operation);
      const context = {
        apply,
        database: () => this.#present.call.database,
        featureLevel: () => this.#state.featureLevel,
        timeUs: () => (this.#present.timeUs ??= this.#nextTimeUs()),
        bytesOf: (word: string) => bytesOf(this.#present, word),
      };
      this.#interpreter.addLibrary("redis", redisLibrary(runtime, context));
    }
    return this.#interpreter;
  }

  get #present(): Run {
    invariant(this.#run !== undefined, "a script calls a command, but none runs");
    return this.#run;
  }

  #nextTimeUs(): number {
    const { scriptClock, commandTimeMs } = this.#state;
    const { pinnedMs, doubtedMs } = this.#state.context;
    const { call, nowMs } = this.#present;
    if (doubtedMs !== 0) throw new TimeInDoubt();
    if (pinnedMs === undefined) scriptClock.forgetPast(commandTimeMs);
    const firstUs = (nowMs ?? commandTimeMs) * 1_000 + (pinnedMs === undefined ? 0 : amendedUs);
    const nextUs = Math.max(firstUs, scriptClock.lastUs(call.keys, commandTimeMs) + 1);
    // Only a clock after the year 2255 gives an unsafe integer.
    if (nowMs === undefined && Number.isSafeInteger(nextUs)) scriptClock.advance(call.keys, nextUs);
    return nextUs;
  }

  check(hash: Uint8Array, source: Uint8Array): OutcomeValue | undefined {
    const compiled = this.#compile(hash, source);
    return "type" in compiled ? compiled : undefined;
  }

  stepsOf(hash: Uint8Array): number | undefined {
    return this.#compiled.get(scriptName(hash))?.steps;
  }

  #compile(hash: Uint8Array, source: Uint8Array): Compiled | OutcomeValue {
    const { budget } = this.#state;
    const { request } = budget;
    if (!budget.take(scriptSteps)) return failure("TOO_MANY_STEPS");
    // Clear the cache only between requests: the steps of a request must not depend on what this replica has compiled
    // before.
    if (request !== this.#request && this.#compiledSteps > compiledStepsMax) {
      this.#compiled.clear();
      this.#compiledSteps = 0;
    }
    this.#request = request;
    const name = scriptName(hash);
    const known = this.#compiled.get(name);
    if (known?.request === request) return known;
    if (source.length > scriptBytesMax) {
      return textOutcome(errorReply(`ERR the script is longer than ${scriptBytesMax} bytes`));
    }
    const byteSteps = Math.ceil(source.length * sourceByteSteps);
    if (!budget.take(known?.compileSteps ?? byteSteps)) return failure("TOO_MANY_STEPS");
    if (known !== undefined) {
      budget.saved(known.compileSteps);
      known.request = request;
      return known;
    }
    const whole = textWithHash(source, hash);
    if (whole === undefined) return failure("INVALID_ARGUMENT");
    try {
      const { text, isReadOnly } = readShebang(whole);
      const { script, tokens } = this.#checked(name, text);
      const compiled = { script, isReadOnly, compileSteps: byteSteps + tokens * tokenSteps, request, steps: undefined };
      this.#compiledSteps += Math.max(compiled.compileSteps, compiledStepsMin);
      this.#compiled.set(name, compiled);
      return compiled;
    } catch (error) {
      if (error instanceof OutOfSteps) return failure("TOO_MANY_STEPS");
      budget.take(2 * errorSteps);
      if (error instanceof Refusal) return textOutcome(errorReply(error.text));
      if (!(error instanceof LuaError)) throw error;
      return textOutcome(errorReply(`ERR Error compiling script (new function): ${error.message}`));
    }
  }

  /**
   * Checks that the text compiles, and spends the steps for its tokens. `script` gives the compiled script. Throws
   * LuaError or OutOfSteps.
   */
  #checked(name: string, text: string): { readonly script: () => LuaFunction; readonly tokens: number } {
    const { budget } = this.#state;
    let script: LuaFunction | undefined;
    let { tokens, mistake } = verdicts.get(name) ?? { tokens: 0, mistake: undefined };
    budget.spend(tokens * tokenSteps);
    if (!verdicts.has(name)) {
      try {
        script = this.#lua.compile(text, () => {
          tokens++;
          budget.spend(tokenSteps);
        });
      } catch (error) {
        if (!(error instanceof LuaError)) throw error;
        mistake = error.message;
      }
      if (verdicts.size >= verdictsMax) verdicts.clear();
      verdicts.set(name, { tokens, mistake });
    }
    if (mistake !== undefined) throw new LuaError(mistake);
    return { script: () => (script ??= this.#lua.compile(text)), tokens };
  }

  run(call: ScriptCall): OutcomeValue {
    const { scripts } = this.#state;
    const source = call.source ?? scripts.get(call.hash);
    if (source === undefined) return noScript;
    const compiled = this.#compile(call.hash, source);
    if ("type" in compiled) return compiled;
    return this.#runCompiled(compiled, call, undefined);
  }

  read(call: ScriptCall, bytesMax: number, nowMs: number): OutcomeValue {
    const source = call.source ?? this.#state.scripts.get(call.hash);
    if (source === undefined) return noScript;
    const compiled = this.#compile(call.hash, source);
    if ("type" in compiled) return compiled;
    const outcome = this.#runCompiled(compiled, call, nowMs);
    return outcome.type === "bytes" && outcome.value.length > bytesMax ? failure("VALUE_TOO_LARGE") : outcome;
  }

  #runCompiled(compiled: Compiled, call: ScriptCall, nowMs: number | undefined): OutcomeValue {
    const state = this.#state;
    const script = compiled.script();
    const isReadOnly = compiled.isReadOnly || nowMs !== undefined;
    const { spent } = state.budget;
    const { index, context } = state;
    const { pinnedMs, outcomeBytesLeft, hasEffects } = context;
    if (!state.budget.take(stepsOfArguments(call))) return failure("TOO_MANY_STEPS");
    const keys = new NameList();
    for (const key of call.keys) keys.add(call.database, key);
    const seed = pinnedMs === undefined ? seedOf(state.lsn, index) : seedOf(pinnedMs, outcomeBytesLeft);
    const keyTexts = call.keys.map(stringOfBytes);
    const run: Run = { call, keys, isReadOnly, nowMs, keyTexts, timeUs: undefined };
    this.#run = run;
    const { globals } = this.#lua;
    globals.set("KEYS", new LuaTable(keyTexts.slice()));
    globals.set("ARGV", new LuaTable(call.args.map(stringOfBytes)));
    let outcome: OutcomeValue;
    state.counters.fields.beginScript();
    state.journal.begin();
    try {
      const limited = spansSlots(call) ? keys.names : [];
      requireSmall(state, limited);
      const [value] = this.#lua.run(script, seed);
      if (!isReadOnly) requireSmall(state, limited);
      outcome = { type: "bytes", value: ScriptReply.of(this.#lua.runtime, value, replyBytesMax) };
      if (nowMs === undefined) context.outcomeBytesLeft = outcomeBytesLeft;
      if (nowMs === undefined && !context.takesOutcome(outcome)) throw new ReplyTooLong();
      state.journal.commit();
    } catch (error) {
      state.journal.rollBack();
      context.hasEffects = hasEffects;
      outcome = this.#failed(error, run);
    } finally {
      state.counters.fields.endScript();
      this.#run = undefined;
      state.index = index;
    }
    compiled.steps = Math.max(state.budget.spent - spent, (compiled.steps ?? 0) * stepsFading);
    return outcome;
  }

  #failed(error: unknown, { call: { hash }, overloaded }: Run): OutcomeValue {
    const { budget } = this.#state;
    if (error instanceof OutOfSteps) return failure("TOO_MANY_STEPS");
    budget.take(2 * errorSteps);
    if (error instanceof TimeInDoubt) return timeInDoubt;
    if (error instanceof KeysTooLarge) return keysTooLarge;
    if (error instanceof ReplyTooLong) return failure("VALUE_TOO_LARGE");
    const { runtime } = this.#lua;
    const where = `script: ${hashText(hash)}, on @${chunk}:${Math.max(1, Math.abs(runtime.line))}.`;
    if (error instanceof LuaLimitError) return textOutcome(errorReply(`ERR ${error.message} ${where}`));
    // Any other exception is a bug. It must not become a reply, because another replica may not have it.
    if (!(error instanceof LuaError)) throw error;
    const text = textOfError(error.value);
    // Return it as an error outcome, not as the script's reply, so that it names the limit and is not stored under an
    // idempotency key.
    if (overloaded !== undefined && text.startsWith("OVERLOADED ")) return overloaded;
    if (!budget.take(2 * text.length)) return failure("TOO_MANY_STEPS");
    // The fields of a refusal stay the last word.
    const [message, fields] = splitRefusal(textOfC(text));
    return textOutcome(errorReply(fields === "" ? `${message} ${where}` : `${message} ${where} ${fields}`));
  }

  #apply(operation: Operation): OutcomeValue {
    const run = this.#present;
    const state = this.#state;
    const { runtime } = this.#lua;
    const isReading = isRead(operation);
    if (!isReading && run.isReadOnly) throw new Refusal("ERR Write commands are not allowed from read-only scripts.");
    eachKey(operation, (database, name) => {
      runtime.spend(keySteps);
      if (operation.type === "publish") admitMessage(state, run.call, operation);
      else if (!run.keys.has(run.call.database, clientKeyOf(database, name))) {
        throw new Refusal("ERR Script attempted to access a key that is not in KEYS");
      }
    });
    let outcome: OutcomeValue;
    const { nowMs } = run;
    if (nowMs !== undefined && isReading) outcome = evaluateRead(state, operation, replyBytesMax, () => nowMs);
    else {
      // All operations of a script share the script's index in the record.
      state.index -= 1;
      outcome = applyOperation(state, operation);
      if (outcome.type === "error" && outcome.code === "OVERLOADED") run.overloaded = outcome;
      if (!isReading) this.onWrite?.(operation);
    }
    if (isTimeInDoubt(outcome)) throw new TimeInDoubt();
    if (isReplyTooLong(operation, outcome)) throw new ReplyTooLong();
    runtime.spend(stepsOfOutcome(operation, outcome));
    return outcome;
  }
}

/** Checks the right to a channel, which need not be in KEYS, and pays for the message. Throws a Refusal or OutOfSteps. */
function admitMessage(state: State, { writable }: ScriptCall, { key, message }: Publish): void {
  const bytes = key.length + message.length;
  // A megabyte uses up any budget, so the messages of a request fit into one command of a transaction over shards.
  const byteSteps = Math.ceil(state.budget.stepsMax / 1_000_000);
  state.budget.spend(bytes * byteSteps + (writable?.length ?? 0) * (1 + (key.length >> 5)));
  if (writable?.some((prefix) => beginsWith(key, prefix)) === false) {
    throw new Refusal(`NOPERM the user running this script may not publish on ${escapedName(key)}`);
  }
  state.context.copiedBytes += bytes;
}

/** Returns a seed of 32 bits. The factor keeps the scripts of nearby records from getting the same one. */
function seedOf(record: number, index: number): number {
  return (Math.imul(record, 0x9e37_79b1) + index) >>> 0;
}

/** Most commands name one of a few keys, whose bytes exist already. */
function bytesOf({ call, keyTexts }: Run, word: string): Uint8Array {
  const at = keyTexts.length <= comparedMax ? keyTexts.indexOf(word) : -1;
  return at < 0 ? bytesOfString(word) : (call.keys[at] as Uint8Array);
}

/** Ends a script whose result depends on a time in doubt. The script cannot catch it. */
class TimeInDoubt extends Error {}

class KeysTooLarge extends Error {}

export const keysTooLarge: OutcomeValue = textOutcome(
  errorReply(
    `CROSSSLOT the keys of this script are in several slots, so they are limited to ${imagesBytesMax / 1024} KiB in total; give them the same {hash tag}`,
  ),
);

/** Throws KeysTooLarge if the keys could not be copied. One shard need not copy them, but a split must break no script. */
function requireSmall(state: State, names: readonly KeyName[]): void {
  let bytes = 0;
  for (const name of names) if ((bytes += sizeOfKey(state, name)) > imagesBytesMax) throw new KeysTooLarge();
  state.context.copiedBytes += bytes;
}

/** Steps to make KEYS and ARGV. */
function stepsOfArguments({ keys, args }: ScriptCall): number {
  let steps = 0;
  for (const key of keys) steps += 20 + (key.length >> 2);
  for (const word of args) steps += 5 + (word.length >> 3);
  return steps;
}

/**
 * True if the reply to a command has no room. It may have copied megabytes without paying for them, so the script must not
 * catch the error and try again. A command that meets the limit of a string or a collection has paid for its work.
 */
function isReplyTooLong(operation: Operation, outcome: OutcomeValue): boolean {
  if (outcome.type !== "error" || outcome.code !== "VALUE_TOO_LARGE") return false;
  return outcome.detail === undefined && operation.type !== "append";
}

/** Returns the steps for the data that a command has read or copied. */
function stepsOfOutcome(operation: Operation, outcome: OutcomeValue): number {
  // A script must not catch TOO_MANY_STEPS.
  if (outcome.type === "error") return outcome.code === "TOO_MANY_STEPS" ? Infinity : 0;
  if (operation.type === "append" && outcome.type === "integer") return Number(outcome.value) >> 3;
  return (outcomeBytes(outcome) >> 3) + (outcome.type === "array" ? outcome.items.length * itemSteps : 0);
}

const noScript: OutcomeValue = failure("NO_SCRIPT");

/** Returns the text of a Lua error. The error of a command already begins with its own code. */
function textOfError(value: Value): string {
  const text = typeof value === "object" ? value.get("err") : undefined;
  if (typeof text === "string") return text;
  return typeof value === "object" || typeof value === "function" || typeof value === "symbol"
    ? "ERR the script raised a value that is not an error message"
    : `ERR ${value === undefined ? "nil" : value}`;
}

const comparedMax = 8;

/** A set of key names. Most scripts use one or two, which are compared directly; larger sets use a hash set. */
class NameList {
  readonly names: KeyName[] = [];
  #texts: Set<string> | undefined;

  /** Adds a name. Returns false if it was already there. `key` is not copied. */
  add(database: Database, key: Uint8Array): boolean {
    if (this.has(database, key)) return false;
    this.names.push({ database, key });
    if (this.#texts !== undefined) this.#texts.add(keyText(database, key));
    else if (this.names.length > comparedMax) {
      this.#texts = new Set(this.names.map((name) => keyText(name.database, name.key)));
    }
    return true;
  }

  has(database: Database, key: Uint8Array): boolean {
    if (this.#texts !== undefined) return this.#texts.has(keyText(database, key));
    return this.names.some(
      (name) => name.database === database && (name.key === key || compareBytes(name.key, key) === 0),
    );
  }
}

/**
 * The accepted flags: those of Redis, and `allow-key-locking`, which Upstash's scripts use. Only `no-writes` has an
 * effect here.
 */
const flagNames: readonly string[] = [
  ...["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"],
  "allow-key-locking",
];

/** Parses the first line of a script, which may say how to run it: `#!lua flags=no-writes`. */
function readShebang(source: string): { readonly text: string; readonly isReadOnly: boolean } {
  if (!source.startsWith("#!")) return { text: source, isReadOnly: false };
  const end = source.indexOf("\n");
  if (end < 0) throw new Refusal("ERR Invalid script shebang");
  const [engine = "", ...options] = source.slice(0, end).trim().split(/\s+/);
  if (engine !== "#!lua") throw new Refusal(`ERR Unexpected engine in script shebang: ${engine}`);
  const flags = options.flatMap((option) => {
    if (!option.startsWith("flags=")) throw new Refusal(`ERR Unknown lua shebang option: ${option}`);
    return option.slice("flags=".length).split(",").filter(Boolean);
  });
  const unknown = flags.find((flag) => !flagNames.includes(flag));
  if (unknown !== undefined) throw new Refusal(`ERR Unexpected flag in script shebang: ${unknown}`);
  // Keep the line break, so that the line numbers in messages stay right.
  return { text: source.slice(end), isReadOnly: flags.includes("no-writes") };
}

// Encodes the reply of a script in RESP2, so that a status, an error and nested tables pass through logs and stored
// replies as one byte string (https://redis.io/docs/latest/develop/programmability/lua-api/, "Data type conversion").

/** The deepest nesting of tables in a reply. Deeper ones are refused, as in Redis. */
const depthMax = 100;

/** Steps of a table, besides those of its items. */
const tableSteps = 10;

export const nullReply = "$-1\r\n";

function errorReply(text: string): string {
  return `-${oneLine(text)}\r\n`;
}

/** Makes one line of the text of an error or status. Redis treats such a text as a C string. */
function oneLine(text: string): string {
  return textOfC(text).replace(/[\r\n]/g, " ");
}

/** Ends a script whose reply, or the reply to one of its commands, is too long. The script cannot catch it. */
class ReplyTooLong extends Error {}

/** Writes the reply of a value. */
class ScriptReply {
  readonly #parts: string[] = [];
  #bytesLeft: number;

  readonly #runtime: Runtime;

  constructor(runtime: Runtime, bytesMax: number) {
    this.#runtime = runtime;
    this.#bytesLeft = bytesMax;
  }

  /** Throws ReplyTooLong or OutOfSteps. */
  static of(runtime: Runtime, value: Value, bytesMax: number): Uint8Array {
    const writer = new ScriptReply(runtime, bytesMax);
    writer.#value(value, 0);
    const bytes = new Uint8Array(bytesMax - writer.#bytesLeft);
    let end = 0;
    for (const part of writer.#parts) for (let at = 0; at < part.length; at++) bytes[end++] = part.charCodeAt(at);
    return bytes;
  }

  #push(text: string): void {
    this.#bytesLeft -= text.length;
    if (this.#bytesLeft < 0) throw new ReplyTooLong();
    this.#runtime.spend(3 + (text.length >> 4));
    this.#parts.push(text);
  }

  /** Returns the table's field `name` as one line, if it is a string. */
  #line(table: LuaTable, name: string): string | undefined {
    const text = table.get(name);
    if (typeof text !== "string") return undefined;
    this.#runtime.spend(2 * text.length);
    return oneLine(text);
  }

  #entries(table: LuaTable, withValues: boolean): LuaTable {
    const runtime = this.#runtime;
    const items: Value[] = [];
    for (let entry = runtime.next(table, undefined); entry; entry = runtime.next(table, entry[0])) {
      runtime.spend(2);
      items.push(entry[0]);
      if (withValues) items.push(entry[1]);
    }
    return new LuaTable(items);
  }

  #value(value: Value, depth: number): void {
    switch (typeof value) {
      case "string":
        return this.#push(`$${value.length}\r\n${value}\r\n`);
      case "number":
        return this.#push(`:${integerText(value)}\r\n`);
      case "boolean":
        return this.#push(value ? ":1\r\n" : nullReply);
      case "object":
        return this.#table(value, depth);
      default:
        return this.#push(nullReply);
    }
  }

  /**
   * Types that only RESP3 has, as Redis shows them to clients with RESP2: strings, and lists of the keys of a table.
   */
  #specialOf(table: LuaTable): Value {
    const number = this.#line(table, "big_number");
    if (number !== undefined) return number;
    const verbatim = table.get("verbatim_string");
    if (typeof verbatim === "object" && typeof verbatim.get("format") === "string") {
      const text = verbatim.get("string");
      if (typeof text === "string") return text;
    }
    const map = table.get("map");
    if (typeof map === "object") return this.#entries(map, true);
    const set = table.get("set");
    return typeof set === "object" ? this.#entries(set, false) : undefined;
  }

  #table(table: LuaTable, depth: number): void {
    if (depth === depthMax) return this.#push(errorReply("ERR reached lua stack limit"));
    this.#runtime.spend(tableSteps);
    const error = this.#line(table, "err");
    if (error !== undefined) return this.#push(`-${error}\r\n`);
    const status = this.#line(table, "ok");
    if (status !== undefined) return this.#push(`+${status}\r\n`);
    const double = table.get("double");
    if (typeof double === "number") {
      this.#runtime.spend(fractionSteps);
      return this.#value(formatGeneral(double, 17, false), depth);
    }
    const special = this.#specialOf(table);
    if (special !== undefined) return this.#value(special, depth);
    let length = 0;
    while (table.get(length + 1) !== undefined) length++;
    this.#push(`*${length}\r\n`);
    for (let at = 1; at <= length; at++) this.#value(table.get(at), depth + 1);
  }
}

/** Formats a number without its fraction. As in C, a number that does not fit becomes the lowest integer. */
function integerText(value: number): string {
  if (Number.isSafeInteger(value)) return textOfInteger(value);
  return Math.abs(value) < 2 ** 63 ? BigInt(Math.trunc(value)).toString() : "-9223372036854775808";
}
