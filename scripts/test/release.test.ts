/** What a release refuses. packages/e2e/test/release.slow.test.ts makes a whole one. */
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect, test } from "vitest";
import type { BundledPackage } from "../packages/licenses.ts";
import { billOfMaterials } from "../release/bill-of-materials.ts";
import { git, readSource } from "../release/source.ts";

function repository(): string {
  const root = mkdtempSync(path.join(tmpdir(), "source-"));
  const changelog =
    "# Changelog\n\n## Unreleased\n\nLater.\n\n## 1.0.10\n\n## 1.0.0 - 2027-01-02\n\n### New\n\nAll.\n\n## 0.9.0\n\nOld.\n";
  writeFileSync(path.join(root, "CHANGELOG.md"), changelog);
  git(root, "init", "--quiet");
  git(root, "add", ".");
  const settings = ["user.name=Ada", "user.email=ada@example.com", "commit.gpgsign=false"];
  git(root, ...settings.flatMap((each) => ["-c", each]), "commit", "--quiet", "--message", "First");
  return root;
}

test("the notes are the version's section of the changelog, which must exist", () => {
  const root = repository();
  expect(readSource(root, "1.0.0")).toMatchObject({ notes: "### New\n\nAll.", problems: [] });
  for (const version of ["1.0.1", "1.0.10"]) {
    const problems = [expect.stringContaining(`has no notes for ${version}`) as string];
    expect(readSource(root, version)).toMatchObject({ notes: "Later.", problems });
  }
});

test.each(["CHANGELOG.md", "untracked"])("a change of %s must be committed", (file) => {
  const root = repository();
  writeFileSync(path.join(root, file), "More.\n", { flag: "a" });
  expect(readSource(root, "1.0.0").problems).toEqual([expect.stringMatching(`uncommitted changes.*\n.* ${file}`)]);
});

function billOf(bundled: BundledPackage): string {
  const artifact = { file: "a.tgz", sha256: "", name: "a", type: "library", bundled: [bundled] } as const;
  const lock = { packages: { "node_modules/@b/c": { version: "2.0.0" } } };
  return JSON.stringify(billOfMaterials("1.0.0", { commit: "", date: new Date(0) }, [artifact], lock));
}

test("a bundled package must name its license, and have the version of the lock file", () => {
  const locked = { name: "@b/c", version: "2.0.0" };
  expect(billOf({ ...locked, license: "(MIT OR ISC)" })).toContain(
    '"purl":"pkg:npm/%40b/c@2.0.0","licenses":[{"expression":"(MIT OR ISC)"}]',
  );
  expect(() => billOf(locked)).toThrow("names no license");
  expect(() => billOf({ ...locked, version: "2.0.1", license: "MIT" })).toThrow("run npm ci");
});
