/** The text of INFO, with the sections and field names of Redis, because tools read them. */
import type { ServerServices } from "./connection-interface.ts";
import { infoSections, rarelyAsked } from "./info-sections.ts";

/**
 * Returns the text of the sections `names`, which must be in lower case. No name, or `default`, selects all sections
 * except those about single commands. `all` and `everything` select every section.
 */
export function infoText(server: ServerServices, names: readonly string[]): string {
  const isEverything = names.includes("all") || names.includes("everything");
  const isDefault = names.length === 0 || names.includes("default");
  return Object.entries(infoSections)
    .filter(
      ([name]) => isEverything || names.includes(name.toLowerCase()) || (isDefault && !rarelyAsked.includes(name)),
    )
    .map(([name, fields]) => section(name, Object.entries(fields(server))))
    .join("\r\n");
}

function section(name: string, fields: readonly (readonly [name: string, value: string | number])[]): string {
  return `# ${name}\r\n${fields.map(([field, value]) => `${field}:${value}\r\n`).join("")}`;
}
