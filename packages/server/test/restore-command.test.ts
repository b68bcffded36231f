/** `quipu restore` to an earlier moment: what came after it, and what the operator is told. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { Command } from "@quipu/counters";
import { expect, test } from "vitest";
import { runRestore } from "../src/cli/run-restore.ts";
import { temporaryDirectory } from "./temporary.ts";
import { add, printedBy, secondMs, WrittenCell } from "./written-cell.ts";

const root = temporaryDirectory();
let restores = 0;

type Options = Partial<Parameters<typeof runRestore>[0]>;

function restoreText(from: string, options: Options): Promise<string> {
  const data = path.join(root, `restored ${++restores}`);
  return printedBy(() => runRestore({ from, data, skip: 100, output: "table", ...options }));
}

async function restore(from: string, options: Options): Promise<unknown> {
  return JSON.parse(await restoreText(from, { ...options, output: "json" }));
}

/** The version of the list is the number of its rules. */
function onlyUp(...prefixes: readonly string[]): readonly Command[] {
  const rules = prefixes.map((prefix) => ({ database: 0, prefix: Buffer.from(prefix), onlyUp: true }));
  const version = rules.length;
  return [
    { type: "adoptRules", database: null, list: { version, rules } },
    { type: "settleWindows", database: null, version },
  ];
}

const ruleIsMissing: unknown = expect.stringContaining("The rule ONLYUP of 1 counter came after this moment");

test("a counter jumps ahead if it and its rule ONLYUP are only in the archive after the moment", async () => {
  const from = path.join(root, "archived rule");
  const cell = new WrittenCell(from);
  cell.apply(0, add("visits", 1));
  await cell.backUp();
  await cell.archive(10, add("visits", 1));
  await cell.archive(20, ...onlyUp("invoice:"));
  await cell.archive(30, add("invoice:1", 40), add("visits", 1));
  expect(await restore(from, { at: secondMs(15) })).toMatchObject({
    keys: 2,
    skipped: [{ key: "invoice:1", from: "0", to: "140", hasRule: false }],
    notes: [ruleIsMissing],
  });
  expect(await restoreText(from, { at: secondMs(15) })).toMatch(/invoice:1 +0 +140 +missing/);
  expect(await restore(from, { at: secondMs(25) })).toMatchObject({
    skipped: [{ key: "invoice:1", from: "0", to: "140", hasRule: true }],
    notes: [],
  });
  expect(await restore(from, { at: secondMs(15), skip: 0 })).toMatchObject({ keys: 1, skipped: [] });
});

test("a counter jumps ahead if its rule ONLYUP is only in a later backup", async () => {
  const from = path.join(root, "later rule");
  const cell = new WrittenCell(from);
  cell.apply(0, add("invoice:1", 7));
  const first = await cell.backUp();
  cell.apply(10, ...onlyUp("invoice:"), add("invoice:1", 3));
  const second = await cell.backUp();
  cell.apply(20, ...onlyUp("invoice:", "order:"), add("order:1", 5));
  await cell.backUp();
  expect(await restore(from, { backup: first })).toMatchObject({
    skipped: [
      { key: "invoice:1", from: "7", to: "110", hasRule: false },
      { key: "order:1", from: "0", to: "105", hasRule: false },
    ],
  });
  expect(await restore(from, { backup: second })).toMatchObject({
    skipped: [
      { key: "invoice:1", hasRule: true },
      { key: "order:1", hasRule: false },
    ],
    notes: [ruleIsMissing],
  });
});

test.each(["an old key", "no key"])(
  "%s restores a moment before a change of the key, and the new key one after it",
  async (first) => {
    const from = path.join(root, `first ${first}`);
    const cell = new WrittenCell(from);
    const changeKey = (name: string): string => {
      const file = path.join(root, name);
      cell.key = Buffer.from(name.repeat(8));
      writeFileSync(file, cell.key, { mode: 0o600 });
      return file;
    };
    const old = first === "no key" ? {} : { keyFile: changeKey("old-key") };
    cell.apply(0, add("a", 1));
    await cell.backUp();
    await cell.archive(10, add("b", 1));
    await cell.archive(20, add("c", 1));
    const newKey = changeKey("new-key");
    await cell.archive(30, add("d", 1));
    const later = await cell.backUp();
    await cell.archive(40, add("e", 1));
    expect(await restore(from, { ...old, at: secondMs(15) })).toMatchObject({
      keys: 2,
      notes: [
        expect.stringContaining("The archive is incomplete"),
        expect.stringContaining(`backup ${later} are unknown`),
      ],
    });
    expect(await restore(from, { keyFile: newKey, at: secondMs(35) })).toMatchObject({ keys: 4, notes: [] });
  },
);

test("a later backup that cannot be loaded does not stop a restore", async () => {
  const from = path.join(root, "wrong hash");
  const cell = new WrittenCell(from);
  cell.apply(0, add("visits", 1));
  const backup = await cell.backUp();
  cell.apply(10, add("visits", 1));
  const later = await cell.backUp("0");
  expect(await restore(from, { backup })).toMatchObject({
    keys: 1,
    notes: [expect.stringContaining(`Numbers given out until backup ${later} are unknown`)],
  });
});
