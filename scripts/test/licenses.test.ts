/** Every package in the bundle gets its license notice, or the build fails. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { licensesOf } from "../packages/licenses.ts";

function noticeOf(manifest: object, files: Readonly<Record<string, string>> = {}): string {
  const root = mkdtempSync(path.join(tmpdir(), "licenses-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const directory = path.join(root, "node_modules/some");
  mkdirSync(directory, { recursive: true });
  const all = { ...files, "package.json": JSON.stringify({ name: "some", version: "1.0.0", ...manifest }) };
  for (const [name, text] of Object.entries(all)) writeFileSync(path.join(directory, name), text);
  return licensesOf(["node_modules/some/index.js"], root);
}

test("the notice comes from the files of the package, or from its README", () => {
  expect(noticeOf({}, { LICENSE: "the terms", NOTICE: "the authors" })).toContain("the terms\n\nthe authors");
  const section = "Copyright Ada\n\nPermission is hereby granted";
  expect(noticeOf({}, { "README.md": `# Some\n\n## license\n\n${section}` })).toContain(section);
});

test("a package that only names its license gets the standard text with its author", () => {
  const readme = { "Readme.md": "## License\n\n[MIT](https://example.com)" };
  expect(noticeOf({ license: "MIT", author: "Ada <ada@example.com>" }, readme)).toContain(
    "Copyright (c) Ada\n\nPermission is hereby granted",
  );
  expect(noticeOf({ license: "Apache-2.0", author: { name: "Ada" } })).toContain("Apache License");
});

test.each([{ license: "MIT" }, { license: "WTFPL", author: "Ada" }])(
  "without a notice the build fails: %j",
  (manifest) => {
    expect(() => noticeOf(manifest)).toThrow("the bundled package some has no license notice");
  },
);
