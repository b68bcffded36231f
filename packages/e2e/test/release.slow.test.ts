/** `npm run release`, with the real npm, pip and Helm. packages.deep.test.ts and python.deep.test.ts use the packages. */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { version } from "@quipu/core";
import { toolsMissing } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();

function release(name: string, flags: readonly string[], env: object = {}): { status: number | null; stderr: string } {
  const words = ["--import", "tsx", "scripts/release.ts", "--to", path.join(directory, name), ...flags];
  return spawnSync(process.execPath, words, { cwd: repository, encoding: "utf8", env: { ...process.env, ...env } });
}

interface Component {
  readonly name: string;
  readonly version?: string;
  readonly "bom-ref": string;
  readonly hashes?: readonly [{ readonly content: string }];
  readonly licenses: readonly [{ readonly license?: { readonly id: string }; readonly expression?: string }];
}

test.skipIf(toolsMissing("helm"))("a release lists its files and components, and can be reproduced", () => {
  expect(release("first", ["--dry-run"])).toMatchObject({ status: 0 });
  const cwd = path.join(directory, "first");
  const run = (program: string, ...words: string[]): string => execFileSync(program, words, { cwd, encoding: "utf8" });
  const checked = run("sha256sum", "--check", "SHA256SUMS").match(/^\S+(?=: OK$)/gm) ?? [];
  expect(readdirSync(cwd).sort()).toEqual([...checked, "SHA256SUMS"].sort());
  expect(checked).toHaveLength(6);
  expect(run("cat", "RELEASE-NOTES.md")).toMatch(/^# Quipu \S+\n\nDry run: .* commit [0-9a-f]{40}\.\n\n\S/);

  const sums = run("cat", "SHA256SUMS");
  const { components } = JSON.parse(run("cat", `quipu-${version}.cdx.json`)) as { components: readonly Component[] };
  const files = components.flatMap(({ hashes, "bom-ref": file }) => (hashes ? `${hashes[0].content}  ${file}` : []));
  expect(files).toEqual(sums.split("\n").slice(0, 4));
  // The bundle names the packages that its modules came from.
  run("tar", "-xzf", `quipudb-${version}.tgz`);
  const paths = run("grep", "-rhoP", String.raw`^// .*node_modules/\K(@[^/]+/)?[^/]+`, "package/bundle");
  const bundled = new Set(paths.trim().split("\n"));
  expect(bundled).toContain("fastify");
  expect(components.map(({ name }) => name)).toEqual(expect.arrayContaining([...bundled, "preact", "redis"]));
  const notices = run("cat", "package/THIRD-PARTY-LICENSES");
  for (const { name, version: its, licenses } of components.filter((each) => bundled.has(each.name)))
    expect(notices).toContain(`\n${name} ${its} (${licenses[0].license?.id ?? licenses[0].expression})\n`);

  // PyPI shows the README without the repository around it.
  run("/usr/bin/python3", "-m", "zipfile", "--extract", `quipudb-${version}-py3-none-any.whl`, "wheel");
  const description = run("cat", `wheel/quipudb-${version}.dist-info/METADATA`);
  expect(description).toContain("# quipudb for Python");
  expect(description).not.toContain("](../");

  expect(release("second", ["--dry-run"], { TZ: "Asia/Tokyo" })).toMatchObject({ status: 0 });
  expect(readFileSync(path.join(directory, "second/SHA256SUMS"), "utf8")).toBe(sums);
});

test("a release refuses uncommitted changes, and writes nothing", () => {
  // With an empty index, git reports every file as changed.
  const { status, stderr } = release("refused", [], { GIT_INDEX_FILE: path.join(directory, "index") });
  expect(stderr).toContain("No release was made: the work tree has uncommitted changes");
  expect(status).toBe(1);
  expect(existsSync(path.join(directory, "refused"))).toBe(false);
});
