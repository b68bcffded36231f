/** The library `string` (§5.4), without `dump`. A character is a byte. */
import type { Arguments, LibraryFunction } from "./arguments.ts";
import { findText } from "./find-text.ts";
import { format } from "./format.ts";
import { Matcher } from "./pattern.ts";
import { stringOf } from "./runtime.ts";
import { stringOfBytes } from "@quipu/core";
import { bytesOfString, isTrue, typeName } from "./value.ts";
import type { Value } from "./table.ts";

type Values = readonly Value[];

/** Most values that `byte` returns. */
const bytesMax = 8_000;
/** The steps that `gsub` and `gmatch` are charged for each match, besides those of the pattern. */
const matchSteps = 10;

/** Resolves a position that counts from 1. Negative positions count from the end. */
function fromEnd(position: number, length: number): number {
  return position >= 0 ? position : Math.max(0, length + position + 1);
}

function changed(change: (bytes: Uint8Array) => Uint8Array): LibraryFunction {
  return (args, read) => {
    const text = read.string(args, 1);
    read.runtime.makeString(text.length);
    read.runtime.walkString(2 * text.length);
    return [stringOfBytes(change(bytesOfString(text)))];
  };
}

/** Converts only ASCII letters, as in the locale of Redis. */
const lower = (bytes: Uint8Array): Uint8Array => bytes.map((code) => (code >= 65 && code <= 90 ? code + 32 : code));
const upper = (bytes: Uint8Array): Uint8Array => bytes.map((code) => (code >= 97 && code <= 122 ? code - 32 : code));

function byte(args: Values, read: Arguments): Values {
  const text = read.string(args, 1);
  const first = fromEnd(read.integer(args, 2, 1), text.length);
  const last = Math.min(text.length, fromEnd(read.integer(args, 3, first), text.length));
  if (last - first >= bytesMax) throw read.runtime.error("string slice too long");
  const codes: number[] = [];
  for (let at = Math.max(1, first); at <= last; at++) codes.push(text.charCodeAt(at - 1));
  return codes;
}

function char(args: Values, read: Arguments): Values {
  let text = "";
  for (let at = 1; at <= args.length; at++) {
    const code = read.int(args, at);
    if (code < 0 || code > 255) throw read.error(at, "invalid value");
    text += String.fromCharCode(code);
  }
  return [text];
}

function rep(args: Values, read: Arguments): Values {
  const text = read.string(args, 1);
  const count = Math.max(0, read.int(args, 2));
  read.runtime.makeString(text.length * count);
  return [text === "" ? "" : text.repeat(count)];
}

function sub(args: Values, read: Arguments): Values {
  const text = read.string(args, 1);
  const first = Math.max(1, fromEnd(read.integer(args, 2), text.length));
  const last = fromEnd(read.integer(args, 3, -1), text.length);
  return [last < first ? "" : text.slice(first - 1, last)];
}

