/**
 * Finds characters that the database's encoding lacks. A database that is not in UTF-8 refuses a whole statement for
 * one such character.
 */
import type { PostgresLink } from "./postgres-link.ts";

/** Every encoding has all of ASCII. */
const notAscii = /[^\0-\x7F]/gu;

/** Returns the characters in `texts` that the database cannot store. */
export async function charactersLacking(
  link: Pick<PostgresLink, "query">,
  texts: readonly string[],
): Promise<ReadonlySet<string>> {
  const characters = [...new Set(texts.flatMap((text) => text.match(notAscii) ?? []))];
  if (characters.length === 0) return new Set();
  const codes = characters.map((character) => Buffer.from(character).toString("hex"));
  // Only PL/pgSQL can continue after an error. The block returns its result through a setting local to the transaction.
  const [row] = await link.query<{ readonly lacking: string }>(`DO $$
DECLARE
  codes text[] := '{${codes.join()}}';
  lacking text := '';
BEGIN
  IF getdatabaseencoding() <> 'UTF8' THEN
    FOR i IN 1 .. cardinality(codes) LOOP
      BEGIN
        PERFORM convert_from(decode(codes[i], 'hex'), 'UTF8');
      EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire THEN
        lacking := lacking || codes[i] || ' ';
      END;
    END LOOP;
  END IF;
  PERFORM set_config('quipu.lacking', lacking, true);
END $$;
SELECT current_setting('quipu.lacking') AS lacking`);
  const lacking = new Set(row?.lacking.split(" "));
  return new Set(characters.filter((_, index) => lacking.has(codes[index] ?? "")));
}

export function hasAny(text: string, characters: ReadonlySet<string>): boolean {
  return characters.size > 0 && Array.from(text).some((character) => characters.has(character));
}
