/**
 * Runs the checks that no other tool has: layering, import circles, links, the numbers of invariants, texts that must
 * not be in the repository, a first comment in each file, and a reason for each dependency. Prints each problem in one
 * line, `file:line: what`, and exits with 1 if there is any.
 */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";
import { checkCircles } from "./tidy-circles.ts";
import { checkInvariants, concernsInvariants } from "./tidy-invariants.ts";
import { checkLayers } from "./tidy-layers.ts";
import { checkLinks } from "./tidy-links.ts";

const root = path.resolve(import.meta.dirname, "..");

/** Paths and hosts of one machine or network, which break a clone elsewhere. */
const forbiddenTexts: readonly { readonly pattern: RegExp; readonly why: string }[] = [
  { pattern: /(?<![\w.~-])\/(?:work|home|Users|root|tmp)\/[\w.]/, why: "a path of one machine" },
  // `registry.nodes` is the list in the node registry.
  { pattern: /\bregistry\.(?!nodes\.)[\w-]+\.\w+/, why: "a package registry's host" },
  { pattern: /"resolved": "https?:/, why: "a lock file must not name hosts (see .npmrc)" },
];

/** Like git: a file with a NUL byte in its first part is not text. */
const binaryProbeBytes = 8_000;

function trackedFiles(): readonly string[] {
  const listing = execFileSync("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard"], {
    cwd: root,
    encoding: "utf8",
  });
  return listing.split("\0").filter((name) => name !== "" && existsSync(path.join(root, name)));
}

function checkTexts(): readonly string[] {
  const problems: string[] = [];
  for (const name of trackedFiles()) {
    const bytes = readFileSync(path.join(root, name));
    if (bytes.subarray(0, binaryProbeBytes).includes(0)) continue;
    const lines = bytes.toString("utf8").split("\n");
    for (const { pattern, why } of forbiddenTexts) {
      const index = lines.findIndex((line) => pattern.test(line));
      if (index >= 0) problems.push(`${name}:${index + 1}: ${why}: ${lines[index]?.trim().slice(0, 100)}`);
    }
  }
  return problems;
}

/** The first lines of a file must describe its subject. */
function checkOpenings(): readonly string[] {
  return trackedFiles()
    .filter((name) => /^(?:packages\/[^/]+\/src|scripts)\/.*\.tsx?$/.test(name))
    .filter((name) => !/^(?:#!.*\n)?\/\*\*/.test(readFileSync(path.join(root, name), "utf8")))
    .map((name) => `${name}:1: does not open with a comment that says its subject`);
}

/** docs/dependencies.md must have a line for each dependency, and no others. */
function checkDependencyReasons(): readonly string[] {
  const page = "docs/dependencies.md";
  const named = new Set(
    readFileSync(path.join(root, page), "utf8")
      .split("\n")
      .filter((line) => line.startsWith("| `"))
      .flatMap((line) => [...(line.split("|")[1] ?? "").matchAll(/`([^`]+)`/g)].map((match) => match[1] as string)),
  );
  const used = new Set(trackedFiles().filter(isManifest).flatMap(foreignDependencies));
  return [
    ...[...used].filter((name) => !named.has(name)).map((name) => `${page}:1: no reason for ${name}`),
    ...[...named].filter((name) => !used.has(name)).map((name) => `${page}:1: ${name} is no dependency`),
  ];
}

const isManifest = (name: string): boolean => /^(?:packages\/[^/]+\/|site\/)?package\.json$/.test(name);

function foreignDependencies(manifestFile: string): readonly string[] {
  const manifest = JSON.parse(readFileSync(path.join(root, manifestFile), "utf8")) as Readonly<
    Record<string, Readonly<Record<string, string>> | undefined>
  >;
  return ["dependencies", "devDependencies", "peerDependencies", "optionalDependencies", "overrides"]
    .flatMap((kind) => Object.keys(manifest[kind] ?? {}))
    .filter((name) => !/^(quipudb|@quipu\/)/.test(name));
}

function textsOf(files: readonly string[]): ReadonlyMap<string, string> {
  return new Map(files.map((name) => [name, readFileSync(path.join(root, name), "utf8")]));
}

const problems = [
  ...checkLayers(root),
  ...checkCircles(root),
  ...checkTexts(),
  ...checkOpenings(),
  ...checkLinks(root, trackedFiles()),
  ...checkInvariants(textsOf(trackedFiles().filter(concernsInvariants))),
  ...checkDependencyReasons(),
];
for (const problem of problems) process.stdout.write(`${problem}\n`);
process.exitCode = problems.length === 0 ? 0 : 1;
