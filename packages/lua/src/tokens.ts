/** Splits a script into tokens (Lua 5.1 reference manual, §2.1). */
import { tokensMax } from "./limits.ts";
import { numberOfText } from "./number.ts";
import { LuaError } from "./value.ts";

/** A token. For a name, keyword or symbol, `text` is its source text. `raw` is the text that error messages quote. */
export type Token =
  | { readonly type: "name" | "keyword" | "symbol"; readonly text: string; readonly raw: string; readonly line: number }
  | { readonly type: "string"; readonly text: string; readonly raw: string; readonly line: number }
  | { readonly type: "number"; readonly text: ""; readonly value: number; readonly raw: string; readonly line: number }
  | { readonly type: "end"; readonly text: "<eof>"; readonly raw: "<eof>"; readonly line: number };

const keywords: ReadonlySet<string> = new Set(
  "and break do else elseif end false for function if in local nil not or repeat return then true until while".split(
    " ",
  ),
);

/** Symbols of more than one character, the longer ones first. */
const longSymbols: readonly string[] = ["...", "..", "==", "~=", "<=", ">="];

const escapes: Readonly<Record<string, string>> = {
  a: "\x07",
  b: "\b",
  f: "\f",
  n: "\n",
  r: "\r",
  t: "\t",
  v: "\v",
};

const namePattern = /[A-Za-z_][A-Za-z0-9_]*/y;
const spacePattern = /[ \t\v\f\r]+/y;
const numberPattern = /(?:\d|\.\d)[\d.]*(?:[eE][-+]?)?[A-Za-z0-9_]*/y;

/** The message of a syntax error, as Redis shows it. */
export function syntaxError(chunk: string, line: number, text: string, near: string): LuaError {
  return new LuaError(`${chunk}:${line}: ${text} near '${near}'`);
}

export class Tokenizer {
  readonly #source: string;
  readonly #chunk: string;
  readonly #onToken: (() => void) | undefined;
  #count = 0;
  #at = 0;
  #line = 1;

  /** `chunk` is the name of the script in error messages. */
  constructor(source: string, chunk: string, onToken: (() => void) | undefined) {
    this.#onToken = onToken;
    this.#source = source;
    this.#chunk = chunk;
    if (source.startsWith("#")) this.#skipLine();
  }

  next(): Token {
    this.#skipSpace();
    const source = this.#source;
    const line = this.#line;
    const first = source[this.#at];
    if (first === undefined) return { type: "end", text: "<eof>", raw: "<eof>", line };
    if (++this.#count > tokensMax) throw this.#error(`the script has more than ${tokensMax} tokens`, first);
    this.#onToken?.();
    const name = this.#match(namePattern);
    if (name !== undefined) return { type: keywords.has(name) ? "keyword" : "name", text: name, raw: name, line };
    const number = this.#match(numberPattern);
    if (number !== undefined) {
      const value = numberOfText(number);
      if (value === undefined) throw this.#error("malformed number", number);
      return { type: "number", text: "", value, raw: number, line };
    }
    if (first === "'" || first === '"') return this.#quoted(first);
    const level = first === "[" ? this.#longBracket() : -1;
    if (level >= 0) {
      const start = this.#at;
      const text = this.#long(level, "unfinished long string");
      return { type: "string", text, raw: source.slice(start, this.#at), line };
    }
    const symbol = source[this.#at + 1] === "=" || first === "." ? this.#longSymbol(first) : first;
    this.#at += symbol.length;
    return { type: "symbol", text: symbol, raw: symbol, line };
  }

  #longSymbol(first: string): string {
    return longSymbols.find((each) => this.#source.startsWith(each, this.#at)) ?? first;
  }

  #error(text: string, near: string): LuaError {
    return syntaxError(this.#chunk, this.#line, text, near);
  }

  #match(pattern: RegExp): string | undefined {
    pattern.lastIndex = this.#at;
    // Use `test`, because `exec` allocates an array for each token.
    if (!pattern.test(this.#source)) return undefined;
    const start = this.#at;
    this.#at = pattern.lastIndex;
    return this.#source.slice(start, this.#at);
  }

  #skipLine(): void {
    const end = this.#source.indexOf("\n", this.#at);
    this.#at = end < 0 ? this.#source.length : end;
  }

  #skipSpace(): void {
    for (;;) {
      if (this.#match(spacePattern) !== undefined) continue;
      if (this.#source[this.#at] === "\n") {
        this.#at++;
        this.#line++;
      } else if (this.#source.startsWith("--", this.#at)) {
        this.#at += 2;
        const level = this.#source[this.#at] === "[" ? this.#longBracket() : -1;
        if (level < 0) this.#skipLine();
        else this.#long(level, "unfinished long comment");
      } else return;
    }
  }

  /** Number of `=` in a long bracket that begins here, or -1. */
  #longBracket(): number {
    let end = this.#at + 1;
    while (this.#source[end] === "=") end++;
    return this.#source[end] === "[" ? end - this.#at - 1 : -1;
  }

  #long(level: number, unfinished: string): string {
    const start = this.#at + level + 2;
    const end = this.#source.indexOf(`]${"=".repeat(level)}]`, start);
    if (end < 0) {
      this.#line += this.#source.slice(start).split("\n").length - 1;
      throw this.#error(unfinished, "<eof>");
    }
    const text = this.#source.slice(start, end);
    this.#line += text.split("\n").length - 1;
    this.#at = end + level + 2;
    return text.replace(/\r\n|\n\r|\r/g, "\n").replace(/^\n/, "");
  }

  #quoted(quote: string): Token {
    const source = this.#source;
    const start = this.#at;
    const line = this.#line;
    let text = "";
    for (let at = start + 1; ; at++) {
      const character = source[at];
      if (character === undefined) throw this.#error("unfinished string", "<eof>");
      if (character === "\n") throw this.#error("unfinished string", source.slice(start, at));
      if (character === quote) {
        this.#at = at + 1;
        return { type: "string", text, raw: source.slice(start, at + 1), line };
      }
      if (character !== "\\") {
        text += character;
        continue;
      }
      const escaped = source[++at];
      if (escaped === undefined) throw this.#error("unfinished string", "<eof>");
      const code = /^\d{1,3}/.exec(source.slice(at, at + 3))?.[0];
      if (escaped === "\n") this.#line++;
      if (code === undefined) {
        text += escapes[escaped] ?? escaped;
        continue;
      }
      if (Number(code) > 255) throw this.#error("escape sequence too large", source.slice(start, at - 1));
      at += code.length - 1;
      text += String.fromCharCode(Number(code));
    }
  }
}
