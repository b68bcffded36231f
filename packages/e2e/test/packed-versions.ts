/** Installs the packed npm packages of this version, and those of version 1.0.0, which it builds from the history. */
import { execFile } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { homedir } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import type * as Sdk from "quipudb-client";

const repository = path.resolve(import.meta.dirname, "../../..");
const cache = path.join(process.env["XDG_CACHE_HOME"] || path.join(homedir(), ".cache"), "quipu/packed");
const execute = promisify(execFile);

export const oldVersion = "1.0.0";
const oldCommit = "793bd9beb1a59cc727d7ae66a38c5218b3697119";

/** For each version, the directory of an application that has it in its `node_modules`. */
export type PackedVersions = Readonly<Record<"old" | "new", string>>;

export async function installVersions(directory: string): Promise<PackedVersions> {
  const packed = path.join(directory, "packed");
  await pack(repository, packed);
  return {
    old: await install(await packedAt(oldCommit), path.join(directory, "old")),
    new: await install(packed, path.join(directory, "new")),
  };
}

/** Returns the path of the `quipu` command of an application. */
export function commandOf(application: string): string {
  return path.join(application, "node_modules/quipudb/bin/quipu");
}

/** Loads the SDK that an application has installed. */
export function sdkOf(application: string): typeof Sdk {
  return createRequire(path.join(application, "index.js"))("quipudb-client") as typeof Sdk;
}

async function pack(checkout: string, target: string): Promise<void> {
  await execute(process.execPath, ["--import", "tsx", "scripts/packages.ts", target], { cwd: checkout });
}

/** Resolves to the directory with a commit's packages. The first call builds them, which takes minutes and a full clone. */
async function packedAt(commit: string): Promise<string> {
  const cached = path.join(cache, commit);
  if (existsSync(cached)) return cached;
  mkdirSync(cache, { recursive: true });
  // Beside the result, which can then appear in one step.
  const checkout = mkdtempSync(`${cached}-`);
  try {
    await execute("git", ["archive", "--output", path.join(checkout, "source.tar"), commit], { cwd: repository });
    await execute("tar", ["xf", "source.tar"], { cwd: checkout });
    await execute("npm", ["ci", "--no-audit", "--no-fund"], { cwd: checkout });
    await pack(checkout, path.join(checkout, "packed"));
    if (!existsSync(cached)) renameSync(path.join(checkout, "packed"), cached);
  } finally {
    rmSync(checkout, { recursive: true, force: true });
  }
  return cached;
}

async function install(packed: string, application: string): Promise<string> {
  for (const tarball of readdirSync(packed).filter((name) => name.endsWith(".tgz"))) {
    const target = path.join(application, "node_modules", tarball.replace(/-\d.*/, ""));
    mkdirSync(target, { recursive: true });
    await execute("tar", ["xzf", path.join(packed, tarball), "--strip-components=1", "-C", target]);
  }
  return application;
}
