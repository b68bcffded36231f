/** A running node takes a new file of secrets only if it is whole, and cannot lock the node out. */
import { scryptSync } from "node:crypto";
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { watchedSecrets } from "@quipu/testkit/fixtures/watched-secrets";
import { expect, test, vi } from "vitest";
import { clusterSecrets } from "../src/config/cluster-settings.ts";
import { fingerprintsOf } from "../src/config/fingerprints.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { noSettings, settingsAfterNewTokens } from "../src/shared-settings/shared-values.ts";

const root = temporaryDirectory();
const [old, next] = ["the old secret of the cluster", "the new secret of the cluster"];

function watched() {
  const file = path.join(mkdtempSync(path.join(root, "node-")), "secret");
  const write = (text: string): void => writeFileSync(file, text, { mode: 0o600 });
  write(old);
  const list = clusterSecrets(file, undefined);
  return { file, write, list, watch: watchedSecrets(list) };
}

test("a file cut off anywhere gives the old secret alone, or both", async () => {
  const { write, list, watch } = watched();
  const text = `${old}\n${next}\n`;
  for (let length = 0; length <= text.length; length++) {
    write(text.slice(0, length));
    await watch.check();
    expect(list.values).toEqual(length === text.length ? [old, next] : [old]);
  }
  write(`${next}\n`);
  await watch.check(1);
  expect(list.values, "the file may still be growing").toEqual([old, next]);
  await watch.check(1);
  expect(list.values).toEqual([next]);
});

test.each<[RegExp, (file: string) => void]>([
  [/cannot read/, (file) => rmSync(file)],
  [/any user on this machine/, (file) => chmodSync(file, 0o644)],
  [/none of the secrets in use/, (file) => writeFileSync(file, `${next}\n`)],
  [/null bytes/, (file) => writeFileSync(file, `${old}\n${"\0".repeat(30)}\n`)],
  [/3 lines/, (file) => writeFileSync(file, `${old}\n${next}\n${next}2\n`)],
])("%s is logged once, and is in the status until the file is repaired", async (problem, spoil) => {
  const { file, write, list, watch } = watched();
  spoil(file);
  await watch.check(4);
  expect([list.values, watch.errors]).toEqual([[old], [expect.stringMatching(problem)]]);
  expect(watch.monitor.status).toMatchObject([{ needsAttention: true, lastError: watch.errors[0] }]);
  rmSync(file, { force: true });
  write(old);
  await watch.check(1);
  expect(watch.monitor.status).toMatchObject([{ needsAttention: false }]);
});

test("a refused password is tried ever more rarely, and replaces the old one when it works", async () => {
  const { write, list, watch } = watched();
  let [valid, logins] = [old, 0];
  list.tryOut = (values) => {
    logins += 1;
    return values.includes(valid) ? Promise.resolve() : Promise.reject(new Error("refused"));
  };
  const now = vi.spyOn(watch.clock, "monotonicMs");
  const loginsAt = async (minutes: number): Promise<number> => {
    now.mockReturnValue(minutes * 60_000);
    await watch.check(3);
    return logins;
  };
  write("a password with a typing error");
  expect([await loginsAt(0), await loginsAt(1), await loginsAt(2), await loginsAt(3)]).toEqual([1, 2, 2, 3]);
  write(next);
  expect(await loginsAt(3), "other content is tried at once").toBe(4);
  expect([list.values, watch.errors]).toEqual([[old], [expect.stringContaining("no working secret: refused")]]);
  expect(watch.monitor.status).toMatchObject([{ needsAttention: true }]);
  valid = next;
  await loginsAt(4);
  expect(list.values).toEqual([next]);
});

test("the fingerprint of a database password is a slow hash, salted with the cluster", () => {
  const flags = { datastore: "postgres://quipu@127.0.0.1/postgres" };
  const configuration = loadConfiguration({ flags, environment: { QUIPU_DATASTORE_PASSWORD: "weak" } });
  for (const cluster of ["7", "8"]) {
    const shown = fingerprintsOf(configuration, { accepted: [], own: [], isStored: true }, cluster);
    expect(shown["datastore-password"]).toBe(scryptSync("weak", `quipu password ${cluster}`, 4).toString("hex"));
  }
});

test.each([
  ["adds a token", "a", "a", "ab", "ab"],
  ["removes a token", "ab", "ab", "b", "b"],
  ["brings no removed token back", "b", "a", "ab", "b"],
  ["keeps the tokens of other nodes", "abc", "ab", "b", "bc"],
  ["neither removes the last token nor puts a removed one in its place", "b", "ab", "a", "b"],
  ["counts for nothing if the file was out of date", "c", "a", "ab", "c"],
])("a change of the admin's file %s", (_, cluster, before, after, expected) => {
  const stored = { ...noSettings, values: { login: cluster.split("") } };
  const { values, version } = settingsAfterNewTokens(stored, before.split(""), after.split(""));
  expect([values.login?.join(""), version]).toEqual([expected, cluster === expected ? 0 : 1]);
});
