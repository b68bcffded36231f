/** Import and export work on one of the numbered databases (`SELECT`). They never leave out the others without saying so. */
import { QuipuError } from "@quipu/core";
import { InvalidArgumentError, Option } from "commander";
import { databaseCount } from "quipudb/common/limits";

export function databaseOption(description: string): Option {
  return new Option("--database <N>", description).argParser((text) => {
    if (/^\d+$/.test(text) && Number(text) < databaseCount) return Number(text);
    throw new InvalidArgumentError(`expected 0 to ${databaseCount - 1}`);
  });
}

/**
 * `used`: the databases of `server` that have keys. `advice`: how to name one.
 * @throws QuipuError INVALID_CONFIGURATION: one of them is not database 0
 */
export function requireOnlyDatabaseZero(server: string, used: readonly number[], advice: string): void {
  if (used.every((database) => database === 0)) return;
  const text = `${server} has keys in database${used.length === 1 ? "" : "s"} ${used.join(", ")}, and one run takes only one database: ${advice}`;
  throw new QuipuError("INVALID_CONFIGURATION", text);
}
