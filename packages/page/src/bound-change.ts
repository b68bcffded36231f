/** Converts the bounds that the user has entered to a command and to an HTTP request. */

/** The user's input for one bound. */
export interface BoundChoice {
  /** The entered number. If it is empty, the counter's rule sets the bound. */
  readonly text: string;
  /** True if the counter should have no bound, whatever its rule says. */
  readonly isNone: boolean;
}

export interface BoundsChoice {
  readonly min: BoundChoice;
  readonly max: BoundChoice;
}

export interface BoundsChange {
  /** The words of `Q.BOUND` after the name of the counter. */
  readonly words: readonly string[];
  /** The body of `PATCH /v1/key-rules/{key}`. */
  readonly body: Readonly<Record<string, string | null>>;
}

/**
 * Returns the change between two choices, or undefined if they are equal. Throws an error for the user if the input is
 * invalid. The change has only the bounds that differ, so an untouched bound keeps following its rule.
 */
export function boundsChange(before: BoundsChoice, now: BoundsChoice): BoundsChange | undefined {
  const words: string[] = [];
  const body: Record<string, string | null> = {};
  for (const end of ["min", "max"] as const) {
    const value = boundOf(now[end]);
    if (value === boundOf(before[end])) continue;
    words.push(end.toUpperCase(), value ?? "NONE");
    body[end] = value === "RULE" ? "rule" : value;
  }
  return words.length === 0 ? undefined : { words, body };
}

/** Returns the bound as digits or "RULE", or null for no bound. */
function boundOf({ text, isNone }: BoundChoice): string | null {
  return isNone ? null : text.trim() === "" ? "RULE" : wholeNumber(text);
}

const [lowest, highest] = [-(2n ** 63n), 2n ** 63n - 1n];

/**
 * Parses an integer, also as this page shows it: with grouped digits and a typographic minus. Throws an error for the
 * user if it is invalid.
 */
export function wholeNumber(text: string): string {
  const digits = text.replaceAll(/\s/g, "").replace(/^\u2212/, "-");
  if (!/^-?\d+$/.test(digits)) throw new Error(`"${text.trim()}" is not an integer. Enter digits, such as 1000`);
  const value = BigInt(digits);
  if (value < lowest || value > highest) throw new Error(`"${text.trim()}" is too large for a counter`);
  return String(value);
}
