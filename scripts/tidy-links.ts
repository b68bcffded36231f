/** Finds links in the documents, and references to `docs/` in the code, whose file or heading does not exist. */
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";

const linkInDocument = /\]\((?!https?:|mailto:)([^)\s]+)\)/g;
const referenceInCode = /(?<![\w/.])(docs\/[\w/-]+\.md(?:#[\w-]+)?)/g;

/** Returns one line for each broken link. `files` are paths from `root`. */
export function checkLinks(root: string, files: readonly string[]): readonly string[] {
  return files.flatMap((file) => {
    const isDocument = file.endsWith(".md");
    if (!isDocument && !/\/src\/.*\.tsx?$/.test(file)) return [];
    const text = readFileSync(path.join(root, file), "utf8");
    const from = isDocument ? path.dirname(file) : ".";
    return [...text.matchAll(isDocument ? linkInDocument : referenceInCode)].flatMap(([, link = ""]) => {
      const [target = "", anchor] = link.split("#");
      const page = path.join(root, target === "" ? file : path.join(from, target));
      const isThere = existsSync(page) && (anchor === undefined || anchorsOf(page).includes(anchor));
      return isThere ? [] : [`${file}: ${link} does not exist`];
    });
  });
}

function anchorsOf(page: string): readonly string[] {
  const headings = [...readFileSync(page, "utf8").matchAll(/^#+ (.*)$/gm)];
  return headings.map(([, heading = ""]) => anchorOf(heading));
}

/** Returns the anchor that GitHub gives a heading. */
export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, "")
    .replaceAll(" ", "-");
}
