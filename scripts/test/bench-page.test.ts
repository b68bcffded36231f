/** The page of benchmarks keeps every figure of its rows and no goal, and runs of single groups add up to one page. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { groupsOf, originsOf, shortFormOf, withFigures } from "../bench/page-text.ts";

const printed = `
### Adds

| workload | Quipu | ratio | target | keys |
|---|--:|--:|--:|--:|
| -P 1 | 9.5k (900–1.20M) | **0.11** (0.06–0.12) | ≥ 2: **missed** | 1.20 (≥ 1.7: **missed**) |
| -P 64 | 7 (7–7) | **0.35** (0.35–0.35) | – | |
`;

test("a bad figure stays and its goal goes, and a group can leave out a workload", () => {
  const table = "| workload | Quipu | ratio | keys |\n|---|--:|--:|--:|\n| -P 1 | 9.5k | **0.11** (0.06–0.12) | 1.20 |";
  expect(shortFormOf("toy", printed)).toBe(`**Adds** (\`toy\`)\n\n${table}\n| -P 64 | 7 | **0.35** |  |`);
  expect(shortFormOf("incr", printed)).toBe(`**Adds** (\`incr\`)\n\n${table}`);
});

test("each group has an origin, and measuring them one by one on a commit leaves a single one", () => {
  let page = readFileSync(new URL("../../docs/benchmarks.md", import.meta.url), "utf8");
  const groups = groupsOf(page);
  const expected = originsOf(page);
  expect([...expected.keys()].toSorted()).toEqual(groups.toSorted());
  const origin = { flags: "--pairs 3", commit: "0123abcd", machine: "2 cores (A), Node.js 22" };
  for (const group of groups.toReversed()) {
    page = withFigures(page, group, printed, origin);
    expect(originsOf(page)).toEqual(expected.set(group, origin));
  }
  expect(page.match(/\*\*Adds\*\*|-P 1 \| 9.5k/g)?.length).toBeGreaterThan(groups.length);
  expect(page.match(/^\| `npm run bench.*/gm)).toEqual([
    `| \`npm run bench -- --only ${groups.join(",")} --pairs 3\` | 0123abcd | ${origin.machine} |`,
  ]);
});
