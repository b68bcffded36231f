/**
 * Types for a package whose code is a bundle: the declaration files of the workspace that can be reached from one of
 * them, with imports between workspace packages made relative. The SDK is a package of its own, and is only referred to.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";

/** `from "x"` and `import("x")`, as tsc writes them. It also matches whole comments, which may contain such words. */
const importPattern = /\/\*\*[^]*?\*\/|(\bfrom |\bimport\()"([^"]+)"/g;

/** The name under which the declarations of `quipudb` import the SDK. Its package.json says where that is. */
export const sdkAlias = "#sdk";

const packages = path.resolve(import.meta.dirname, "../../packages");

/**
 * Copies `entry` (a path below packages/, such as `client/dist/mod.d.ts`) and what it imports. Returns its path in
 * `output`.
 */
export function copyDeclarations(entry: string, output: string): string {
  const done = new Set<string>();
  const open = [entry];
  for (let file = open.pop(); file !== undefined; file = open.pop()) {
    if (done.has(file)) continue;
    done.add(file);
    const from = file;
    const text = withoutInternals(readFileSync(path.join(packages, file), "utf8"))
      .replace(importPattern, (same, before: string, specifier: string | undefined) => {
        if (specifier === undefined) return same;
        if (specifier === "quipudb-client") return `${before}"${sdkAlias}"`;
        const target = declarationOf(from, specifier);
        open.push(target);
        const relative = path.relative(path.dirname(indexOf(from)), indexOf(target)).replace(/\.d\.ts$/, ".js");
        return `${before}"${relative.startsWith(".") ? relative : `./${relative}`}"`;
      })
      .replace(/\n\/\/# sourceMappingURL=.*$/, "\n");
    const index = path.join(output, indexOf(file));
    mkdirSync(path.dirname(index), { recursive: true });
    writeFileSync(index, text);
  }
  return indexOf(entry);
}

/** Removes the one-line members that are marked `@internal`: other packages of the workspace use them, but users may not. */
export function withoutInternals(declarations: string): string {
  return declarations.replaceAll(/^ +\/\*\* @internal .*\*\/\n.*;\n/gm, "");
}

/**
 * The declaration file that `specifier` means in `file`. Throws for a package that is not ours: users would have to
 * install it.
 */
export function declarationOf(file: string, specifier: string): string {
  if (specifier.startsWith(".")) return path.join(path.dirname(file), specifier.replace(/\.ts$/, ".d.ts"));
  const [, name, module = "mod"] = /^@quipu\/([\w-]+)(?:\/(.+))?$/.exec(specifier) ?? [];
  if (name === undefined) throw new Error(`${file} imports ${specifier}, which the package would have to depend on`);
  return `${name}/dist/${module}.d.ts`;
}

/** `client/dist/mod.d.ts` becomes `client/mod.d.ts`. */
function indexOf(file: string): string {
  return file.replace("/dist/", "/");
}
