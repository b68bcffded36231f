/**
 * Glob patterns of KEYS and SCAN MATCH, by Redis' rules (stringmatchlen): `*`, `?`, `[a-c]`, `[^x]`, `\` to escape.
 *
 * Patterns match bytes, not characters. Any match takes at most pattern length × string length: every token but `*`
 * consumes exactly one byte, so on a mismatch only the last `*` has to try again, one byte further on.
 */
import type { Budget } from "@quipu/core";

/** The number of pattern bytes whose comparison costs one step. */
const comparisonsPerStep = 6;
/** Steps are spent in portions, because spending takes longer than comparing. */
const comparisonsPerPayment = 256 * comparisonsPerStep;

const codeStar = 42;
const codeMinus = 45;
const codeQuestion = 63;
const codeOpen = 91;
const codeBackslash = 92;
const codeClose = 93;
const codeCaret = 94;

/** True if `pattern` matches the whole `text`. Throws OutOfSteps. Without a budget, the caller limits the lengths. */
export function globMatches(pattern: Uint8Array, text: Uint8Array, budget?: Budget): boolean {
  let comparisons = 0;
  let patternAt = 0;
  let textAt = 0;
  /** Position after the last `*`, and the position in the text from which it is tried; -1: no `*` yet. */
  let starPattern = -1;
  let starText = 0;
  while (textAt < text.length) {
    if (++comparisons >= comparisonsPerPayment) {
      budget?.spend(Math.floor(comparisons / comparisonsPerStep));
      comparisons = 0;
    }
    // The last byte of the text is left to the code below.
    const same = plainLength(pattern, patternAt, text, textAt, text.length - 1);
    patternAt += same;
    textAt += same;
    comparisons += same;
    if (patternAt < pattern.length && pattern[patternAt] === codeStar) {
      starPattern = ++patternAt;
      // A star at the end matches the rest, which then costs no steps.
      starText = textAt = patternAt === pattern.length ? text.length : textAt;
      continue;
    }
    const isInside = patternAt < pattern.length;
    const next = isInside ? matchToken(pattern, patternAt, text[textAt] as number) : -1;
    // If a class does not match, its end is not known, so the rest of the pattern is charged.
    if (isInside && pattern[patternAt] === codeOpen) comparisons += (next >= 0 ? next : pattern.length) - patternAt;
    if (next >= 0) {
      patternAt = next;
      textAt++;
    } else if (starPattern >= 0) {
      patternAt = starPattern;
      textAt = ++starText;
    } else {
      break;
    }
  }
  for (; textAt === text.length && pattern[patternAt] === codeStar; patternAt++) comparisons++;
  budget?.spend(Math.floor(comparisons / comparisonsPerStep));
  return textAt === text.length && patternAt === pattern.length;
}

/** Returns how many plain bytes and `?` of the pattern, from `from` on, match `text[start, end)`. */
function plainLength(pattern: Uint8Array, from: number, text: Uint8Array, start: number, end: number): number {
  const lengthMax = Math.min(pattern.length - from, end - start);
  let length = 0;
  for (; length < lengthMax; length++) {
    const token = pattern[from + length];
    if (token !== text[start + length] && token !== codeQuestion) break;
    if (token === codeStar || token === codeOpen || token === codeBackslash) break;
  }
  return length;
}

/** Returns the next position in the pattern if the token at `at`, which is not `*`, matches `byte`; otherwise -1. */
function matchToken(pattern: Uint8Array, at: number, byte: number): number {
  const token = pattern[at];
  if (token === codeQuestion) return at + 1;
  if (token === codeOpen) return matchClass(pattern, at + 1, byte);
  // A backslash at the end stands for itself.
  const literal = token === codeBackslash && at + 1 < pattern.length ? at + 1 : at;
  return pattern[literal] === byte ? literal + 1 : -1;
}

/**
 * Like {@link matchToken}, for a class. `start` is the position after the opening bracket. A class without a closing
 * bracket ends with the pattern.
 */
function matchClass(pattern: Uint8Array, start: number, byte: number): number {
  const negated = pattern[start] === codeCaret;
  let at = negated ? start + 1 : start;
  let found = false;
  while (at < pattern.length && pattern[at] !== codeClose) {
    const first = pattern[at] as number;
    if (first === codeBackslash && at + 1 < pattern.length) {
      found ||= pattern[at + 1] === byte;
      at += 2;
    } else if (at + 2 < pattern.length && pattern[at + 1] === codeMinus) {
      // The character after the dash is the other end, even if it is a closing bracket. The ends may be in either
      // order.
      const last = pattern[at + 2] as number;
      found ||= byte >= Math.min(first, last) && byte <= Math.max(first, last);
      at += 3;
    } else {
      found ||= first === byte;
      at++;
    }
  }
  return found !== negated ? Math.min(at + 1, pattern.length) : -1;
}

/** Returns the prefix of all keys that match a glob pattern. A backslash escapes the next byte. */
export function literalStart(pattern: Uint8Array | null): Uint8Array {
  const bytes: number[] = [];
  for (let at = 0; pattern !== null && at < pattern.length; at++) {
    const character = String.fromCharCode(pattern[at] as number);
    if ("*?[".includes(character)) break;
    if (character === "\\" && at + 1 < pattern.length) at++;
    bytes.push(pattern[at] as number);
  }
  return Uint8Array.from(bytes);
}
