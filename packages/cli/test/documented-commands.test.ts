/** Checks every `quipu` command line in docs/ against the definitions of the commands and their flags. */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { Command } from "commander";
import { expect, test } from "vitest";
import { commandLoaders } from "../src/command-line.ts";

const docs = path.resolve(import.meta.dirname, "../../../docs");
const program = new Command("quipu").option("--version");
for (const load of commandLoaders.values()) program.addCommand(await load());

/** Inline code that only looks like a command: the HKDF info string of the backup format. */
const notCommands = ["quipu backup part"];

/** Returns the shell lines of a page: those of its code blocks, the examples in help texts, and inline code. */
function shellLinesOf(page: string): readonly string[] {
  const fenced = /^ *```(\w*)\n([^]*?)^ *```/gm;
  const inBlocks = [...page.matchAll(fenced)].flatMap(([, language, block = ""]) => {
    const lines = block.replaceAll("\\\n", " ").split("\n");
    if (language === "sh") return lines;
    return lines.filter((line) => /^(\$ | {2}quipu )/.test(line)).map((line) => line.replace(/^\$/, ""));
  });
  const inline = [...page.replaceAll(fenced, "").matchAll(/`([^`]+)`/g)].map(([, code = ""]) => code);
  return [...inBlocks, ...inline.filter((code) => !notCommands.includes(code))];
}

/** Returns the arguments of each call of `quipu` in a line. */
function callsIn(line: string): readonly (readonly string[])[] {
  const bare = line.replaceAll(/'[^']*'|"[^"]*"/g, "TEXT").replace(/(^|\s)#.*/, "");
  return bare.split(/[|;&()]/).flatMap((part) => {
    const words = /^\s*(?:\w+=\S*\s+)*(?:npx\s+)?quipu(?:db)?\s+([a-z-][^]*)/.exec(part)?.[1];
    return words === undefined ? [] : [words.trim().split(/\s+/)];
  });
}

/** Checks names only, because prose leaves out arguments and uses placeholders for values. */
function unknownIn(words: readonly string[]): string | undefined {
  let command = program;
  for (let index = 0; index < words.length && words[index] !== "--"; index++) {
    const word = words[index] ?? "";
    if (word.startsWith("-")) {
      const [flag, value] = word.split("=");
      const options = [...command.options, ...(command.parent?.options ?? [])];
      const option = options.find(({ long }) => long === flag);
      if (option === undefined && flag !== "--help") return word;
      if (option?.required === true && value === undefined) index++;
    } else if (command.commands.length > 0 && /^[a-z]/.test(word) && word !== "help") {
      const named = command.commands.find((each) => each.name() === word);
      if (named === undefined) return word;
      command = named;
    }
  }
  return undefined;
}

test("the docs use only commands and flags that exist", () => {
  const pages = readdirSync(docs, { recursive: true, encoding: "utf8" }).filter(
    (file) => file.endsWith(".md") && !file.includes("node_modules"),
  );
  const calls = pages.flatMap((page) =>
    shellLinesOf(readFileSync(path.join(docs, page), "utf8"))
      .flatMap(callsIn)
      .map((words) => ({ page, line: words.join(" "), unknown: unknownIn(words) })),
  );
  expect(calls.length).toBeGreaterThan(150);
  expect(calls.filter(({ unknown }) => unknown !== undefined)).toEqual([]);
});

test.each([
  ["```sh\nquipu stats\n```", "stats"],
  ["Run `quipu cluster\nleave n4`.", "leave"],
  ["```sh\nA=1 quipu start --data d \\\n  --datta e # comment\n```", "--datta"],
  ["```console\n$ cat f | npx quipudb backup list --to x\n```", "--to"],
  ["`quipu lock job --wait 0s -- ls -l`", undefined],
])("in %j, the unknown word is %s", (page, unknown) => {
  expect(shellLinesOf(page).flatMap(callsIn).map(unknownIn)).toEqual([unknown]);
});

test("no page says `npx quipu`, which would fetch someone else's package", () => {
  const root = path.dirname(docs);
  const inDocs = readdirSync(docs, { recursive: true, encoding: "utf8" }).map((file) => `docs/${file}`);
  const pages = [...inDocs, "README.md", "CHANGELOG.md", "packages/client/README.md", "python/README.md"];
  const hasIt = (page: string) => /npx quipu\b/.test(readFileSync(path.join(root, page), "utf8"));
  expect(pages.filter((page) => page.endsWith(".md") && hasIt(page))).toEqual([]);
});
