/** Patterns of Lua (5.1 reference manual, §5.4.1). */
import type { Runtime } from "./runtime.ts";
import type { Value } from "./table.ts";

const capturesMax = 32; // The maximum number of captures (LUA_MAXCAPTURES).
/** The maximum depth of nested calls of the matcher. Each repeating part of a pattern takes one. */
const nestingMax = 200;

/** Marks a capture that is not closed yet. */
const isOpen = -1;
/** Marks a position capture, `()`. */
const isPosition = -2;

interface Capture {
  readonly start: number;
  length: number;
}

const classes: Readonly<Record<string, (code: number) => boolean>> = {
  a: (code) => isLower(code | 0x20),
  c: (code) => code < 32 || code === 127,
  d: isDigit,
  l: isLower,
  p: (code) => code > 32 && code < 127 && !isAlphanumeric(code),
  s: (code) => code === 32 || (code >= 9 && code <= 13),
  u: (code) => code >= 65 && code <= 90,
  w: isAlphanumeric,
  x: (code) => isDigit(code) || ((code | 0x20) >= 97 && (code | 0x20) <= 102),
  z: (code) => code === 0,
};

function isDigit(code: number): boolean {
  return code >= 48 && code <= 57;
}

function isLower(code: number): boolean {
  return code >= 97 && code <= 122;
}

function isAlphanumeric(code: number): boolean {
  return isDigit(code) || isLower(code | 0x20);
}

/** The test of each class, by the code of its lower-case letter. */
const classesByCode = Array.from({ length: 256 }, (_, code) => classes[String.fromCharCode(code)]);

/** `letter` is the code after a `%`. An upper-case letter negates its class; other characters stand for themselves. */
function isInClass(code: number, letter: number): boolean {
  const test = classesByCode[letter | 0x20];
  return test === undefined ? letter === code : test(code) === isLower(letter);
}

export class Matcher {
  readonly text: string;
  readonly #pattern: string;
  readonly #runtime: Runtime;
  captures: Capture[] = [];
  #nesting = 0;

  constructor(runtime: Runtime, text: string, pattern: string) {
    this.#runtime = runtime;
    this.text = text;
    this.#pattern = pattern;
  }

  /** Matches the pattern from index `from` against the text at `at`. Returns the end of the match, or -1. */
  match(at: number, from: number): number {
    if (this.captures.length > 0) this.captures = [];
    this.#nesting = 0;
    this.#runtime.spend(1);
    return this.#match(at, from);
  }

  #match(start: number, from: number): number {
    if (++this.#nesting > nestingMax) throw this.#runtime.error("pattern too complex");
    const end = this.#matchHere(start, from);
    this.#nesting--;
    return end;
  }

  #matchHere(start: number, from: number): number {
    const pattern = this.#pattern;
    let at = start;
    let part = from;
    while (part < pattern.length) {
      this.#runtime.spend(1);
      const first = pattern[part];
      if (first === "(") {
        const isPositionCapture = pattern[part + 1] === ")";
        return this.#open(at, part + (isPositionCapture ? 2 : 1), isPositionCapture ? isPosition : isOpen);
      }
      if (first === ")") return this.#close(at, part + 1);
      if (first === "$" && part + 1 === pattern.length) return at === this.text.length ? at : -1;
      if (first === "%" && pattern[part + 1] === "b") {
        at = this.#balanced(at, part + 2);
        if (at < 0) return -1;
        part += 4;
        continue;
      }
      if (first === "%" && pattern[part + 1] === "f") {
        const end = this.#classEnd(part + 2, "missing '[' after '%f' in pattern");
        if (!this.#isFrontier(at, part + 2, end)) return -1;
        part = end;
        continue;
      }
      if (first === "%" && isDigit(pattern.charCodeAt(part + 1))) {
        at = this.#again(at, pattern[part + 1] as string);
        if (at < 0) return -1;
        part += 2;
        continue;
      }
      const end = this.#classEnd(part);
      const repeat = pattern[end];
      if (repeat === "*") return this.#most(at, part, end, 0);
      if (repeat === "+") return this.#most(at, part, end, 1);
      if (repeat === "-") return this.#fewest(at, part, end);
      const isHere = this.#isOne(at, part, end);
      if (repeat === "?") {
        const found = isHere ? this.#match(at + 1, end + 1) : -1;
        if (found >= 0) return found;
        part = end + 1;
        continue;
      }
      if (!isHere) return -1;
      at++;
      part = end;
    }
    return at;
  }

