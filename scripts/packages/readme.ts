/** Prepares the documents of a package, without the parts that need a clone of the repository. */
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";

/** The last section of a README, if it is for developers. */
const codeSection = /\n## Code\n.*$/s;
const link = /\[([^\]]+)\]\((?!https?:|#)([^)#]+)[^)]*\)/g;

export function copyReadme(source: string, directory: string): void {
  const text = readFileSync(source, "utf8").replace(codeSection, "");
  writeFileSync(path.join(directory, "README.md"), `${text.trimEnd()}\n`);
}

/** Turns links to files that the package in `directory` does not have into plain text. */
export function removeDeadLinks(directory: string): void {
  const pages = readdirSync(directory, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".md"));
  for (const page of pages.map((name) => path.resolve(directory, name))) {
    const isPacked = (target: string): boolean => {
      const file = path.resolve(path.dirname(page), target);
      return file.startsWith(path.resolve(directory) + path.sep) && existsSync(file);
    };
    const text = readFileSync(page, "utf8");
    writeFileSync(
      page,
      text.replace(link, (whole, name: string, target: string) => (isPacked(target) ? whole : name)),
    );
  }
}
