/**
 * Parses the arguments of a command from one usage line, such as `key value [NX | XX] [EX seconds | PX milliseconds]`.
 * COMMAND DOCS, HELP and the test of arities read the same line, so they cannot disagree.
 *
 * Upper-case words are literal; lower-case words stand for values. `[…]` is optional, `a | b` is a choice, `(…)` is a
 * group, and `key [key ...]` or `[key ...]` repeats.
 */
import { invariant } from "@quipu/core";

/** The type of an argument, with the names of COMMAND DOCS. */
export type ArgumentType =
  | "key"
  | "string"
  | "integer"
  | "double"
  | "pattern"
  | "unix-time"
  | "pure-token"
  | "oneof"
  | "block";

export interface CommandArgument {
  readonly name: string;
  readonly type: ArgumentType;
  /** The word before the value, or the whole argument. */
  readonly token?: string;
  readonly isOptional: boolean;
  readonly isMultiple: boolean;
  /** The parts of `oneof` and `block`. */
  readonly parts: readonly CommandArgument[];
}

/** Types by the name of the value. Other values are strings. */
const typesByName: Readonly<Record<string, ArgumentType>> = {
  key: "key",
  newkey: "key",
  pattern: "pattern",
  decimal: "double",
  "unix-time-seconds": "unix-time",
  "unix-time-milliseconds": "unix-time",
  ...Object.fromEntries(
    [
      "seconds",
      "milliseconds",
      "count",
      "increment",
      "decrement",
      "cursor",
      "index",
      "integer",
      "clientid",
      "max_burst",
      "period",
      "quantity",
      "slot",
    ].map((name) => [name, "integer" as const]),
  ),
};

const plain = { isOptional: false, isMultiple: false, parts: [] } as const;

class SyntaxReader {
  readonly #words: readonly string[];
  #at = 0;

  constructor(syntax: string) {
    this.#words = syntax.match(/\.\.\.|[[\]()|]|[^[\]()|\s]+/g) ?? [];
  }

  /** Reads up to the end or the closing bracket. */
  all(): readonly CommandArgument[] {
    const choices = [this.#sequence()];
    while (this.#take("|")) choices.push(this.#sequence());
    const [first] = choices;
    return choices.length === 1 && first !== undefined ? first : [group("oneof", choices.map(asOne))];
  }

  get isAtEnd(): boolean {
    return this.#at === this.#words.length;
  }

  #take(word: string): boolean {
    if (this.#words[this.#at] !== word) return false;
    this.#at += 1;
    return true;
  }

  #sequence(): readonly CommandArgument[] {
    const sequence: CommandArgument[] = [];
    while (!this.isAtEnd && !["|", "]", ")", "..."].includes(this.#words[this.#at] as string)) {
      if (this.#take("[")) this.#optional(sequence);
      else sequence.push(this.#argument());
    }
    return sequence;
  }

  /** `[key ...]` after `key` means that the key can be repeated. */
  #optional(before: CommandArgument[]): void {
    const inner = asOne(this.all());
    const isMultiple = this.#take("...");
    invariant(this.#take("]"), `no ] in the usage ${this.#words.join(" ")}`);
    const count = inner.type === "block" && isMultiple ? inner.parts.length : 1;
    const repeated = before.slice(-count);
    if (isMultiple && repeated.length === count && asOne(repeated).name === inner.name) {
      before.splice(-count, count, { ...inner, isMultiple });
    } else before.push({ ...inner, isOptional: true, isMultiple });
  }

  #argument(): CommandArgument {
    if (this.#take("(")) {
      const inner = asOne(this.all());
      invariant(this.#take(")"), `no ) in the usage ${this.#words.join(" ")}`);
      return inner;
    }
    const word = this.#words[this.#at++] as string;
    if (!isToken(word)) return { ...plain, name: word, type: typesByName[word] ?? "string" };
    const next = this.#words[this.#at];
    const hasValue = next !== undefined && (next === "(" || (/^[a-z]/.test(next) && !isToken(next)));
    if (hasValue) return { ...this.#argument(), token: word };
    return { ...plain, name: word.toLowerCase(), type: "pure-token", token: word };
  }
}

function isToken(word: string): boolean {
  return word === word.toUpperCase() && /[A-Z0-9*]/.test(word);
}

function group(type: "oneof" | "block", parts: readonly CommandArgument[]): CommandArgument {
  return { ...plain, name: parts.map(({ name }) => name).join("_"), type, parts };
}

function asOne(sequence: readonly CommandArgument[]): CommandArgument {
  const [first] = sequence;
  return sequence.length === 1 && first !== undefined ? first : group("block", sequence);
}

export function readSyntax(syntax: string): readonly CommandArgument[] {
  const reader = new SyntaxReader(syntax);
  const all = reader.all();
  invariant(reader.isAtEnd, `a bracket too many in the usage ${syntax}`);
  return all;
}

/** Returns the minimum number of words that these arguments take. */
export function leastWords(all: readonly CommandArgument[]): number {
  return all.reduce((sum, argument) => sum + (argument.isOptional ? 0 : wordsOf(argument)), 0);
}

function wordsOf({ type, token, parts }: CommandArgument): number {
  if (type === "pure-token") return 1;
  const value =
    type === "oneof" ? Math.min(...parts.map((part) => leastWords([part]))) : type === "block" ? leastWords(parts) : 1;
  return value + (token === undefined ? 0 : 1);
}
