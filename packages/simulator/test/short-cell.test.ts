/** A short run of a cell of three nodes, on a fresh seed. The deep tests run many, and longer ones. */
import { freshSeed } from "@quipu/processes/testing";
import { test } from "vitest";
import { noFeatures } from "../src/mod.ts";
import { expectCellToHold } from "./cell-runs.ts";

test("no check fails", async () => {
  await expectCellToHold(freshSeed("short cell"), { ...noFeatures, nodes: 3, goes: 40, chaosMsMax: 1_500, tickMs: 50 });
});
