/** Decides which files of the repository are pages of the site, and where each is in the sidebar. */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";

export const root = path.resolve(import.meta.dirname, "..");

/** Every file that git tracks or would track. All paths in this folder are relative to `root`. */
export const files: readonly string[] = execFileSync(
  "git",
  ["ls-files", "-z", "--cached", "--others", "--exclude-standard"],
  { cwd: root, encoding: "utf8" },
)
  .split("\0")
  .filter((file) => file !== "" && existsSync(path.join(root, file)));

const pagePattern = /^(?:docs\/.*|[^/]+|packages\/client\/README|python\/README)\.md$/;
export const pages: readonly string[] = files.filter((file) => pagePattern.test(file));

const contents = "docs/README.md";

const read = (page: string): string => readFileSync(path.join(root, page), "utf8");

/** A README is the index page of its folder. */
export const routeOf = (page: string): string => page.replace(/\bREADME\.md$/, "index.md");

interface Entry {
  readonly page: string;
  readonly text: string;
}

interface Section {
  readonly text: string;
  readonly entries: Entry[];
}

function linksIn(markdown: string, from: string): Entry[] {
  return [...markdown.matchAll(/\[([^\]]+)\]\(([^)#]+)/g)]
    .map(([, text = "", target = ""]) => ({ text, page: path.posix.join(path.posix.dirname(from), target) }))
    .filter(({ page }) => pages.includes(page));
}

/**
 * Returns the sections of docs/README.md with every page in one of them. A page that isn't listed there joins the
 * section with the largest share of pages from its folder, in the order of that folder's README, then by name.
 */
export function sections(): readonly Section[] {
  const all = read(contents)
    .split(/^## /m)
    .slice(1)
    .map((text) => ({ text: text.slice(0, text.indexOf("\n")), entries: linksIn(text, contents) }));
  const more: Section = { text: "More", entries: [] };
  const placed = new Set([contents, ...all.flatMap(({ entries }) => entries.map(({ page }) => page))]);
  const indexed = pages
    .filter((page) => /^docs\/.+\/README\.md$/.test(page))
    .flatMap((index) => linksIn(read(index), index).map(({ page }) => page));
  for (const page of new Set([...indexed, ...pages.toSorted()])) {
    if (placed.has(page)) continue;
    const countIn = ({ entries }: Section): number =>
      entries.filter((entry) => path.posix.dirname(entry.page) === path.posix.dirname(page)).length;
    const shareIn = (section: Section): number => countIn(section) / section.entries.length;
    const section = all.filter(countIn).sort((a, b) => shareIn(b) - shareIn(a))[0] ?? more;
    section.entries.push({ page, text: /^# (.*)/m.exec(read(page))?.[1]?.replaceAll("`", "") ?? page });
  }
  return [...all, more].filter(({ entries }) => entries.length > 0);
}

export function escapeHtml(text: string): string {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");
}
