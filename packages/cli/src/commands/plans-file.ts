/** Parses and checks a plans file, which is YAML or JSON. */
import { hasCode, messageOf, type PlansFile } from "@quipu/core";
import { checkPlans } from "@quipu/state";
import { zones } from "quipudb/rules/zones";
import { isMap, isScalar } from "yaml";
import { parseYaml, type YamlFile } from "./yaml-file.ts";

export interface ReadPlans {
  readonly plans: PlansFile & { readonly prefix: string };
  /** Adds the file and the line to an error about a place in the plans. Returns other errors as they are. */
  readonly located: (error: unknown) => unknown;
}

/** Enough for each limit of each plan to be an alias. It keeps a small file from expanding without end. */
const aliasesMax = 10_000;

export function readPlansFile(text: string, file: string): ReadPlans {
  const yaml = parseYaml(text, file, (key, value) => {
    // Values stay as they were written. YAML would turn 50.000 into 50, and round 1.0000000000000000001e3.
    if (value.value !== null && key.value !== "enforce") value.value = value.source;
    return undefined;
  });
  const located = (error: unknown): unknown => {
    const [, path] = /^(the plans file|[\w.-]+|.*?"): /.exec(messageOf(error)) ?? [];
    if (!hasCode(error, "INVALID_ARGUMENT") || path === undefined) return error;
    return yaml.refusal(offsetOf(yaml, path.split(".")), error.message);
  };
  let content: unknown;
  try {
    content = yaml.document.toJS({ maxAliasCount: aliasesMax });
  } catch (error) {
    throw yaml.refusal(0, `not valid YAML: ${messageOf(error)}`);
  }
  try {
    return { plans: checkPlans(content, zones).file, located };
  } catch (error) {
    throw located(error);
  }
}

/** Returns the offset of the last name of a path that the file has. */
function offsetOf({ document }: YamlFile, names: readonly string[]): number {
  let node: unknown = document.contents;
  let offset = 0;
  for (const name of names) {
    const isNamed = (key: unknown): boolean => isScalar(key) && [key.source, JSON.stringify(key.source)].includes(name);
    const pair = isMap(node) ? node.items.find(({ key }) => isNamed(key)) : undefined;
    if (!isScalar(pair?.key)) break;
    offset = pair.key.range?.[0] ?? offset;
    node = pair.value;
  }
  return offset;
}
