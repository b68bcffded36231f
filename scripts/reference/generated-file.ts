/** Keeps a generated file up to date, for `npm run fix` and `npm run check`. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";

/** Returns the text of a file, by its path in the repository. Empty if there is no such file. */
export function readGenerated(file: string): string {
  return existsSync(pathOf(file)) ? readFileSync(pathOf(file), "utf8") : "";
}

/** Writes the file. With `--check`, it only shows the first line that differs, and makes the process fail. */
export function updateGenerated(file: string, wanted: string): void {
  const committed = readGenerated(file);
  if (committed === wanted) return;
  if (!process.argv.includes("--check")) return writeFileSync(pathOf(file), wanted);
  const [before, after] = [committed.split("\n"), wanted.split("\n")];
  let at = 0;
  while (before[at] === after[at]) at++;
  console.error(`${file}:${at + 1}: differs from the code; if you meant the change, npm run fix rewrites the file`);
  console.error(`- ${before[at] ?? ""}\n+ ${after[at] ?? ""}`);
  process.exitCode = 1;
}

const pathOf = (file: string): string => path.resolve(import.meta.dirname, "../..", file);
