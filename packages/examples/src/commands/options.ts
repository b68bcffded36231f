/** The options and the output that the example programs share. */
import { Option } from "commander";
import { defaultEndpoint } from "quipudb/admin/endpoint";

export type OutputForm = "table" | "json";

export function outputOption(): Option {
  return new Option("--output <FORMAT>", "output format").choices(["table", "json"]).default("table");
}

export function endpointOption(): Option {
  const description = "server address, http://host:port or quipu://host:port";
  return new Option("--endpoint <URL>", description).env("QUIPU_ENDPOINT").default(defaultEndpoint);
}

export function printResult(form: OutputForm, document: unknown, table: () => string): void {
  process.stdout.write(`${form === "json" ? JSON.stringify(document, null, 2) : table()}\n`);
}
