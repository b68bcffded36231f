/** Requests as trees, so that they can be shrunk, and the words that a client sends for them. */
import { createHash } from "node:crypto";
import type { MachineLimits } from "@quipu/state";
import { type CommandFlag, keyIndexes } from "@quipu/state/redis";
import type { CommandEntry } from "quipudb/resp/base/connection-interface";
import { commandTable } from "quipudb/resp/commands/command-table";

/** One character for each byte. */
export type Words = readonly string[];

export interface PlainCommand {
  readonly type: "plain";
  readonly words: Words;
}

/** `words` stand in front of another request, as in `Q.ONCE id …`. In front of a MULTI they go before its EXEC. */
export interface Wrapper {
  readonly type: "wrapper";
  readonly words: Words;
  readonly inner: Request;
}

/** `words` are followed by operations, as in Q.TRANSACTION and Q.BATCH. */
export interface OperationList {
  readonly type: "list";
  readonly words: Words;
  readonly parts: readonly Request[];
}

export interface Multi {
  readonly type: "multi";
  readonly parts: readonly Request[];
}

/** A script that calls `parts`, collects their replies in the table `r`, and ends with the statement `ending`. */
export interface Script {
  readonly type: "script";
  /** EVAL or one of its relatives. */
  readonly name: string;
  readonly call: "call" | "pcall";
  readonly parts: readonly PlainCommand[];
  readonly ending: string;
}

export type Request = PlainCommand | Wrapper | OperationList | Multi | Script;

export type Step =
  | {
      readonly type: "send";
      /** Sent in one piece, as a pipeline. */
      readonly requests: readonly Request[];
      /**
       * `admin`, `shop` and `full-shop` (the same user, at its limits for keys, holds and locks) keep their
       * connections. The two others are admins on a connection that ends with the step.
       */
      readonly client: "admin" | "shop" | "full-shop" | "visitor" | "cluster-visitor";
      /** The nodes are paused for this long, and get the requests before they have ended what is due. */
      readonly pauseMs?: number;
    }
  | { readonly type: "sleep"; readonly ms: number }
  /** Splits the shard of the key, at the key's slot. The node with one shard only waits. */
  | { readonly type: "split"; readonly key: string }
  /** Merges the shard of the key with another one. */
  | { readonly type: "merge"; readonly key: string }
  /** Kills the nodes. Without a checkpoint they replay their logs. */
  | { readonly type: "restart"; readonly hasCheckpoint: boolean };

export type SendStep = Extract<Step, { readonly type: "send" }>;

export interface Scenario {
  /** The node that is split begins with this many shards. */
  readonly shards: number;
  /** It has only commands of Redis, and no short lifetimes, so a real Redis can run it too. */
  readonly isForRedis: boolean;
  /** Its replies and records may reach their limits in bytes, however small the requests are. */
  readonly isLarge?: true;
  /** The limits of the state machines, where they are not the usual ones. */
  readonly limits?: Partial<MachineLimits>;
  readonly steps: readonly Step[];
}

export const plain = (...words: Words): PlainCommand => ({ type: "plain", words });

export const bytesOf = (word: string): Buffer => Buffer.from(word, "latin1");

export const sha1Of = (source: string): string => createHash("sha1").update(source, "latin1").digest("hex");

export function entryOf(words: Words): CommandEntry | undefined {
  return commandTable.find(words.slice(0, 2).map(bytesOf)).entry;
}

/** As the command table has it: `get`, `client|id`. */
export const nameOf = (words: Words): string => entryOf(words)?.name ?? "";

export const isFlagged = (words: Words, flag: CommandFlag): boolean => entryOf(words)?.flags.includes(flag) === true;

/** True for commands such as LATENCY and CLIENT ID, which a node answers without the log. */
export function isAboutNode(request: Request): boolean {
  return request.type === "plain" && entryOf(request.words)?.action.type === "local";
}

export function keyWordIndexes(words: Words): readonly number[] {
  const entry = entryOf(words);
  return entry === undefined ? [] : keyIndexes(entry, words.map(bytesOf)).filter((at) => at < words.length);
}

export const keysOf = (words: Words): Words => keyWordIndexes(words).map((at) => words[at] as string);

/** The generator cannot know a fencing token. So a request names the lock, and gets its last token when it is sent. */
export const tokenOf = (lock: string): string => `${tokenMark}${lock}`;
const tokenMark = "token of ";

export function withTokens(words: Words, tokens: ReadonlyMap<string, string>): Words {
  return words.map((word) =>
    word.startsWith(tokenMark) ? (tokens.get(word.slice(tokenMark.length)) ?? "777777") : word,
  );
}

/** Longer words of a call are arguments of the script, because the size of scripts is limited. */
const literalBytesMax = 40;

export function compile({ call, parts, ending }: Script): { source: string; keys: Words; values: Words } {
  const keys: string[] = [];
  const values: string[] = [];
  const calls = parts.map(({ words }) => {
    const indexes = keyWordIndexes(words);
    const texts = words.map((word, at) => {
      if (indexes.includes(at)) return `KEYS[${keys.includes(word) ? keys.indexOf(word) + 1 : keys.push(word)}]`;
      return word.length <= literalBytesMax && /^[ -&(-[\]-~]*$/.test(word)
        ? `'${word}'`
        : `ARGV[${values.push(word)}]`;
    });
    return `r[#r+1] = redis.${call}(${texts.join(",")})`;
  });
  return { source: ["local r = {}", ...calls, ending].join(" "), keys, values };
}

/** The commands that a client sends. The reply to the last one is the reply to the request. */
export function linesOf(request: Request): readonly Words[] {
  switch (request.type) {
    case "plain":
      return [request.words];
    case "wrapper": {
      const lines = linesOf(request.inner);
      return lines.with(-1, [...request.words, ...(lines.at(-1) ?? [])]);
    }
    case "list": {
      const counted = (words: Words): Words =>
        words.length === entryOf(words)?.arity ? words : [`*${words.length}`, ...words];
      return [[...request.words, ...request.parts.flatMap(linesOf).flatMap(counted)]];
    }
    case "multi":
      return [["MULTI"], ...request.parts.flatMap(linesOf), ["EXEC"]];
    case "script": {
      const { source, keys, values } = compile(request);
      const script = request.name.includes("SHA") ? sha1Of(source) : source;
      return [[request.name, script, `${keys.length}`, ...keys, ...values]];
    }
    default:
      return request satisfies never;
  }
}

export function partsOf(request: Request): readonly Request[] {
  return request.type === "plain" ? [] : request.type === "wrapper" ? [request.inner] : request.parts;
}

/** The name of the outermost command, as the command table has it. */
export function headOf(request: Request): string {
  if (request.type === "multi") return "multi";
  return request.type === "script" ? request.name.toLowerCase() : nameOf(request.words);
}

/** The request, and all requests inside it. */
export const treeOf = (request: Request): readonly Request[] => [request, ...partsOf(request).flatMap(treeOf)];

/** A line for redis-cli. Only words near the limits cannot be pasted: they are shown as `<65535 times a>`. */
export function printed(words: Words): string {
  const escape = (character: string): string =>
    /["\\]/.test(character) ? `\\${character}` : `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`;
  const quoted = (word: string): string =>
    /^[!#-&(-[\]-~]+$/.test(word) ? word : `"${word.replaceAll(/[^ !#-[\]-~]/g, escape)}"`;
  return abridged(words.map(quoted).join(" "));
}

export function abridged(text: string): string {
  return text.length <= 200 ? text : text.replaceAll(/a{201,}/g, (run) => `<${run.length} times a>`);
}
