/** Options and output that client commands share: the server's address, and a table for people or JSON for scripts. */
import { InvalidArgumentError, Option } from "commander";
import { defaultEndpoint } from "quipudb-client/admin";

export const outputForms = ["table", "json"] as const;
export type OutputForm = (typeof outputForms)[number];

export function outputOption(): Option {
  return new Option("--output <FORM>", "output format: table, or json for scripts")
    .choices(outputForms)
    .default("table");
}

export function endpointOption(description: string): Option {
  return new Option("--endpoint <URL>", description).env("QUIPU_ENDPOINT").default(defaultEndpoint);
}

/** Returns the parser of an option or argument that is a whole number from `min` to `max`. */
export function wholeNumber(min: number, max: number): (text: string) => number {
  return (text) => {
    const number = Number(text);
    if (/^\d+$/.test(text) && number >= min && number <= max) return number;
    throw new InvalidArgumentError(`expected a whole number from ${min} to ${max}`);
  };
}

/**
 * Returns a command for the user to copy. Adds `--endpoint` unless `endpoint` is the default, so that the command
 * reaches the same server.
 */
export function commandFor(endpoint: string, command: string): string {
  const isDefault = endpoint === (process.env["QUIPU_ENDPOINT"] ?? defaultEndpoint);
  return isDefault ? command : `${command} --endpoint ${endpoint}`;
}

/** Returns a line for each drained node. Such a node looks healthy, but the cluster gives it no work. */
export function drainedLines(endpoint: string, draining: readonly string[]): readonly string[] {
  return draining.map(
    (name) => `${name} is drained; to undo it: ${commandFor(endpoint, `quipu cluster drain ${name} --cancel`)}`,
  );
}

export function printResult(form: OutputForm, document: unknown, table: () => string): void {
  process.stdout.write(`${form === "json" ? JSON.stringify(document, null, 2) : table()}\n`);
}
