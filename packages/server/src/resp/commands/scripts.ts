/** EVAL, EVALSHA, SCRIPT: Lua scripts (https://redis.io/docs/latest/develop/programmability/eval-intro/). */
import { createHash } from "node:crypto";
import type { RespWriter } from "@quipu/protocol";
import { type OutcomeValue, scriptBytesMax } from "@quipu/state";
import {
  type CommandArguments,
  formatByContext,
  formatStatus,
  integerAt,
  keyAt,
  keywordAt,
  type Plan,
  Refusal,
  textAt,
} from "@quipu/state/redis";
import type { CommandEntry } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import type { PlanCommand } from "../base/plan.ts";
import type { Show } from "../base/planned-reply.ts";

/** Index of the number of keys in EVAL and EVALSHA. */
const keyCountAt = 2;

/** A hash that no script has. It stands in for a malformed one. */
const noHash = new Uint8Array(20);

function hashOf(source: Uint8Array): Uint8Array {
  return createHash("sha1").update(source).digest();
}

/** The value of each byte as a hexadecimal digit, or NaN. */
const hexDigits = Float32Array.from({ length: 256 }, (_, byte) => Number.parseInt(String.fromCharCode(byte), 16));

function hashAt(args: CommandArguments, index: number): Uint8Array {
  const word = args[index] as Uint8Array;
  if (word.length !== 2 * noHash.length) return noHash;
  const hash = new Uint8Array(noHash.length);
  for (let at = 0; at < hash.length; at++) {
    const byte = 16 * (hexDigits[word[2 * at] as number] as number) + (hexDigits[word[2 * at + 1] as number] as number);
    if (Number.isNaN(byte)) return noHash;
    hash[at] = byte;
  }
  return hash;
}

function sourceAt(args: CommandArguments, index: number): Uint8Array {
  const source = args[index] as Uint8Array;
  if (source.length > scriptBytesMax) throw new Refusal(`ERR the script is longer than ${scriptBytesMax} bytes`);
  return source;
}

function planCall(type: "runScript" | "readScript", isByHash: boolean): PlanCommand {
  return (args, { database, scripts }): Plan<RespWriter> => {
    const keyCount = integerAt(args, keyCountAt);
    if (keyCount > args.length - keyCountAt - 1) {
      throw new Refusal("ERR Number of keys can't be greater than number of args");
    }
    if (keyCount < 0) throw new Refusal("ERR Number of keys can't be negative");
    const keys: Uint8Array[] = [];
    for (let index = 1; index <= keyCount; index++) keys.push(keyAt(args, keyCountAt + index));
    const given = isByHash ? null : sourceAt(args, 1);
    const hash = given === null ? hashAt(args, 1) : hashOf(given);
    if (given !== null) scripts?.remember(hash, given);
    const source = given ?? scripts?.sourceFor(hash) ?? null;
    const operation = { type, database, keys, args: args.slice(keyCountAt + 1 + keyCount), hash, source } as const;
    const showOrForget: Show = (reply, outcome) => {
      if (isCompileError(outcome)) scripts?.forget(hash);
      showReply(reply, outcome);
    };
    return { operation, format: formatByContext, show: given === null ? showReply : showOrForget };
  };
}

const compileError = Buffer.from("-ERR Error compiling script");

function isCompileError(outcome: OutcomeValue): boolean {
  return outcome.type === "bytes" && compileError.equals(outcome.value.subarray(0, compileError.length));
}

/** The state machine writes the reply as in RESP2. Only null is different in RESP3. */
const showReply: Show = (reply, outcome) => {
  if (outcome.type !== "bytes") return;
  if (reply.version === 2) reply.raw(outcome.value);
  else writeAsResp3(reply, Buffer.from(outcome.value.buffer, outcome.value.byteOffset, outcome.value.length));
};

function writeAsResp3(reply: RespWriter, bytes: Buffer): void {
  for (let at = 0; at < bytes.length;) {
    const lineEnd = bytes.indexOf("\r\n", at) + 2;
    const length = bytes[at] === 0x24 ? Number(bytes.toString("latin1", at + 1, lineEnd - 2)) : undefined; // $
    const end = length === undefined || length < 0 ? lineEnd : lineEnd + length + 2;
    if (length === -1) reply.null();
    else reply.raw(bytes.subarray(at, end));
    at = end;
  }
}

