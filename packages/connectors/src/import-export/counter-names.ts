/** Matches the keys and fields that the user has named as counters with `--counters`. Only these get additions. */
import { globMatches } from "@quipu/state";
import { encodeUtf8 } from "@quipu/protocol";
import type { EntryName } from "./entry.ts";

/**
 * Returns a test for names that match one of the patterns. A pattern is a glob for keys, or two globs separated by a
 * space for the key and the field of a hash: `user:* logins`.
 */
export function counterTest(patterns: readonly string[]): (name: EntryName) => boolean {
  const globs = patterns.map((pattern) => {
    const space = pattern.indexOf(" ");
    if (space < 0) return { key: encodeUtf8(pattern), field: undefined };
    return { key: encodeUtf8(pattern.slice(0, space)), field: encodeUtf8(pattern.slice(space + 1)) };
  });
  return ({ key, field }) =>
    globs.some(
      (glob) =>
        globMatches(glob.key, key) &&
        (field === undefined || glob.field === undefined ? field === glob.field : globMatches(glob.field, field)),
    );
}
