/** Keeps text that clients chose, such as a key, from controlling the terminal on which it is shown. */

/** Control characters other than line feed and tab, and the characters that reverse the direction of text. */
const controls = /(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu;

/** Writes control characters as JSON does, so a JSON document keeps its meaning. */
export function inertText(text: string): string {
  return text.replace(controls, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);
}
