/** Converts commands and replies from and to the format of Upstash's REST protocol. */
import { QuipuError } from "@quipu/core";
import { encodeUtf8, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import type { CommandArguments } from "@quipu/state/redis";

const strict = new TextDecoder("utf-8", { fatal: true });

export function parseBody(body: Uint8Array): unknown {
  try {
    return JSON.parse(strict.decode(body));
  } catch {
    throw new QuipuError("INVALID_ARGUMENT", 'the body must be JSON in UTF-8, such as ["INCR","visits"]');
  }
}

/** Converts a JSON command such as `["SET", "a", 5]` to its words. */
export function wordsOf(command: unknown): CommandArguments {
  if (!Array.isArray(command) || command.length === 0) {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      'a command is an array with its name and arguments, such as ["INCR","visits"]',
    );
  }
  return command.map((word: unknown) => encodeUtf8(textOf(word)));
}

function textOf(word: unknown): string {
  if (typeof word === "string") return word;
  if (typeof word === "boolean") return String(word);
  if (typeof word !== "number") {
    throw new QuipuError("INVALID_ARGUMENT", "the arguments of a command are strings, numbers or booleans");
  }
  // JSON.parse has rounded the number, so the command would not do what the client wanted.
  if (Number.isInteger(word) && !Number.isSafeInteger(word)) {
    throw new QuipuError("INVALID_ARGUMENT", `the number ${word} is not exact in JSON; send it as a string`);
  }
  return String(word);
}

/**
 * Returns the words of a command such as `/incrby/a%2Fb/1?EX=60`: the decoded path segments, then the body, then the
 * query parameters.
 */
export function wordsOfPath(url: string, body: Uint8Array | undefined): CommandArguments {
  const [path = "", query = ""] = url.split(/\?(.*)/s, 2);
  const words = path.slice(1).split("/").map(decodeURIComponent);
  const options = [...new URLSearchParams(query)].flatMap(([name, value]) => (value === "" ? [name] : [name, value]));
  return [...words.map(encodeUtf8), ...(body === undefined ? [] : [body]), ...options.map(encodeUtf8)];
}

/**
 * Formats a reply as JSON. `isBase64` is true if the client has asked for strings in Base64, so that JSON can carry any
 * bytes.
 */
export function answerText(reply: ReplyValue, isBase64: boolean): string {
  if (reply instanceof ReplyError) return `{"error":${JSON.stringify(reply.text)}}`;
  // "OK" is the only string that the clients do not decode.
  return `{"result":${reply === "OK" ? '"OK"' : jsonOf(reply, isBase64)}}`;
}

/** Formats a value as JSON. Integers keep all their digits. */
function jsonOf(reply: ReplyValue, isBase64: boolean): string {
  if (Array.isArray(reply)) return `[${reply.map((item: ReplyValue) => jsonOf(item, isBase64)).join(",")}]`;
  if (reply === null || typeof reply === "number" || typeof reply === "bigint") return String(reply);
  const value = reply instanceof ReplyError ? reply.text : reply;
  if (!isBase64) return JSON.stringify(replyText(value) ?? null);
  return `"${Buffer.from(value instanceof Uint8Array ? value : (replyText(value) ?? "")).toString("base64")}"`;
}
