/** Installs another version of Node.js for a test run, from conda-forge, into a cache inside node_modules. */
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import path from "node:path";

/** The major version of the current long-term release. `npm run test:all` runs on it. Raise it each October. */
export const longTermNode = 26;

/** Returns the major version of Node.js in the container image. */
export function imageNode(root: string): number {
  const major = /^ARG NODE_IMAGE=\S*node:(\d+)/m.exec(readFileSync(path.join(root, "deploy/Dockerfile"), "utf8"))?.[1];
  if (major === undefined) throw new Error("deploy/Dockerfile has no line like ARG NODE_IMAGE=node:24");
  return Number(major);
}

/**
 * Returns the directory of the program `node` with this major version. Installs it with micromamba if it is not there
 * yet. Throws if that fails.
 */
export function nodeDirectory(root: string, major: number): string {
  if (process.versions.node.startsWith(`${major}.`)) return path.dirname(process.execPath);
  const prefix = path.join(root, "node_modules", ".cache", `node-${major}`);
  const directory = path.join(prefix, "bin");
  if (existsSync(path.join(directory, "node"))) return directory;
  const words = ["create", "--yes", "--quiet", "--prefix", prefix, "--override-channels", "--channel", "conda-forge"];
  const { status, error } = spawnSync("micromamba", [...words, `nodejs=${major}`], { stdio: "inherit" });
  if (status === 0) return directory;
  const why = error?.message ?? `exit code ${status}`;
  throw new Error(
    `micromamba could not install Node.js ${major} (${why}). Install micromamba, or unpack Node.js into ${prefix}.`,
  );
}
