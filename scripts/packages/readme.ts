/** Prepares a README for an npm package, without the parts that need a clone of the repository. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";

/** The last section of a README, if it is for developers. */
const codeSection = /\n## Code\n.*$/s;
const link = /\[([^\]]+)\]\((?!https?:|#)([^)#]+)[^)]*\)/g;

/**
 * Copies a README into `directory`, which must already have all other files. Links to files that are not there become
 * plain text.
 */
export function copyReadme(source: string, directory: string): void {
  const isPacked = (target: string): boolean => {
    const file = path.resolve(directory, target);
    return file.startsWith(path.resolve(directory) + path.sep) && existsSync(file);
  };
  const text = readFileSync(source, "utf8")
    .replace(codeSection, "")
    .replace(link, (whole, name: string, target: string) => (isPacked(target) ? whole : name));
  writeFileSync(path.join(directory, "README.md"), `${text.trimEnd()}\n`);
}
