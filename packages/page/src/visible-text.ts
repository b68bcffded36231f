/**
 * Makes names safe to show. Clients choose them, and they may contain characters that are invisible or reverse the text
 * direction.
 */

/**
 * Matches control characters, format characters (such as U+202E, which reverses what follows), line separators, and
 * characters that fonts do not draw.
 */
const unseen = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/u;

/** The scripts whose spelling has joiners, such as Persian and Hindi. */
const joining = [
  "Arab",
  "Syrc",
  "Nkoo",
  "Mong",
  "Deva",
  "Beng",
  "Guru",
  "Gujr",
  "Orya",
  "Taml",
  "Telu",
  "Knda",
  "Mlym",
  "Sinh",
  "Khmr",
  "Mymr",
]
  .map((script) => `\\p{scx=${script}}`)
  .join("");

/** Matches such characters where they shape what is drawn. The first alternative has its visible characters too. */
const shaping = [
  String.raw`\p{RGI_Emoji}`,
  String.raw`(?<=\p{Extended_Pictographic})[\uFE0E\uFE0F]`,
  String.raw`(?<=[${joining}])[\u200C\u200D]`,
  String.raw`(?<=\p{sc=Han}|\p{sc=Mong})\p{Variation_Selector}`,
].join("|");

/** Compiled when it is first needed, because the list of emoji would slow the start of each command. */
let shapingOrUnseen: RegExp | undefined;

/** Replaces invisible characters with codes such as `<U+202E>`, so that different names look different. */
export function visibleText(text: string): string {
  if (!unseen.test(text)) return text;
  shapingOrUnseen ??= new RegExp(`(${shaping})|${unseen.source}`, "gv");
  return text.replace(shapingOrUnseen, (character, kept: string | undefined) => {
    const code = character.codePointAt(0) ?? 0;
    return kept ?? `<U+${code.toString(16).toUpperCase().padStart(4, "0")}>`;
  });
}

/** Removes the spaces and invisible marks that a copy from a ticket or a chat puts around a name. */
export function trimmed(text: string): string {
  return text.replace(/^[\s\u200B\u2060\p{Bidi_Control}]+|[\s\u200B\u2060\p{Bidi_Control}]+$/gu, "");
}
