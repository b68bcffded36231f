/**
 * Installs the packed npm packages several times, and turns some copies into later versions by editing their bundles. So
 * a test can run this version beside its successors, which do not exist yet.
 */
import { execFile } from "node:child_process";
import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { promisify } from "node:util";
import { featureLevelMax } from "@quipu/state";
import type * as Sdk from "quipudb-client";

const repository = path.resolve(import.meta.dirname, "../../..");
const execute = promisify(execFile);

export const nextLevel: number = featureLevelMax + 1;
/** At {@link nextLevel}, an addition to this key counts twice. */
export const changedKey = "!changed";

type Edit = readonly [pattern: RegExp, replacement: string];

const versionEdit = (version: string): Edit => [/^(const version = )"\d+\.\d+\.\d+";$/m, `$1"${version}";`];
const levelEdit = (name: string, level: number): Edit => [new RegExp(`^(const ${name} = )\\d+;$`, "m"), `$1${level};`];

const nextEdits: readonly Edit[] = [
  versionEdit("98.0.0"),
  levelEdit("featureLevelMax", nextLevel),
  // A command gets another meaning.
  [
    /^function applyRun\(state, database, (\w+), start, end, delta, .*\{$/m,
    `$&\n  if (state.featureLevel >= ${nextLevel} && $1[start] === ${changedKey.charCodeAt(0)}) delta *= 2;`,
  ],
  // The stored state gets another format, with one more field.
  [
    /^ {2}(\w+)\.u8\(storeFormat\);(?=\n.*position)/m,
    `  $1.u8(storeFormat + Number(meta.featureLevel >= ${nextLevel}));\n  if (meta.featureLevel >= ${nextLevel}) $1.u32(0xfeed);`,
  ],
  [
    /^function loadMeta\(meta, (\w+)\) \{\n {2}const (\w+) = \1\.u8\(\);$/m,
    `function loadMeta(meta, $1) {\n  let $2 = $1.u8();\n  if ($2 === storeFormat + 1 && $1.u32() === 0xfeed) $2 = storeFormat;`,
  ],
];

/** The version after the next one no longer supports the current level. */
const farEdits: readonly Edit[] = [
  ...nextEdits.slice(1),
  versionEdit("99.0.0"),
  levelEdit("featureLevelMin", nextLevel),
];

/** For each version, the directory of an application that has it in its `node_modules`. */
export type PackedVersions = Readonly<Record<"current" | "next" | "far", string>>;

export async function packVersions(directory: string): Promise<PackedVersions> {
  const release = path.join(directory, "release");
  await execute(process.execPath, ["--import", "tsx", "scripts/packages.ts", release], { cwd: repository });
  const current = path.join(directory, "current");
  for (const tarball of readdirSync(release).filter((name) => /^quipudb.*\.tgz$/.test(name))) {
    const target = path.join(current, "node_modules", tarball.replace(/-\d.*/, ""));
    mkdirSync(target, { recursive: true });
    await execute("tar", ["xzf", path.join(release, tarball), "--strip-components=1", "-C", target]);
  }
  const derive = (name: string, edits: readonly Edit[]): string => {
    const application = path.join(directory, name);
    cpSync(current, application, { recursive: true });
    edit(path.join(application, "node_modules/quipudb/bundle"), edits);
    return application;
  };
  return { current, next: derive("next", nextEdits), far: derive("far", farEdits) };
}

/** Returns the path of the `quipu` command of an application. */
export function commandOf(application: string): string {
  return path.join(application, "node_modules/quipudb/bin/quipu");
}

/** Loads the SDK that an application has installed. */
export function sdkOf(application: string): typeof Sdk {
  return createRequire(path.join(application, "index.js"))("quipudb-client") as typeof Sdk;
}

/** Throws unless each pattern occurs in exactly one file. */
function edit(bundle: string, edits: readonly Edit[]): void {
  const files = readdirSync(bundle).filter((name) => name.endsWith(".js"));
  const texts = new Map(files.map((name) => [path.join(bundle, name), readFileSync(path.join(bundle, name), "utf8")]));
  for (const [pattern, replacement] of edits) {
    const found = [...texts].filter(([, text]) => pattern.test(text));
    const [[file, text] = []] = found;
    if (file === undefined || text === undefined || found.length > 1)
      throw new Error(`${found.length} files of the bundle match ${pattern}; adapt the pattern to the code`);
    const edited = text.replace(pattern, replacement);
    texts.set(file, edited);
    writeFileSync(file, edited);
  }
}
