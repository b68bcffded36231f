/** A rules file means what its writer meant, or is refused with its line. */
import { expect, test } from "vitest";
import { readRules } from "../src/commands/rules-file.ts";

test.each(["50.000", "1,200", '"1.200"', "1 200", "1.5", "1e30"])("the maximum %s is refused", (max) => {
  expect(() => readRules(`rules:\n  - prefix: "use:"\n    max: ${max}\n`, "rules.yaml")).toThrow(
    /^rules\.yaml, line 3: max is .*without separators/,
  );
});

test.each([
  ["{ prefix: a, max: 1,200 }", "200 has no value"],
  ["prefix: “use:”", "straight quotes"],
  ["prefix: use:", "not valid YAML"],
])("the rule %s is refused", (rule, why) => {
  expect(() => readRules(`rules:\n  - ${rule}\n`, "rules.yaml")).toThrow(new RegExp(`line 2: .*${why}`));
});

test.each(["\n", "\r\n", "\r"])("a prefix stays text, in lines that end with %j", (end) => {
  const lines = ["# Quotas", "rules:", "  - prefix: 007", "    max: 1e6", "  - prefix: 1.10", "    onlyUp: true"];
  expect(readRules(lines.join(end), "rules.yaml")).toEqual([
    { prefix: "007", max: "1000000" },
    { prefix: "1.10", onlyUp: true },
  ]);
});
