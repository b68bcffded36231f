/** Writes a plain HTML view of the repository under `source/`, so that links to code work wherever the site is hosted. */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { escapeHtml, files, root } from "./pages.ts";

/** Larger files are test data, which nobody reads in a browser. */
const fileBytesMax = 256 * 1024;

const style = `:root { color-scheme: light dark; font: 16px/1.6 system-ui, sans-serif }
body { margin: 1.5rem } pre { overflow-x: auto; font-size: 14px }`;

/** Returns the location of the view of a file or folder, from the root of the site. */
export function sourceRouteOf(target: string): string {
  // Web servers and artifact uploads often leave out names that start with a dot.
  const visible = target.replaceAll(/(^|\/)\.(?=\w)/g, "$1_");
  return path.posix.join("source", files.includes(target) ? `${visible}.html` : `${visible}/index.html`);
}

export function writeSources(outDirectory: string): void {
  const folders = new Map<string, Set<string>>();
  for (const file of files) {
    const bytes = readFileSync(path.join(root, file));
    const isShown = bytes.length <= fileBytesMax && !bytes.includes(0);
    const body = isShown
      ? `<pre>${escapeHtml(bytes.toString("utf8"))}</pre>`
      : "<p>This file is binary or too large to show. You can find it in the repository.</p>";
    writeView(outDirectory, file, body);
    for (let child = file; child !== "."; child = path.posix.dirname(child)) {
      const folder = path.posix.dirname(child);
      folders.set(folder, (folders.get(folder) ?? new Set<string>()).add(child));
    }
  }
  for (const [folder, children] of folders) {
    const items = [...children].sort().map((child) => {
      const name = path.posix.basename(child) + (folders.has(child) ? "/" : "");
      return `<li>${link(folder, sourceRouteOf(child), name)}</li>`;
    });
    writeView(outDirectory, folder, `<ul>${items.join("")}</ul>`);
  }
}

function link(from: string, route: string, text: string): string {
  const href = path.posix.relative(path.posix.dirname(sourceRouteOf(from)), route);
  return `<a href="${encodeURI(href)}">${escapeHtml(text)}</a>`;
}

function writeView(outDirectory: string, target: string, body: string): void {
  const names = target === "." ? [] : target.split("/");
  const trail = [
    link(target, "index.html", "Quipu"),
    link(target, sourceRouteOf("."), "source"),
    ...names.map((name, at) => link(target, sourceRouteOf(names.slice(0, at + 1).join("/")), name)),
  ];
  const file = path.join(outDirectory, sourceRouteOf(target));
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(
    file,
    `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>${escapeHtml(target)} | Quipu</title><style>${style}</style><nav>${trail.join(" / ")}</nav>${body}</html>`,
  );
}
