/** Derives fresh seeds from the commit hash, so that each commit tries new cases and a failure can be repeated. */
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";

const repository = path.resolve(import.meta.dirname, "../../../..");

/**
 * Returns the text from which all fresh seeds and the turn of the deep tests derive: `TEST_SEED` if it is set, else the
 * start of the commit hash. In a copy without git, a hash of the sources takes its place.
 */
export function runSeed(root: string = repository): string {
  return process.env["TEST_SEED"] || (commitHash(root) ?? sourcesHash(root)).slice(0, 8);
}

/**
 * Returns a seed from 1 to 2^30 that is the same for one commit and one `name`, and differs otherwise. A test that
 * needs many seeds counts up from it. `TEST_SEED=… npm test -- FILE` repeats it; every run prints its `TEST_SEED`.
 */
export function freshSeed(name: string): number {
  return (createHash("sha256").update(`${runSeed()} ${name}`).digest().readUInt32BE(0) >>> 2) + 1;
}

function commitHash(root: string): string | undefined {
  // Otherwise git would answer for a repository that only contains this copy.
  if (!existsSync(path.join(root, ".git"))) return undefined;
  const git = spawnSync("git", ["rev-parse", "HEAD"], { cwd: root, encoding: "utf8" });
  return git.status === 0 ? git.stdout.trim() : undefined;
}

function sourcesHash(root: string): string {
  const hash = createHash("sha256");
  for (const name of readdirSync(path.join(root, "packages")).sort()) {
    const sources = path.join(root, "packages", name, "src");
    if (!existsSync(sources)) continue;
    const files = readdirSync(sources, { recursive: true, encoding: "utf8" }).filter((file) => file.endsWith(".ts"));
    for (const file of files.sort()) hash.update(readFileSync(path.join(sources, file)));
  }
  return hash.digest("hex");
}
