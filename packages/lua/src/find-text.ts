/** `string.find` without a pattern. */
import type { Runtime } from "./runtime.ts";

/**
 * Returns the first index of `wanted` in `text` at or after `from`, or -1. Uses the algorithm of Knuth, Morris and
 * Pratt, whose time grows with the sum of both lengths. That of `indexOf` can grow with their product, which means
 * minutes for some hundred kilobytes.
 */
export function findText(runtime: Runtime, text: string, wanted: string, from: number): number {
  if (wanted.length < 2) {
    runtime.readString(text);
    return text.indexOf(wanted, from);
  }
  if (wanted.length > text.length - from) return -1;
  runtime.walkString(text.length - from + wanted.length);
  const borders = bordersOf(wanted);
  let matched = 0;
  for (let at = from; at < text.length; at++) {
    const code = text.charCodeAt(at);
    while (matched > 0 && wanted.charCodeAt(matched) !== code) matched = borders[matched - 1] as number;
    if (wanted.charCodeAt(matched) === code) matched++;
    if (matched === wanted.length) return at + 1 - matched;
  }
  return -1;
}

/** For each prefix of the text, returns the length of its longest proper prefix that is also its suffix. */
function bordersOf(text: string): Int32Array {
  const borders = new Int32Array(text.length);
  let length = 0;
  for (let at = 1; at < text.length; at++) {
    const code = text.charCodeAt(at);
    while (length > 0 && text.charCodeAt(length) !== code) length = borders[length - 1] as number;
    if (text.charCodeAt(length) === code) length++;
    borders[at] = length;
  }
  return borders;
}
