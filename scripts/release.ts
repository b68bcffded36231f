/** `npm run release`: makes all files of a release, after a build, and uploads nothing (CONTRIBUTING.md#make-a-release). */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import { version } from "@quipu/core";
import { toolPath } from "@quipu/processes";
import { type BundledPackage, bundledListName } from "./packages/licenses.ts";
import { removeDeadLinks } from "./packages/readme.ts";
import { type Artifact, billOfMaterials, type LockFile } from "./release/bill-of-materials.ts";
import { git, readSource, type Source } from "./release/source.ts";

const help = `Usage: npm run release -- [--dry-run] [--to DIR]

Makes the packages of version ${version}, a list of their components, checksums and release notes. Uploads nothing.

  --dry-run   go on even if the work tree has changes, or CHANGELOG.md has no notes for this version
  --to DIR    write to this new directory, instead of replacing release/

Needs Helm, and a Python with pip, setuptools and wheel (PYTHON, by default /usr/bin/python3).`;

const root = path.resolve(import.meta.dirname, "..");

type Package = Omit<Artifact, "sha256">;

const readJson = (file: string): unknown => JSON.parse(fs.readFileSync(path.join(root, file), "utf8"));

function run(program: string, words: readonly string[], { date }: Source): void {
  const env = { ...process.env, SOURCE_DATE_EPOCH: String(date.getTime() / 1000) };
  try {
    execFileSync(program, words, { cwd: root, env, stdio: ["ignore", "ignore", "inherit"] });
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    const advice = "CONTRIBUTING.md lists the tools that a release needs";
    throw new Error(`${code === "ENOENT" ? `${program} is missing` : message}; ${advice}`, { cause: error });
  }
}

/**
 * Copies a folder without the files that git ignores. Archives record the time and the mode of each file, so the copies
 * get the same ones on every machine.
 */
function copyForPacking(folder: string, work: string, { date }: Source): string {
  const files = git(root, "ls-files", "--cached", "--others", "--exclude-standard", folder).split("\n");
  for (const file of files.filter((each) => fs.existsSync(path.join(root, each)))) {
    const copy = path.join(work, file);
    fs.mkdirSync(path.dirname(copy), { recursive: true });
    fs.writeFileSync(copy, fs.readFileSync(path.join(root, file)));
    fs.utimesSync(copy, date, date);
  }
  return path.join(work, folder);
}

/** Makes the packages in `work`. */
function pack(work: string, source: Source): readonly Package[] {
  // This one comes first, because it needs an empty directory.
  run(process.execPath, ["--import", "tsx", "scripts/packages.ts", work], source);
  const wheel = ["wheel", "--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--wheel-dir", work];
  const python = process.env["PYTHON"] ?? "/usr/bin/python3";
  const project = copyForPacking("python", work, source);
  removeDeadLinks(project);
  run(python, ["-m", "pip", ...wheel, project], source);
  run(toolPath("helm"), ["package", "--destination", work, copyForPacking("deploy/helm/quipu", work, source)], source);
  const bundled = readJson(`packages/server/bundle/${bundledListName}`) as readonly BundledPackage[];
  const required = [{ name: "redis", license: "MIT" }];
  return [
    { file: `quipudb-${version}.tgz`, name: "quipudb", type: "application", ecosystem: "npm", bundled },
    { file: `quipudb-client-${version}.tgz`, name: "quipudb-client", type: "library", ecosystem: "npm" },
    { file: `quipudb-${version}-py3-none-any.whl`, name: "quipudb", type: "library", ecosystem: "pypi", required },
    { file: `quipu-${version}.tgz`, name: "quipu-chart", type: "data" },
  ];
}

/** Makes the release in `work`, and returns the names of its files. */
function makeRelease(work: string, source: Source, isDryRun: boolean): readonly string[] {
  const sha256 = (file: string): string =>
    createHash("sha256")
      .update(fs.readFileSync(path.join(work, file)))
      .digest("hex");
  const artifacts = pack(work, source).map((each) => {
    if (fs.existsSync(path.join(work, each.file))) return { ...each, sha256: sha256(each.file) };
    throw new Error(`${each.file} was not made, because its package has another version; set it to ${version}`);
  });
  const bill = billOfMaterials(version, source, artifacts, readJson("package-lock.json") as LockFile);
  const origin = `${isDryRun ? "Dry run: do not publish. " : ""}Built from commit ${source.commit}.`;
  const texts = {
    [`quipu-${version}.cdx.json`]: JSON.stringify(bill, undefined, 2),
    "RELEASE-NOTES.md": `# Quipu ${version}\n\n${origin}\n\n${source.notes}`,
  };
  for (const [file, text] of Object.entries(texts)) fs.writeFileSync(path.join(work, file), `${text}\n`);
  const files = [...artifacts.map(({ file }) => file), ...Object.keys(texts)];
  fs.writeFileSync(path.join(work, "SHA256SUMS"), files.map((file) => `${sha256(file)}  ${file}\n`).join(""));
  return [...files, "SHA256SUMS"];
}

function main(work: string): void {
  const options = { "dry-run": { type: "boolean" }, to: { type: "string" }, help: { type: "boolean" } } as const;
  const { "dry-run": isDryRun = false, to, help: wantsHelp } = parseArgs({ options }).values;
  if (wantsHelp === true) return console.log(help);
  if (to !== undefined && fs.existsSync(to)) throw new Error(`${to} already exists; name a new directory`);
  const source = readSource(root, version);
  if (source.problems.length > 0 && !isDryRun)
    throw new Error(`${source.problems.join("\n")}\nTo try it anyway: npm run release -- --dry-run`);
  for (const problem of source.problems) console.error(`warning: ${problem}`);
  const files = makeRelease(work, source, isDryRun);
  const output = path.resolve(to ?? path.join(root, "release"));
  fs.rmSync(output, { recursive: true, force: true });
  for (const file of files) {
    fs.cpSync(path.join(work, file), path.join(output, file));
    console.log(path.relative(process.cwd(), path.join(output, file)));
  }
}

process.umask(0o022);
const temporary = fs.mkdtempSync(path.join(tmpdir(), "release-"));
try {
  main(temporary);
} catch (error) {
  console.error(`No release was made: ${(error as Error).message}`);
  process.exitCode = 1;
} finally {
  fs.rmSync(temporary, { recursive: true, force: true });
}
