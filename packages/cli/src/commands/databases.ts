/**
 * Selects the numbered database (`SELECT`) of an import or export. These commands never skip other databases silently.
 */
import { invalidConfiguration } from "@quipu/core";
import { InvalidArgumentError, Option } from "commander";
import { databaseCount } from "quipudb/common/limits";

export function databaseOption(description: string): Option {
  return new Option("--database <N>", description).argParser((text) => {
    if (/^\d+$/.test(text) && Number(text) < databaseCount) return Number(text);
    throw new InvalidArgumentError(`expected 0 to ${databaseCount - 1}`);
  });
}

/**
 * Checks that only database 0 has keys. `used` lists the databases of `server` that have keys; `advice` tells the user
 * how to select one.
 * @throws QuipuError INVALID_CONFIGURATION if another database has keys
 */
export function requireOnlyDatabaseZero(server: string, used: readonly number[], advice: string): void {
  if (used.every((database) => database === 0)) return;
  const text = `${server} has keys in database${used.length === 1 ? "" : "s"} ${used.join(", ")}, but each run handles one database: ${advice}`;
  throw invalidConfiguration(text);
}

/** The database that the address names, if it names one. */
export function databaseIn(text: string): number | undefined {
  const digits = /^[a-z]+:\/\/[^/]*\/(\d+)(?:$|[?#])/.exec(text)?.[1];
  return digits === undefined ? undefined : Number(digits);
}

export function withDatabase(text: string, database: number): string {
  return text.replace(/^([a-z]+:\/\/[^/?#]*)(?:\/\d*)?/, `$1/${database}`);
}