  /** Index after the single character class at `part`. */
  #classEnd(part: number, missing?: string): number {
    const pattern = this.#pattern;
    if (missing !== undefined && pattern[part] !== "[") throw this.#runtime.error(missing);
    if (pattern[part] === "%") {
      if (part + 1 >= pattern.length) throw this.#runtime.error("malformed pattern (ends with '%')");
      return part + 2;
    }
    if (pattern[part] !== "[") return part + 1;
    let at = part + 1;
    if (pattern[at] === "^") at++;
    do {
      if (at >= pattern.length) throw this.#runtime.error("malformed pattern (missing ']')");
      at += pattern[at] === "%" ? 2 : 1;
    } while (pattern[at] !== "]");
    this.#runtime.walkString(at - part);
    return at + 1;
  }

  #isOne(at: number, part: number, end: number): boolean {
    return at < this.text.length && this.#isIn(this.text.charCodeAt(at), part, end);
  }

  #isIn(code: number, part: number, end: number): boolean {
    const first = this.#pattern[part];
    if (first === ".") return true;
    if (first === "%") return isInClass(code, this.#pattern.charCodeAt(part + 1));
    return first === "[" ? this.#isInSet(code, part, end - 1) : first?.charCodeAt(0) === code;
  }

  #isInSet(code: number, part: number, last: number): boolean {
    const pattern = this.#pattern;
    this.#runtime.spend((last - part) >> 1);
    const isNegated = pattern[part + 1] === "^";
    for (let at = part + (isNegated ? 2 : 1); at < last; at++) {
      if (pattern[at] === "%") {
        if (isInClass(code, pattern.charCodeAt(++at))) return !isNegated;
      } else if (pattern[at + 1] === "-" && at + 2 < last) {
        if (pattern.charCodeAt(at) <= code && code <= pattern.charCodeAt(at + 2)) return !isNegated;
        at += 2;
      } else if (pattern.charCodeAt(at) === code) return !isNegated;
    }
    return isNegated;
  }

  #most(at: number, part: number, end: number, least: number): number {
    let count = 0;
    while (this.#isOne(at + count, part, end)) {
      this.#runtime.spend(1);
      count++;
    }
    for (; count >= least; count--) {
      const found = this.#match(at + count, end + 1);
      if (found >= 0) return found;
    }
    return -1;
  }

  #fewest(start: number, part: number, end: number): number {
    for (let at = start; ; at++) {
      const found = this.#match(at, end + 1);
      if (found >= 0) return found;
      if (!this.#isOne(at, part, end)) return -1;
    }
  }

  #open(at: number, part: number, length: number): number {
    if (this.captures.length >= capturesMax) throw this.#runtime.error("too many captures");
    this.captures.push({ start: at, length });
    const end = this.#match(at, part);
    if (end < 0) this.captures.pop();
    return end;
  }

  #close(at: number, part: number): number {
    const capture = this.captures.findLast(({ length }) => length === isOpen);
    if (capture === undefined) throw this.#runtime.error("invalid pattern capture");
    capture.length = at - capture.start;
    const end = this.#match(at, part);
    if (end < 0) capture.length = isOpen;
    return end;
  }

  #balanced(at: number, part: number): number {
    const [open, close] = [this.#pattern[part], this.#pattern[part + 1]];
    if (close === undefined) throw this.#runtime.error("unbalanced pattern");
    if (this.text[at] !== open) return -1;
    let depth = 1;
    for (let end = at + 1; end < this.text.length; end++) {
      this.#runtime.spend(1);
      if (this.text[end] === close) {
        if (--depth === 0) return end + 1;
      } else if (this.text[end] === open) depth++;
    }
    return -1;
  }

  #isFrontier(at: number, part: number, end: number): boolean {
    const [before, here] = [at === 0 ? 0 : this.text.charCodeAt(at - 1), this.text.charCodeAt(at) || 0];
    return !this.#isInSet(before, part, end - 1) && this.#isInSet(here, part, end - 1);
  }

  /** Matches a back reference such as `%1`: the same text as that capture. */
  #again(at: number, digit: string): number {
    const capture = this.captures[Number(digit) - 1];
    if (capture === undefined || capture.length === isOpen) throw this.#runtime.error("invalid capture index");
    const text = this.text.slice(capture.start, capture.start + Math.max(0, capture.length));
    this.#runtime.spend(text.length);
    return this.text.startsWith(text, at) ? at + text.length : -1;
  }

  /** Returns the capture `index`, counted from 0. If the pattern has no captures, capture 0 is the whole match. */
  capture(index: number, start: number, end: number): Value {
    const capture = this.captures[index];
    if (capture === undefined) {
      if (index > 0) throw this.#runtime.error("invalid capture index");
      return this.text.slice(start, end);
    }
    if (capture.length === isPosition) return capture.start + 1;
    if (capture.length === isOpen) throw this.#runtime.error("unfinished capture");
    return this.text.slice(capture.start, capture.start + capture.length);
  }

  /** All captures, or the whole match. */
  values(start: number, end: number): readonly Value[] {
    const values = [this.capture(0, start, end)];
    for (let index = 1; index < this.captures.length; index++) values.push(this.capture(index, start, end));
    return values;
  }
}
