/**
 * The texts of errors in the Redis protocol, including their first word. They match Redis exactly, because clients and
 * people search for them.
 */
import { errorCatalogue, type ErrorCode } from "./errors.ts";

const redisTexts: Partial<Record<ErrorCode, string>> = {
  NOT_AN_INTEGER: "ERR value is not an integer or out of range",
  WRONG_TYPE: "WRONGTYPE Operation against a key holding the wrong kind of value",
  NOT_A_FLOAT: "ERR value is not a valid float",
  NOT_FINITE: "ERR increment would produce NaN or Infinity",
  OVERFLOW: "ERR increment or decrement would overflow",
  NOT_FOUND: "ERR no such key",
};

/** Returns Redis' own text for an error. If Redis has no such error, returns `words` after the code's first word. */
export function redisErrorText(code: ErrorCode, words: string = errorCatalogue[code].summary): string {
  return redisTexts[code] ?? `${errorCatalogue[code].resp} ${words}`;
}
