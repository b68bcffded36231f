/** Reads the parts of EDN, the data notation of Clojure (edn-format.org), that recorded histories use. */

/** A value of EDN. A set is read as a list, and a symbol as a string. */
export type Edn = null | boolean | number | string | EdnKeyword | readonly Edn[] | EdnMap;

export interface EdnKeyword {
  readonly keyword: string;
}

export interface EdnMap {
  /** The values by keyword, without its colon. Other keys are omitted. */
  readonly entries: ReadonlyMap<string, Edn>;
}

/** The limit on nesting: deeper than any history, and far from a stack overflow. */
const depthMax = 100;
const closing: Readonly<Record<string, string>> = { "(": ")", "[": "]", "{": "}" };

export class EdnError extends Error {
  override readonly name = "EdnError";
}

/** All values in `text`, in order. Throws {@link EdnError} if it is not EDN. */
export function parseEdn(text: string): readonly Edn[] {
  return new EdnReader(text).all();
}

export function isEdnMap(value: Edn | undefined): value is EdnMap {
  return typeof value === "object" && value !== null && "entries" in value && value.entries instanceof Map;
}

/** The name of the keyword; undefined if `value` is no keyword. */
export function keywordName(value: Edn | undefined): string | undefined {
  return typeof value === "object" && value !== null && "keyword" in value ? value.keyword : undefined;
}

class EdnReader {
  readonly #text: string;
  #at = 0;
  #depth = 0;

  constructor(text: string) {
    this.#text = text;
  }

  all(): readonly Edn[] {
    const values: Edn[] = [];
    for (this.#skip(); this.#at < this.#text.length; this.#skip()) values.push(this.#value());
    return values;
  }

  #fail(what: string): never {
    const line = this.#text.slice(0, this.#at).split("\n").length;
    throw new EdnError(`line ${line}: ${what}`);
  }

  /** Skips blanks, commas, comments and discarded values. */
  #skip(): void {
    for (;;) {
      const character = this.#text[this.#at];
      if (character === undefined) return;
      if (character === "," || /\s/.test(character)) this.#at += 1;
      else if (character === ";") {
        const end = this.#text.indexOf("\n", this.#at);
        this.#at = end < 0 ? this.#text.length : end;
      } else if (this.#text.startsWith("#_", this.#at)) {
        this.#at += 2;
        this.#skip();
        this.#value();
      } else return;
    }
  }

  #value(): Edn {
    const character = this.#text[this.#at] ?? this.#fail("a value is missing at the end");
    if (character === '"') return this.#string();
    if (character === "(" || character === "[") return this.#sequence(character);
    if (character === "{") return mapOf(this.#sequence(character));
    if (character === "#") {
      // A set, or a tag that describes the next value; histories do not need tags.
      this.#at += 1;
      if (this.#text[this.#at] === "{") return this.#sequence("{");
      this.#token();
      this.#skip();
      return this.#value();
    }
    return this.#atom(this.#token());
  }

  #sequence(opening: string): readonly Edn[] {
    this.#depth += 1;
    if (this.#depth > depthMax) this.#fail(`nested deeper than ${depthMax}`);
    this.#at += 1;
    const values: Edn[] = [];
    for (this.#skip(); this.#text[this.#at] !== closing[opening]; this.#skip()) values.push(this.#value());
    this.#at += 1;
    this.#depth -= 1;
    return values;
  }

  #string(): string {
    const literal = /"(?:[^"\\]|\\[^])*"/y;
    literal.lastIndex = this.#at;
    const found = literal.exec(this.#text)?.[0] ?? this.#fail("a string does not end");
    this.#at += found.length;
    const escapes: Readonly<Record<string, string>> = { n: "\n", t: "\t", r: "\r" };
    return found.slice(1, -1).replace(/\\([^])/g, (_, escaped: string) => escapes[escaped] ?? escaped);
  }

  #token(): string {
    const token = /[^\s,;"()[\]{}]+/y;
    token.lastIndex = this.#at;
    const found = token.exec(this.#text)?.[0] ?? this.#fail(`unexpected ${this.#text[this.#at] ?? "end"}`);
    this.#at += found.length;
    return found;
  }

  #atom(token: string): Edn {
    if (token === "nil") return null;
    if (token === "true" || token === "false") return token === "true";
    if (token.startsWith(":")) return { keyword: token.slice(1) };
    if (/^[+-]?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?[NM]?$/.test(token)) return Number(token.replace(/[NM]$/, ""));
    return token; // A symbol.
  }
}

function mapOf(values: readonly Edn[]): EdnMap {
  if (values.length % 2 !== 0) throw new EdnError(`a map with an odd number of keys and values: ${values.length}`);
  const entries = new Map<string, Edn>();
  for (let i = 0; i < values.length; i += 2) {
    const name = keywordName(values[i]);
    if (name !== undefined) entries.set(name, values[i + 1] as Edn);
  }
  return { entries };
}
