/** Reads the arguments of commands about the server, and copies the words of a command. */
import { RespRequestParser } from "@quipu/protocol";
import { type CommandArguments, Refusal, textAt } from "@quipu/state/redis";
import { namesMax, patternBytesMax } from "../../common/limits.ts";
import { copyOf } from "./byte-slices.ts";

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
