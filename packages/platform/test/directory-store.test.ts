/** The owners and permissions of the files in a backup directory. */
import { chmodSync, chownSync, mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { DirectoryStore } from "../src/blobs/directory-store.ts";

/** Stores a blob in a new location below a directory, and returns the status of its two directories and its file. */
async function createdBelow(mode: number, owner?: { uid: number; gid: number }) {
  const parent = mkdtempSync(path.join(tmpdir(), "quipu-blobs-"));
  onTestFinished(() => rmSync(parent, { recursive: true }));
  if (owner !== undefined) chownSync(parent, owner.uid, owner.gid);
  chmodSync(parent, mode);
  await new DirectoryStore(path.join(parent, "shop")).put("log/1", Buffer.from("x"));
  const names = readdirSync(parent, { recursive: true, encoding: "utf8" }).sort();
  return names.map((name) => statSync(path.join(parent, name)));
}

test.each([
  ["2770", "770 770 660"],
  ["775", "770 770 660"],
  ["755", "700 700 600"],
  ["1777", "700 700 600"],
])("below a directory with mode %s, new entries have %s", async (mode, expected) => {
  const created = await createdBelow(Number.parseInt(mode, 8));
  expect(created.map((each) => (each.mode & 0o777).toString(8)).join(" ")).toBe(expected);
});

test.runIf(process.getuid?.() === 0).each([0o700, 0o770])(
  "what root writes belongs to the owner of the directory",
  async (mode) => {
    const owner = { uid: 61_001, gid: 61_000 };
    expect(await createdBelow(mode, owner)).toMatchObject([owner, owner, owner]);
  },
);
