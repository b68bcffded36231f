/**
 * Data of the builds before 1.0.0 is named as what it is, and left untouched. Each build has written its stored data with
 * one INCR, `quipu backup create` if it had that, and a clean stop.
 */
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { open } from "quipudb";
import { beforeAll, expect, test } from "vitest";
import { footprintOf } from "./early-builds/footprint.ts";

const root = temporaryDirectory();
const target = path.join(root, "new");
const named = /from a build before Quipu 1\.0\.0.*npm run migrate -- OLD NEW/;

beforeAll(() => {
  execFileSync("tar", ["-C", root, "-xzf", path.resolve(import.meta.dirname, "../testdata/early-builds.tar.gz")]);
});

async function expectRefusal(words: readonly string[]): Promise<void> {
  const { code, stderr } = await runCli(words);
  expect(stderr).toMatch(named);
  expect(stderr).toContain("VERSION_TOO_NEW");
  expect(code).not.toBe(0);
  expect(existsSync(target)).toBe(false);
}

test.each(["5c64e61b", "26efaf5e", "f026acd"])("a data directory of %s", async (commit) => {
  const data = path.join(root, commit, "directory");
  const before = footprintOf(data);
  await expectRefusal(["start", "--data", data, "--resp-port", "0"]);
  await expectRefusal(["cluster", "recover", "--from", data, "--data", target]);
  await expect(open({ data })).rejects.toMatchObject({
    code: "VERSION_TOO_NEW",
    message: expect.stringMatching(named),
  });
  expect(footprintOf(data)).toEqual(before);
});

test.each(["5c64e61b", "26efaf5e"])("a backup of %s", async (commit) => {
  const from = path.join(root, commit, "backups");
  const before = footprintOf(from);
  await expectRefusal(["restore", "--from", from, "--data", target]);
  await expectRefusal(["backup", "verify", "--from", from]);
  expect(await runCli(["backup", "list", "--from", from])).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(named),
  });
  expect(footprintOf(from)).toEqual(before);
});

test("a directory of this version whose damage looks like the old format is still called damaged", async () => {
  const data = path.join(root, "damaged");
  await (await open({ data })).close();
  const file = path.join(data, "metadata", "metadata");
  writeFileSync(file, readFileSync(file, "latin1").replaceAll("QMD2", "QMD1"), "latin1");
  await expect(open({ data })).rejects.toMatchObject({ code: "LOG_CORRUPT" });
});

test("a backup whose checksum fails is still called damaged", async () => {
  const from = path.join(root, "damaged-backups");
  execFileSync("cp", ["-R", path.join(root, "26efaf5e", "backups"), from]);
  const manifest = path.join(from, "backups", readdirSync(path.join(from, "backups"))[0] as string);
  writeFileSync(manifest, readFileSync(manifest).fill(0, 50, 60));
  expect((await runCli(["backup", "verify", "--from", from])).stderr).toContain("BACKUP_CORRUPT");
});
