/** Reads the arguments of commands about the server, and copies the words of a command. */
import { RespRequestParser } from "@quipu/protocol";
import { type CommandArguments, Refusal, textAt } from "@quipu/state/redis";
import { namesMax, patternBytesMax } from "../../common/limits.ts";

/** Returns the arguments from index `from` on as names, such as those of commands or settings. */
export function namesFrom(args: CommandArguments, from: number): readonly string[] {
  if (args.length - from > namesMax) throw new Refusal(`OVERLOADED request at most ${namesMax} names at a time`);
  return args.slice(from).map((_, offset) => textAt(args, from + offset));
}

/** Checks the length of a pattern that will be matched without a step budget. */
export function shortPattern(pattern: Uint8Array): Uint8Array {
  if (pattern.length > patternBytesMax) throw new Refusal(`ERR the pattern is longer than ${patternBytesMax} bytes`);
  return pattern;
}

/** V8 keeps an array of up to this many bytes on its heap. A longer one, or a view of one, costs a call of `malloc`. */
const heapBytesMax = 64;
/** More words share one buffer, which takes less memory. */
const separateWordsMax = 12;

/**
 * Copies the words of the parser's current command, because the command may be queued or have to wait.
 */
export function copyWords(parser: RespRequestParser): CommandArguments {
  const start = parser.argumentStart(0);
  const words: Uint8Array[] = [];
  if (parser.argumentCount <= separateWordsMax) {
    for (let index = 0; index < parser.argumentCount; index++)
      words.push(copyOf(parser.bytes, parser.argumentStart(index), parser.argumentEnd(index)));
    return words;
  }
  const copy = copyOf(parser.bytes, start, parser.argumentEnd(parser.argumentCount - 1));
  for (let index = 0; index < parser.argumentCount; index++) {
    words.push(copy.subarray(parser.argumentStart(index) - start, parser.argumentEnd(index) - start));
  }
  return words;
}

// Slices of a chunk read from a socket: views for use while the chunk exists, and copies for longer.

/** Returns a plain view. Buffer's own `subarray` creates a Buffer, which takes several times as long. */
export function viewOf(bytes: Uint8Array, start: number, end: number): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset + start, end - start);
}

export function copyOf(bytes: Uint8Array, start: number, end: number): Uint8Array {
  const copy = new Uint8Array(end - start);
  if (copy.length > heapBytesMax) copy.set(viewOf(bytes, start, end));
  else for (let at = 0; at < copy.length; at++) copy[at] = bytes[start + at] as number;
  return copy;
}
