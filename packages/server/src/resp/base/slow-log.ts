/** SLOWLOG: the latest commands that occupied the server for long, with the beginning of their arguments. */
import type { CommandArguments } from "@quipu/state/redis";

export interface SlowCommand {
  readonly id: number;
  readonly atSeconds: number;
  readonly microseconds: number;
  readonly words: readonly Uint8Array[];
  readonly address: string;
  readonly clientName: string;
}

/**
 * The number of words kept of a command, as in Redis, so that a command with a thousand keys takes no more memory than
 * others.
 */
const wordsMax = 32;
const wordBytesMax = 128;

const encoder = new TextEncoder();

export class SlowLog {
  /** The logged commands, oldest first. */
  #commands: SlowCommand[] = [];
  #nextId = 0;

  get length(): number {
    return this.#commands.length;
  }

  add(command: Omit<SlowCommand, "id" | "words">, words: CommandArguments, lengthMax: number): void {
    this.#commands.push({ id: this.#nextId++, ...command, words: beginningOf(words) });
    this.shorten(lengthMax);
  }

  /** Returns up to `count` commands, newest first. */
  newest(count: number): readonly SlowCommand[] {
    return this.#commands.slice(Math.max(0, this.#commands.length - count)).reverse();
  }

  shorten(lengthMax: number): void {
    if (this.#commands.length > lengthMax) this.#commands.splice(0, this.#commands.length - lengthMax);
  }

  reset(): void {
    this.#commands = [];
  }
}

function beginningOf(words: CommandArguments): readonly Uint8Array[] {
  const shown = words.length > wordsMax ? words.slice(0, wordsMax - 1) : words;
  const kept = shown.map((word) =>
    // A copy, because the word is a view of everything that the client sent.
    word.length > wordBytesMax
      ? encoder.encode(`${latin1(word.subarray(0, wordBytesMax))}... (${word.length - wordBytesMax} more bytes)`)
      : word.slice(),
  );
  if (shown !== words) kept.push(encoder.encode(`... (${words.length - shown.length} more arguments)`));
  return kept;
}

const decoder = new TextDecoder("latin1");

function latin1(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}
