/** Refuses unknown options. Ignoring a misspelled `idempotencyKey` or `min` would give a wrong number without an error. */
import { type ErrorCode, QuipuError } from "./errors.ts";

/** The names of all properties of `Options`. As an object, so that the compiler reports a missing or an extra name. */
export type OptionNames<Options> = Readonly<Record<keyof Options, true>>;

/**
 * True for an object that is not iterable; false for null, numbers, strings, arrays and maps. Reading options or
 * amounts from those would silently find none.
 */
export function isRecord(value: unknown): boolean {
  return typeof value === "object" && value !== null && !(Symbol.iterator in value);
}

/** Throws a QuipuError with `code` unless `options` is an object that has only properties among `names`. */
export function checkOptions<Options extends object>(
  options: Options,
  names: OptionNames<NoInfer<Options>>,
  code: ErrorCode = "INVALID_ARGUMENT",
): void {
  if (!isRecord(options)) throw new QuipuError(code, "the options must be an object, such as { name: value }");
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(names, name)) continue;
    const known = Object.keys(names).join(", ");
    throw new QuipuError(code, `unknown option ${name}; this call takes ${known === "" ? "no options" : known}`);
  }
}
