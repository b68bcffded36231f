/**
 * Divides the deep tests into a core, which CI runs, and the others, which `npm run soak` and `npm run test:all` run
 * (docs/design/workspace.md#test-tiers).
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { importsOf } from "../tidy-layers.ts";

/** The files that CI runs at full effort. Keep `.ci/run` within 20 minutes. */
export const core: readonly RegExp[] = [
  // The main guarantees, on real processes.
  /e2e\/test\/(?:cluster-chaos|cluster-shards|cli|datastore-lost|exactly-once|python|release-data|systemd)\.deep/,
  /server\/test\/redis-scripts\.deep/,
  // Installing with npm and pip, from git and from the files of a release.
  /e2e\/test\/install\.deep/,
  // Plans: from the guide, and while leaders and workers are killed.
  /e2e\/test\/(?:plans-guide|middleware|middleware-guide|proxies|sdk-plans)\.deep/,
  // The generated commands and the simulator.
  /e2e\/test\/fuzz\.(?:slow\.)?test|simulator\/test\/(?:clusters|determinism)\.deep/,
];

/** The real processes of the core that run on the installed Node.js, instead of on that of the container image. */
export const onInstalledNode: RegExp = /e2e\/test\/(?:cli|exactly-once|install)\.deep/;

/**
 * Lists the files that the deep tier has to run, as sorted paths from `root`: every `*.deep.test.ts`, and every other
 * file that scales its effort.
 */
export function deepFiles(root: string): string[] {
  return testFiles(root).filter((file) => isDeep(file) || usesEffort(path.join(root, file), new Set()));
}

/** Lists the test files of all packages, as sorted paths from `root`. */
export function testFiles(root: string): string[] {
  return readdirSync(path.join(root, "packages"))
    .map((name) => path.join("packages", name, "test"))
    .filter((folder) => existsSync(path.join(root, folder)))
    .flatMap((folder) =>
      readdirSync(path.join(root, folder), { recursive: true, encoding: "utf8" }).map((file) =>
        path.join(folder, file),
      ),
    )
    .filter((file) => file.endsWith(".test.ts"))
    .sort();
}

export function isCore(file: string): boolean {
  return core.some((pattern) => pattern.test(file));
}

function isDeep(file: string): boolean {
  return file.endsWith(".deep.test.ts");
}

/** Follows relative imports through the helpers of the tests. */
function usesEffort(file: string, seen: Set<string>): boolean {
  if (seen.has(file) || !file.endsWith(".ts")) return false;
  seen.add(file);
  return importsOf(readFileSync(file, "utf8")).some(({ specifier }) =>
    specifier.startsWith(".")
      ? !specifier.includes("/src/") && usesEffort(path.resolve(path.dirname(file), specifier), seen)
      : specifier === "@quipu/processes/testing",
  );
}
