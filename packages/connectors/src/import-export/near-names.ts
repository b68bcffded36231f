/** Recognizes columns and properties that are nearly called like a known one. Ignoring `Maximum` would drop a bound. */
import { LineProblem } from "./file-record.ts";

/** Returns a name without its letter case, padding and punctuation. */
export function plainName(name: string): string {
  return name.toLowerCase().replaceAll(/[^\p{L}\p{N}]/gu, "");
}

/** The words by which people call a known name. */
const synonyms: Readonly<Record<string, RegExp>> = {
  min: /^min(?:imum|imal|val|value)?$/,
  max: /^(?:max(?:imum|imal|val|value)?|limit)$/,
  expiresAtMs: /^(?:expir.*|p?ttl)$/,
};

/**
 * Throws a LineProblem if one of `names` is unknown, and resembles one of `known` that is not among them.
 * @param what the word for a name in the message
 */
export function refuseNearNames(names: readonly string[], known: readonly string[], what: string): void {
  for (const name of names) {
    if (known.includes(name)) continue;
    // Without members, nobody means a score, but many mean a store.
    const missing = known.filter((each) => !names.includes(each) && (each !== "score" || names.includes("member")));
    const meant = missing.find((each) => resembles(name, each));
    if (meant === undefined) continue;
    throw new LineProblem(`the ${what} "${name}" is unknown; call it ${meant} if you mean that, or else remove it`);
  }
}

function resembles(name: string, known: string): boolean {
  const words = name.split(/[^\p{L}]+|(?<=\p{Ll})(?=\p{Lu})/u).map(plainName);
  return words.some((word) => synonyms[known]?.test(word)) || isTypoOf(plainName(name), plainName(known));
}

/** True if at most one letter after the first is added, missing, wrong, or swapped with the next. */
function isTypoOf(name: string, known: string): boolean {
  let at = 0;
  while (at < known.length && name[at] === known[at]) at += 1;
  const rest = (text: string, skipped: number): string => text.slice(at + skipped);
  const isSwap = name[at] === known[at + 1] && name[at + 1] === known[at] && rest(name, 2) === rest(known, 2);
  const isChange = rest(name, 1) === rest(known, 1);
  return at > 0 && (isSwap || isChange || rest(name, 1) === rest(known, 0) || rest(name, 0) === rest(known, 1));
}
