/** A running node takes a new file of secrets only if it is whole, and cannot lock the node out. */
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { watchedSecrets } from "@quipu/testkit/fixtures/watched-secrets";
import { expect, test } from "vitest";
import { clusterSecrets } from "../src/config/cluster-settings.ts";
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
  [/every user of this machine/, (file) => chmodSync(file, 0o644)],
  [/none of the secrets in use/, (file) => writeFileSync(file, `${next}\n`)],
  [/zero bytes/, (file) => writeFileSync(file, `${old}\n${"\0".repeat(30)}\n`)],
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

test("a password replaces the old one as soon as it works", async () => {
  const { write, list, watch } = watched();
  let valid = old;
  list.tryOut = (values) => (values.includes(valid) ? Promise.resolve() : Promise.reject(new Error("refused")));
  write(next);
  await watch.check();
  expect([list.values, watch.errors]).toEqual([[old], [expect.stringContaining("no secret that works: refused")]]);
  valid = next;
  await watch.check(1);
  expect(list.values).toEqual([next]);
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
