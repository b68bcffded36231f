/** Lock and permissions of the data directory. */
import { chmodSync, mkdirSync, readdirSync, statSync } from "node:fs";
import path from "node:path";
import { takeDataDirectory } from "../src/data-directory/data-directory.ts";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const root = temporaryDirectory();

test("the directory stays locked while the store is closed, and is free after release", async () => {
  const directory = path.join(root, "held");
  const first = await takeDataDirectory(directory);
  await first.store.close();
  await expect(takeDataDirectory(directory)).rejects.toMatchObject({ code: "DATA_DIRECTORY_IN_USE" });
  await first.release();
  const second = await takeDataDirectory(directory);
  await second.release();
});

/** Paths in the directory that other users may read, write or enter. */
function openToOthers(directory: string): readonly string[] {
  const names = readdirSync(directory, { recursive: true, encoding: "utf8" });
  return names.filter((name) => (statSync(path.join(directory, name)).mode & 0o077) !== 0);
}

test("new files in an existing directory are private, and the permissions of older files are corrected", async () => {
  const directory = path.join(root, "open");
  mkdirSync(directory);
  chmodSync(directory, 0o755);
  const first = await takeDataDirectory(directory);
  expect(openToOthers(directory)).toEqual([]);
  await first.release();
  mkdirSync(path.join(directory, "of the operator"));
  for (const name of readdirSync(directory, { recursive: true, encoding: "utf8" })) {
    chmodSync(path.join(directory, name), 0o777);
  }
  await (await takeDataDirectory(directory)).release();
  expect(openToOthers(directory)).toEqual(["of the operator"]);
  expect(statSync(directory).mode & 0o777).toBe(0o755);
});
