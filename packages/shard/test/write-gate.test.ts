/** What the write gate refuses for each of its reasons, and whom it tells. */
import { QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { WriteGate } from "../src/mod.ts";

const errorFor = (reason: string) => new QuipuError("NOT_READY", reason);

test.each([
  ["replaced", true, false],
  ["removed", false, false],
  ["sick", true, true],
  ["full", true, true],
] as const)("%s stops changes; stops reads: %s; sends clients elsewhere: %s", (reason, stopsReads, isAside) => {
  const gate = new WriteGate();
  gate.close(reason, errorFor(reason));
  expect(gate.refusal?.message).toBe(reason);
  expect([gate.readRefusal !== undefined, gate.aside !== undefined]).toEqual([stopsReads, isAside]);
});

test("it gives the error of the first reason, and opens when the last one ends", () => {
  const gate = new WriteGate();
  const reasons = ["replaced", "removed", "sick", "full"] as const;
  for (const reason of reasons.toReversed()) gate.close(reason, errorFor(reason));
  for (const reason of reasons) {
    expect(gate.refusal?.message).toBe(reason);
    gate.open(reason);
  }
  expect(gate.refusal).toBeUndefined();
});

test("listeners hear when a reason begins, with the gate already closed, but not when its error changes", () => {
  const gate = new WriteGate();
  const heard: string[] = [];
  gate.onClose((reason) => heard.push(`${reason}: ${gate.refusal?.message}`));
  gate.close("sick", errorFor("disk"));
  gate.close("sick", errorFor("links"));
  gate.open("sick");
  gate.close("sick", errorFor("process"));
  expect(heard).toEqual(["sick: disk", "sick: process"]);
});
