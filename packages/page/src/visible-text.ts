/**
 * Makes names safe to show. Clients choose them, and they may contain characters that are invisible or reverse the text
 * direction.
 */

/**
 * Matches control characters, format characters (such as U+202E, which reverses what follows), line separators, and
 * characters that fonts do not draw.
 */
const unseen = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;

/** Replaces invisible characters with codes such as `<U+202E>`, so that different names look different. */
export function visibleText(text: string): string {
  return text.replace(unseen, (character) => {
    const code = character.codePointAt(0) ?? 0;
    return `<U+${code.toString(16).toUpperCase().padStart(4, "0")}>`;
  });
}
