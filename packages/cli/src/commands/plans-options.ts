/** The options that the commands of `quipu plans` share, and the paths of their requests. */
import { invalidConfiguration } from "@quipu/core";
import { Command } from "commander";
import { type NodeOptions, wholeNumber, withNodeOptions } from "./output.ts";

export interface CommonOptions extends NodeOptions {
  readonly database: number;
  readonly prefix: string;
}

export function inDatabase(name: string, description: string): Command {
  const command = new Command(name).description(description);
  return withNodeOptions(command.option("--database <N>", "database number, 0 to 15", wholeNumber(0, 15), 0));
}

export const underPrefix = (name: string, description: string): Command =>
  inDatabase(name, description).option("--prefix <PREFIX>", "prefix of the plans", "api:");

type Query = Readonly<Record<string, string | number | boolean | readonly string[] | undefined>>;

/** URLs drop a segment that is . or .., so the request would go to another route. */
export function segment(name: string): string {
  if (/^\.{0,2}$/.test(name)) throw invalidConfiguration(`the name "${name}" cannot be sent over HTTP`);
  return encodeURIComponent(name);
}

export function pathOf(
  { prefix, database }: Pick<CommonOptions, "prefix" | "database">,
  rest = "",
  query: Query = {},
): string {
  const pairs = Object.entries({ database, ...query } as Query).flatMap(([name, value]) =>
    [value ?? []].flat().map((each): [string, string] => [name, String(each)]),
  );
  return `/v1/plans/${segment(prefix)}${rest}?${new URLSearchParams(pairs).toString()}`;
}
