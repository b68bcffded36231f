/** Controllers read the documents of a cluster several times a second. */
import type { CounterMachine } from "@quipu/state";
import { expect, test } from "vitest";
import { z } from "zod";
import { SystemEntry } from "../src/metadata/system-entry.ts";

test("a document is decoded again only when it has changed, even in place", () => {
  const entry = new SystemEntry("numbers", z.array(z.number()));
  const value = new TextEncoder().encode("[1]");
  const machine = { read: () => ({ type: "bytes", value }) } as unknown as CounterMachine;
  expect(entry.knownTo(machine)).toEqual([1]);
  expect(entry.knownTo(machine)).toBe(entry.knownTo(machine));
  new TextEncoder().encodeInto("[2]", value);
  expect(entry.knownTo(machine)).toEqual([2]);
});
