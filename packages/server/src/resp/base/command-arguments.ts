/** Reads the arguments of commands about the server, and copies the words of a command. */
import { RespRequestParser } from "@quipu/protocol";
import { type CommandArguments, Refusal, textAt } from "@quipu/state/redis";
import { namesMax, patternBytesMax } from "../../common/limits.ts";

/** Returns the arguments from index `from` on as names, such as those of commands or settings. */
export function namesFrom(args: CommandArguments, from: number): readonly string[] {
  if (args.length - from > namesMax) throw new Refusal(`OVERLOADED ask for at most ${namesMax} names at a time`);
  return args.slice(from).map((_, offset) => textAt(args, from + offset));
}

/** Checks the length of a pattern that will be matched without a step budget. */
export function shortPattern(pattern: Uint8Array): Uint8Array {
  if (pattern.length > patternBytesMax) throw new Refusal(`ERR a pattern has at most ${patternBytesMax} bytes`);
  return pattern;
}

/**
 * Copies the words of the parser's current command into one buffer, because the command may be queued or have to wait.
 */
export function copyWords(parser: RespRequestParser): CommandArguments {
  const start = parser.argumentStart(0);
  const copy = copyOf(parser.bytes, start, parser.argumentEnd(parser.argumentCount - 1));
  const words: Uint8Array[] = [];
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
  copy.set(viewOf(bytes, start, end));
  return copy;
}
