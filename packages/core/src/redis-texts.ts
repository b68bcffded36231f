/** Texts of errors on the Redis protocol, with their first word. Clients and people look for exactly those of Redis. */
import { errorCatalogue, type ErrorCode } from "./errors.ts";

const redisTexts: Partial<Record<ErrorCode, string>> = {
  NOT_AN_INTEGER: "ERR value is not an integer or out of range",
  WRONG_TYPE: "WRONGTYPE Operation against a key holding the wrong kind of value",
  NOT_A_FLOAT: "ERR value is not a valid float",
  NOT_FINITE: "ERR increment would produce NaN or Infinity",
  OVERFLOW: "ERR increment or decrement would overflow",
  NOT_FOUND: "ERR no such key",
};

/** `words`: what to say if Redis has no such error. */
export function redisErrorText(code: ErrorCode, words: string = errorCatalogue[code].summary): string {
  return redisTexts[code] ?? `${errorCatalogue[code].resp} ${words}`;
}