/** Implements `find` and `match`. */
function search(args: Values, read: Arguments, isFind: boolean): Values {
  const [text, pattern] = [read.string(args, 1), read.string(args, 2)];
  const first = Math.min(text.length, Math.max(0, fromEnd(read.integer(args, 3, 1), text.length) - 1));
  read.runtime.walkString(pattern.length);
  if (isFind && (isTrue(args[3]) || !/[\^$*+?.([%-]/.test(pattern))) {
    const at = findText(read.runtime, text, pattern, first);
    return at < 0 ? [undefined] : [at + 1, at + pattern.length];
  }
  const matcher = new Matcher(read.runtime, text, pattern);
  const isAnchored = pattern.startsWith("^");
  for (let start = first; start <= text.length; start++) {
    const end = matcher.match(start, isAnchored ? 1 : 0);
    if (end >= 0) {
      if (!isFind) return matcher.values(start, end);
      return [start + 1, end, ...(matcher.captures.length > 0 ? matcher.values(start, end) : [])];
    }
    if (isAnchored) break;
  }
  return [undefined];
}

function gmatch(args: Values, read: Arguments): Values {
  const [text, pattern] = [read.string(args, 1), read.string(args, 2)];
  const matcher = new Matcher(read.runtime, text, pattern);
  let from = 0;
  const next = (): Values => {
    read.runtime.spend(matchSteps);
    for (let start = from; start <= text.length; start++) {
      const end = matcher.match(start, 0);
      if (end < 0) continue;
      from = end === start ? end + 1 : end;
      return matcher.values(start, end);
    }
    from = text.length + 1;
    return [undefined];
  };
  return [next];
}

function gsub(args: Values, read: Arguments): Values {
  const [text, pattern] = [read.string(args, 1), read.string(args, 2)];
  const replacement = typeof args[2] === "number" ? stringOf(args[2]) : args[2];
  if (!["string", "table", "function"].includes(typeName(replacement))) {
    throw read.error(3, "string/function/table expected");
  }
  const countMax = read.int(args, 4, text.length + 1);
  const replace = replacer(replacement, read);
  const matcher = new Matcher(read.runtime, text, pattern);
  const isAnchored = pattern.startsWith("^");
  const parts: string[] = [];
  let [at, count, copied] = [0, 0, 0];
  while (count < countMax) {
    const end = matcher.match(at, isAnchored ? 1 : 0);
    if (end >= 0) {
      count++;
      const part = replace(matcher, at, end);
      read.runtime.spend(matchSteps);
      read.runtime.makeString(part.length);
      parts.push(text.slice(copied, at), part);
      copied = end;
    }
    if (end > at) at = end;
    else if (at < text.length) at++;
    else break;
    if (isAnchored) break;
  }
  read.runtime.makeString(text.length);
  return [parts.join("") + text.slice(copied), count];
}

/** Returns the text that replaces a match. */
type Replace = (matcher: Matcher, start: number, end: number) => string;

function replacer(replacement: Value, read: Arguments): Replace {
  const { runtime } = read;
  if (typeof replacement === "string") return templateReplacer(replacement, read);
  return (matcher, start, end) => {
    const value =
      typeof replacement === "function"
        ? runtime.callBack(replacement, matcher.values(start, end))[0]
        : runtime.index(replacement, matcher.capture(0, start, end), runtime.line, "");
    if (!isTrue(value)) return matcher.text.slice(start, end);
    const text = runtime.textFrom(value);
    if (text === undefined) throw runtime.error(`invalid replacement value (a ${typeName(value)})`);
    return text;
  };
}

/** `%1` in the text stands for a capture, `%0` for the whole match. */
function templateReplacer(template: string, { runtime }: Arguments): Replace {
  if (!template.includes("%")) return () => template;
  runtime.spend(template.length);
  const parts = template.match(/%[\s\S]?|[^%]+/g) ?? [];
  return (matcher, start, end) => {
    runtime.spend(parts.length);
    let text = "";
    for (const part of parts) {
      const digit = part[1] ?? "";
      if (part[0] !== "%") text += part;
      else if (part === "%") text += "\0"; // After a `%` at the end of the template, C reads the terminating NUL.
      else if (digit < "0" || digit > "9") text += digit;
      else if (digit === "0") text += matcher.text.slice(start, end);
      else text += stringOf(matcher.capture(Number(digit) - 1, start, end)) ?? "";
      // The caller counts the bytes, but check here too: a template can repeat a match until the string is too long for
      // JavaScript.
      if (text.length > runtime.bytesLeft) runtime.makeString(text.length);
    }
    return text;
  };
}

export const stringFunctions: Readonly<Record<string, LibraryFunction>> = {
  byte,
  char,
  find: (args, read) => search(args, read, true),
  format: (args, read) => [format(args, read)],
  gfind: gmatch,
  gmatch,
  gsub,
  len: (args, read) => [read.string(args, 1).length],
  lower: changed(lower),
  match: (args, read) => search(args, read, false),
  rep,
  reverse: changed((bytes) => bytes.reverse()),
  sub,
  upper: changed(upper),
};
