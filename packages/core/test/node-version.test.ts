/** The versions of Quipu and of Node.js in the code equal those in every package.json, the Python package and the chart. */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { nodeVersionMin, nodeVersionProblem } from "../src/node-version.ts";
import { version as ownVersion } from "../src/version.ts";

const root = path.resolve(import.meta.dirname, "../../..");

test("every package.json names the same versions", () => {
  const packages = readdirSync(path.join(root, "packages")).map((name) => path.join("packages", name));
  for (const directory of [".", ...packages]) {
    const text = readFileSync(path.join(root, directory, "package.json"), "utf8");
    const { engines, version } = JSON.parse(text) as { engines?: { node?: string }; version?: string };
    expect(version, directory).toBe(ownVersion);
    expect(engines?.node, directory).toBe(`>=${nodeVersionMin}`);
  }
});

test("the Python package and the Helm chart have the same version", () => {
  const lines = (file: string): readonly string[] => readFileSync(path.join(root, file), "utf8").split("\n");
  expect(lines("python/pyproject.toml")).toContain(`version = "${ownVersion}"`);
  for (const field of ["version", "appVersion"])
    expect(lines("deploy/helm/quipu/Chart.yaml")).toContain(`${field}: ${ownVersion}`);
});

test.each([
  ["18.20.8", true],
  ["20.9.0", true],
  ["20.18.3", true],
  ["20.19.0", false],
  ["22.1.0", false],
])("Node.js %s is too old: %s", (version, isTooOld) => {
  const problem = nodeVersionProblem("Quipu", version);
  expect(problem !== undefined).toBe(isTooOld);
  if (isTooOld) expect(problem).toContain(`Quipu requires Node.js 20.19 or newer, but this is ${version}`);
});
