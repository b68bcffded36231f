/** "Did you mean …": finds the most similar known word. */

/** With more edits, the word is probably not a typing error but a different word. */
const editsMax = 3;

/**
 * Returns the optimal string alignment distance: the number of insertions, deletions, replacements and swaps of
 * adjacent characters.
 */
function editDistance(left: string, right: string): number {
  let beforePrevious: number[] = [];
  let previous = Array.from({ length: right.length + 1 }, (_, index) => index);
  for (let i = 1; i <= left.length; i++) {
    const current = [i];
    for (let j = 1; j <= right.length; j++) {
      const replaced = (previous[j - 1] ?? 0) + (left[i - 1] === right[j - 1] ? 0 : 1);
      let best = Math.min(replaced, (previous[j] ?? 0) + 1, (current[j - 1] ?? 0) + 1);
      if (left[i - 1] === right[j - 2] && left[i - 2] === right[j - 1]) {
        best = Math.min(best, (beforePrevious[j - 2] ?? Number.POSITIVE_INFINITY) + 1);
      }
      current.push(best);
    }
    beforePrevious = previous;
    previous = current;
  }
  return previous[right.length] ?? 0;
}

/** Returns `; did you mean X?`, or an empty string if no known word is similar. */
export function suggestion(word: string, known: readonly string[]): string {
  const ranked = known
    .map((candidate) => ({ candidate, edits: editDistance(word, candidate) }))
    .sort((left, right) => left.edits - right.edits);
  const nearest = ranked[0];
  const near = nearest !== undefined && nearest.edits <= Math.min(editsMax, Math.ceil(word.length / 3));
  return near ? `; did you mean ${nearest.candidate}?` : "";
}
