/** Extracts the `sh` blocks of the pages in docs/operate, and splits them into commands. */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";

export interface Block {
  readonly page: string;
  readonly text: string;
  /** A `text` block that directly follows. The output of the last command must start with it. */
  readonly shown: string | undefined;
}

export interface ShellCommand {
  readonly text: string;
  /** The addresses of the machines that run it. */
  readonly machines: readonly string[];
  readonly exitCode: number;
}

export const firstMachine = "10.0.0.1";
const eachMachine = [firstMachine, "10.0.0.2", "10.0.0.3"];
const directory = path.resolve(import.meta.dirname, "../../../../docs/operate");

export const pages: readonly string[] = readdirSync(directory).filter((name) => name.endsWith(".md"));

export function readPage(page: string): string {
  return readFileSync(path.join(directory, page), "utf8");
}

export function blocksOf(page: string, language = "sh"): readonly Block[] {
  const fenced = new RegExp(`^( *)\`\`\`${language}\\n(.*?)^ *\`\`\`\\n(?:\\n *\`\`\`text\\n(.*?)^ *\`\`\`)?`, "gms");
  return [...readPage(page).matchAll(fenced)].map(([, indent = "", text = "", shown]) => {
    const outdent = (lines: string): string => lines.replaceAll(new RegExp(`^${indent}`, "gm"), "").trimEnd();
    return { page, text: outdent(text), shown: shown === undefined ? undefined : outdent(shown) };
  });
}

/**
 * A comment line such as `# On each machine:` or `# On 10.0.0.4:` says where the commands below it run, and a comment
 * such as `# exits with 2` gives a command's exit code.
 */
export function commandsOf(script: string): readonly ShellCommand[] {
  const hereDocumentOrLine = /^.*<<END\n[^]*?^END$|^(?:.*\\\n)*.+$/gm;
  let machines: readonly string[] = [firstMachine];
  return (script.match(hereDocumentOrLine) ?? []).flatMap((text) => {
    if (!text.startsWith("#")) return [{ text, machines, exitCode: Number(/#.*exits with (\d)/.exec(text)?.[1] ?? 0) }];
    machines = text.includes("each machine") ? eachMachine : (text.match(/10\.\d\.0\.\d/g) ?? machines);
    return [];
  });
}