const planLoad: PlanCommand = (args) => {
  const source = sourceAt(args, 1 + 1);
  const hash = hashOf(source);
  return {
    operation: { type: "loadScript", database: null, script: { hash, source } },
    format: formatByContext,
    show(reply, outcome) {
      if (outcome.type === "bytes") reply.raw(outcome.value);
      else reply.bulkText(Buffer.from(hash).toString("hex"));
    },
  };
};

const planExists: PlanCommand = (args, { database, scripts }) => {
  const hashes = args.slice(2).map((_, index) => hashAt(args, index + 2));
  const areCarried = hashes.map((hash) => scripts?.carries(hash) === true);
  return {
    operation: { type: "knownScripts", database, hashes },
    format: formatByContext,
    show(reply, outcome) {
      const items = outcome.type === "array" ? outcome.items : [];
      reply.arrayHeader(items.length);
      for (const [at, item] of items.entries())
        reply.integer(areCarried[at] === true || item.type !== "integer" ? 1 : item.value);
    },
  };
};

const planFlush: PlanCommand = (args, { scripts }) => {
  if (args.length > 3 || (args.length === 3 && !["SYNC", "ASYNC"].includes(keywordAt(args, 2)))) {
    throw new Refusal("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
  }
  scripts?.forgetAll();
  return { operation: { type: "loadScript", database: null, script: null }, format: formatStatus };
};

function calls(name: string, type: "runScript" | "readScript", since: string, summary: string): CommandEntry {
  const isByHash = name.startsWith("evalsha");
  const isReading = type === "readScript";
  return {
    name,
    syntax: `${isByHash ? "sha1" : "script"} numkeys [key [key ...]] [arg [arg ...]]`,
    arity: -3,
    flags: [
      ...(isReading ? (["readonly"] as const) : []),
      "noscript",
      "stale",
      "skip_monitor",
      "no_mandatory_keys",
      "movablekeys",
    ],
    keyUse: [isReading ? "RO access" : "RW access update"],
    keyCountAt,
    movableKeys(args) {
      const count = Number(textAt(args, keyCountAt));
      const isValid = Number.isInteger(count) && count > 0 && count < args.length - keyCountAt;
      return isValid ? Array.from({ length: count }, (_, index) => keyCountAt + 1 + index) : [];
    },
    group: "scripting",
    since,
    summary,
    complexity: "Depends on the script",
    action: { type: "state", plan: planCall(type, isByHash) },
  };
}

const subcommands = commandRows({ group: "scripting", since: "2.6.0" }, [
  {
    name: "script|load",
    syntax: "script",
    flags: ["noscript", "stale"],
    summary: "Cache a script on all nodes",
    complexity: "O(N) where N is the length of the script",
    action: { type: "state", plan: planLoad },
  },
  {
    name: "script|exists",
    syntax: "sha1 [sha1 ...]",
    flags: ["noscript"],
    summary: "Check which scripts are cached",
    complexity: "O(N) where N is the number of scripts",
    action: { type: "state", plan: planExists },
  },
  {
    name: "script|flush",
    syntax: "[ASYNC | SYNC]",
    flags: ["noscript"],
    summary: "Clear the script cache",
    complexity: "O(N) where N is the number of scripts",
    action: { type: "state", plan: planFlush },
  },
  {
    name: "script|kill",
    flags: ["noscript", "allow_busy"],
    summary: "Always fails: a step limit stops scripts automatically",
    run: (_, __, reply) => reply.error("NOTBUSY No scripts in execution right now."),
  },
]);

export const scriptCommands: readonly CommandEntry[] = [
  calls("eval", "runScript", "2.6.0", "Run a Lua script atomically"),
  calls("evalsha", "runScript", "2.6.0", "Run a cached Lua script by its SHA-1 hash"),
  calls("eval_ro", "readScript", "7.0.0", "Run a read-only Lua script"),
  calls("evalsha_ro", "readScript", "7.0.0", "Run a cached read-only Lua script"),
  container({ name: "script", group: "scripting", since: "2.6.0", summary: "Manage the script cache" }, subcommands),
];
