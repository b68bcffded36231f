/** Reads the text of a command: words as in redis-cli, or a JSON array, which needs no quoting. */
import { requestLimits, splitInline } from "@quipu/protocol";

/** Returns the words of a command, or an error text if it cannot be sent. */
export function wordsOf(command: string): readonly Uint8Array[] | string {
  const words = command.trimStart().startsWith("[") ? wordsOfJson(command) : wordsOfLine(command);
  return typeof words !== "string" && isTooLong(words) ? "ERR the command is too long for Quipu" : words;
}

/**
 * The allowances for the prefix `Q.ONCE key AT time Q.FENCE lock token`, in words and bytes, and for the RESP header of
 * each word.
 */
const aroundWords = 7;
const aroundBytesMax = 1024;
const headerBytesMax = 16;

/**
 * True if the command exceeds the server's request limits. The server would close the connection, so the commands of
 * other rows would be lost on every attempt.
 */
function isTooLong(words: readonly Uint8Array[]): boolean {
  const { argumentsMax, bulkBytesMax, commandBytesMax } = requestLimits;
  let bytes = aroundBytesMax;
  for (const { length } of words) {
    if (length > bulkBytesMax) return true;
    bytes += length + headerBytesMax;
  }
  return bytes > commandBytesMax || words.length + aroundWords > argumentsMax;
}

function wordsOfLine(command: string): readonly Uint8Array[] | string {
  const bytes = Buffer.from(command);
  const words: Uint8Array[] = [];
  const isBalanced = splitInline(bytes, 0, bytes.length, (start, end) => words.push(bytes.subarray(start, end)));
  if (!isBalanced) return "ERR unbalanced quotes in the command";
  return words.length === 0 ? "ERR the command is empty" : words;
}

function wordsOfJson(command: string): readonly Uint8Array[] | string {
  let items: unknown;
  try {
    items = JSON.parse(command);
  } catch {
    return "ERR the command begins with [ but is not a JSON array";
  }
  if (!Array.isArray(items) || items.length === 0) return "ERR the command is empty";
  const words: Uint8Array[] = [];
  for (const item of items as readonly unknown[]) {
    const isExact = typeof item === "string" || (typeof item === "number" && Number.isSafeInteger(item));
    if (!isExact) return "ERR command arguments must be strings or integers; write large numbers as strings";
    words.push(Buffer.from(String(item)));
  }
  return words;
}
