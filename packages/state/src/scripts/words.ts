/** The words of a command that a script calls. */
import { type Int64, int64Parse, redisErrorText } from "@quipu/core";
import type { Runtime } from "@quipu/lua";

/** A failed call of a command. `text` is the error message as Redis words it. */
export class CallError extends Error {
  override readonly name = "CallError";
  readonly text: string;

  constructor(text: string) {
    super(text);
    this.text = text;
  }
}

export function syntaxError(): CallError {
  return new CallError("ERR syntax error");
}

export function wrongCount(): CallError {
  return new CallError("ERR Wrong number of args calling Redis command from script");
}

export class Words {
  readonly name: string;
  readonly #words: readonly string[];
  readonly #runtime: Runtime;

  /** Each character of `words` stands for one byte. */
  constructor(words: readonly string[], runtime: Runtime) {
    this.#runtime = runtime;
    this.#words = words;
    this.name = (words[0] ?? "").toLowerCase();
  }

  get count(): number {
    return this.#words.length;
  }

  bytes(at: number): Uint8Array {
    const word = this.#words[at] as string;
    const bytes = new Uint8Array(word.length);
    for (let index = 0; index < word.length; index++) bytes[index] = word.charCodeAt(index);
    return bytes;
  }

  /**
   * Returns a word as a key. Spends steps each time, because a command on a hash uses its key once for each field.
   * Throws OutOfSteps.
   */
  key(at: number): Uint8Array {
    this.#runtime.walkString(this.text(at).length);
    return this.bytes(at);
  }

  keys(from: number): readonly Uint8Array[] {
    return this.#words.slice(from).map((_, index) => this.bytes(from + index));
  }

  text(at: number): string {
    return this.#words[at] as string;
  }

  /** The name of an option, in upper case. */
  keyword(at: number): string {
    return this.text(at).toUpperCase();
  }

  int64(at: number): Int64 {
    const value = at < this.count ? int64Parse(this.bytes(at)) : undefined;
    if (value === undefined) throw new CallError(redisErrorText("NOT_AN_INTEGER"));
    return value;
  }
}
