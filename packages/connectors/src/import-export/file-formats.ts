/** The formats of the files that import and recount read. */

export const fileFormats = ["csv", "jsonl"] as const;
export type FileFormat = (typeof fileFormats)[number];

/** Returns the format that a file's extension indicates, or undefined if it is unknown. */
export function formatOf(file: string): FileFormat | undefined {
  if (/\.[ct]sv$/i.test(file)) return "csv";
  return /\.(?:jsonl|ndjson|json)$/i.test(file) ? "jsonl" : undefined;
}
