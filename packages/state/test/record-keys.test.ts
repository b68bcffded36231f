/** Samples of the keys in a record, from which nodes learn which counters and slots are busy. */
import { expect, test } from "vitest";
import { eachKeyIn } from "../src/mod.ts";
import type { Command } from "../src/record/command.ts";
import { bytes } from "./bench.ts";
import { buildRecord } from "./support/harness.ts";

test("a sample ends after so many operations, also if few commands have them all", () => {
  const add = (key: string) => ({ type: "add", database: 0, key: bytes(key), delta: 1 }) as const;
  const batch = (name: string): Command => ({
    type: "session",
    session: bytes(name),
    number: 1,
    lowestOpen: 1,
    expiresAtMs: 2,
    operations: [1, 2, 3].map((number) => add(`${name}${number}`)),
  });
  const { record } = buildRecord([add("alone"), batch("a"), batch("b"), batch("c")], { number: 1, stampMs: 1 });
  const keys: string[] = [];
  eachKeyIn(record, 5, (key) => keys.push(String.fromCharCode(...key)));
  expect(keys).toEqual(["alone", "a1", "a2", "a3", "b1"]);
});
