/** Tests the receivers of a node's report: all nodes in a small cluster, and a rotating few in a large one. */
import { expect, test } from "vitest";
import { reportAudience } from "../src/peers/node-report.ts";

const names = (count: number): readonly string[] => Array.from({ length: count }, (_, i) => `n${i + 1}`);

test("a small cluster hears every report", () => {
  expect(reportAudience(names(8), "n1", 5)).toEqual(names(8));
});

test("in a large one, a few nodes and the leader hear each, and every node hears one in a few seconds", () => {
  const others = names(99);
  const heard = new Set<string>();
  for (let turn = 0; turn < 13; turn++) {
    const audience = reportAudience(others, "n50", turn);
    expect(audience.length).toBeLessThanOrEqual(9);
    expect(audience).toContain("n50");
    for (const name of audience) heard.add(name);
  }
  expect(heard.size).toBe(99);
});
