/**
 * Finds files of production code that import each other in a circle, types included, and folders that do. A reader
 * cannot start with any of them, and none can move alone.
 */
import { readFileSync } from "node:fs";
import path from "node:path";
import { importsOf, layers, typeScriptFiles } from "./tidy-layers.ts";

type Graph = ReadonlyMap<string, readonly string[]>;

/** Returns one line for each circle, with its files or folders. */
export function checkCircles(root: string): readonly string[] {
  return Object.keys(layers).flatMap((folder) => circlesIn(importGraph(root, folder)));
}

/** Returns the circles of an import graph. `files` maps each file to the files that it imports. */
export function circlesIn(files: Graph): readonly string[] {
  return [...circlesOf(files), ...circlesOf(folderGraph(files))];
}

/**
 * Returns the imports between sibling folders. The loose files of a folder count together, as `folder/*.ts`. The public
 * and the internal interface of a package import all its folders, and are left out.
 */
function folderGraph(files: Graph): Graph {
  const graph = new Map<string, string[]>();
  for (const [file, targets] of files) {
    if (file.endsWith("/src/mod.ts") || file.endsWith("/src/internal.ts")) continue;
    for (const target of targets.filter((each) => !each.endsWith("/src/mod.ts"))) {
      const [from, to] = [file, target].map((each) => [...each.split("/").slice(0, -1), "*.ts"]) as [
        string[],
        string[],
      ];
      const depth = from.findIndex((name, at) => name !== to[at]) + 1;
      if (depth === 0) continue;
      const part = from.slice(0, depth).join("/");
      graph.set(part, [...(graph.get(part) ?? []), to.slice(0, depth).join("/")]);
    }
  }
  return graph;
}

/** For each file, the files of its package that it imports. */
function importGraph(root: string, folder: string): Graph {
  const files = typeScriptFiles(path.join(root, "packages", folder, "src"));
  const shown = (file: string): string => path.relative(root, file);
  return new Map(
    files.map((file) => {
      const relative = importsOf(readFileSync(file, "utf8")).filter(({ specifier }) => specifier.startsWith("."));
      return [shown(file), relative.map(({ specifier }) => shown(path.resolve(path.dirname(file), specifier)))];
    }),
  );
}

/**
 * Strongly connected components of more than one file (Tarjan, "Depth-first search and linear graph algorithms", 1972).
 */
function circlesOf(graph: Graph): readonly string[] {
  const circles: string[] = [];
  const order = new Map<string, number>();
  const lowest = new Map<string, number>();
  const open: string[] = [];
  const visit = (file: string): number => {
    const own = order.size;
    order.set(file, own);
    open.push(file);
    let low = own;
    for (const target of graph.get(file) ?? []) {
      if (!graph.has(target)) continue;
      if (!order.has(target)) low = Math.min(low, visit(target));
      else if (open.includes(target)) low = Math.min(low, lowest.get(target) ?? (order.get(target) as number));
    }
    lowest.set(file, low);
    if (low === own) {
      const circle = open.splice(open.indexOf(file));
      if (circle.length > 1) circles.push(`${circle[0]}: imports in a circle with ${circle.slice(1).join(", ")}`);
    }
    return low;
  };
  for (const file of graph.keys()) if (!order.has(file)) visit(file);
  return circles;
}
