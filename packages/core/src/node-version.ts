/** The minimum Node.js version. Older versions would fail on the first missing feature, with an unhelpful message. */

/** The oldest supported Node.js version. It equals `engines` in every package.json; a test compares them. */
export const nodeVersionMin = "20.19";

/**
 * Returns a one-line message if `version` is too old, otherwise undefined. `what` names the program that needs a newer
 * one.
 */
export function nodeVersionProblem(what: string, version: string): string | undefined {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  const [majorMin = 0, minorMin = 0] = nodeVersionMin.split(".").map(Number);
  if (major > majorMin || (major === majorMin && minor >= minorMin)) return undefined;
  return `${what} requires Node.js ${nodeVersionMin} or newer, but this is ${version}: install a newer version from https://nodejs.org`;
}
