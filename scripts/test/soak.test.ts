/** A soak keeps each suite's latest result, adds up the runs on one commit, and survives a run that crashes. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect, test } from "vitest";
import { withEvidence } from "../reference/evidence.ts";
import { Child, type Verdict } from "../soak/child.ts";
import { readRecord, recordPath, type Result, resultsOf, storeSeries, testedCommit } from "../soak/record.ts";
import { soak, type SoakOptions, type Suite } from "../soak/session.ts";

const newDirectory = (): string => mkdtempSync(path.join(tmpdir(), "soak-"));
const newFile = (): string => path.join(newDirectory(), "record");
const never = new AbortController().signal;
const pageOf = (file: string): string => withEvidence("<!-- generated: -->\nstale", readRecord(file));

function toy(name: string, commit: string | undefined, verdict: Verdict = {}): Suite {
  return { name, commit, weight: 1, run: () => Promise.resolve(verdict), replay: (seed) => `${name} ${seed}` };
}

function soakOf(
  file: string,
  suite: Suite,
  runsMax: number,
  more: Partial<SoakOptions> = {},
): Promise<readonly Result[]> {
  const options = { suites: [suite], runsMax, jobs: 1, secondsMax: Infinity, signal: never, print: () => undefined };
  return soak({ ...options, record: readRecord(file), store: (series) => storeSeries(file, series), ...more });
}

function git(root: string, ...args: string[]): string {
  const author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"];
  return execFileSync("git", [...author, ...args], { cwd: root, encoding: "utf8", stdio: "pipe" });
}

/** Commits all changes, after creating `file` if one is given. Returns the commit. */
function commitIn(root: string, file?: string): string {
  if (file !== undefined) {
    mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    writeFileSync(path.join(root, file), "");
  }
  git(root, "add", "--all");
  git(root, "commit", "--quiet", "--message=change");
  return git(root, "rev-parse", "HEAD").slice(0, 8);
}

function newRepository(): string {
  const root = newDirectory();
  git(root, "init", "--quiet", "--initial-branch=main");
  return root;
}

test("runs on one commit add up, and a failure stays until its own suite runs on another commit", async () => {
  const file = newFile();
  await soakOf(file, toy("one", "a", { failure: "lost\na write", figures: "first" }), 1);
  expect(await soakOf(file, toy("one", "a", { figures: "next" }), 3)).toMatchObject([{ runs: 3, failures: 1 }]);
  await soakOf(file, toy("two", "b"), 2);
  expect(pageOf(file)).toContain("| `one` | a | 3 | 1 | 0 | first. next. next |\n| `two` | b | 2 | 0 | 0 |  |\n");
  expect(pageOf(file)).toMatch(/^# one: lost a write\none \d+$/m);

  await soakOf(file, toy("one", "c"), 1);
  expect(pageOf(file)).toMatch(/\| `one` \| c \| 1 \| 0 .*\n\| `two` \| b \| 2 \| 0 .*\n$/);
  expect(readFileSync(file, "utf8")).not.toContain('"commit":"a"');
});

test("neither an interrupted run nor one of uncommitted code replaces a result", async () => {
  const file = newFile();
  await soakOf(file, toy("one", "a", { failure: "bug" }), 1);
  const page = pageOf(file);
  expect(await soakOf(file, toy("one", undefined), 2)).toMatchObject([{ commit: "uncommitted", runs: 2 }]);
  await soakOf(file, toy("one", "b"), 1, { signal: AbortSignal.abort() });
  expect(pageOf(file)).toBe(page);
});

test("with several jobs, a failure is recorded although an earlier seed never ends, and no seed runs twice", async () => {
  const file = newFile();
  const stopping = new AbortController();
  const seeds: number[] = [];
  const run = async (seed: number): Promise<Verdict> => {
    const count = seeds.push(seed);
    if (count === 1) await once(stopping.signal, "abort");
    if (count === 4) stopping.abort();
    return { failure: count === 3 ? "bug" : undefined };
  };
  const suite = { ...toy("one", "a"), run };
  await soakOf(file, suite, 6, { jobs: 2, signal: stopping.signal });
  expect(readRecord(file)).toMatchObject([{ runs: 2, failures: 1, examples: [{ replay: `one ${seeds[2]}` }] }]);
  expect(await soakOf(file, suite, 6, { jobs: 2 })).toMatchObject([{ runs: 6, failures: 1 }]);
  expect(new Set(seeds).size).toBe(8);
});

test("the runs of two clones add up when git merges them, and what they replaced does not return", async () => {
  const [first, second] = [newRepository(), newDirectory()];
  const [firstFile, secondFile] = [path.join(first, recordPath), path.join(second, recordPath)];
  copyFileSync(new URL("../../.gitattributes", import.meta.url), path.join(first, ".gitattributes"));
  commitIn(first, recordPath);
  await soakOf(firstFile, toy("one", "a", { failure: "mended" }), 1);
  await soakOf(firstFile, toy("two", "a", { failure: "mended" }), 1);
  commitIn(first);
  git(second, "clone", "--quiet", first, ".");
  await soakOf(firstFile, toy("one", "b"), 2);
  await soakOf(firstFile, toy("two", "b"), 1);
  commitIn(first);
  await soakOf(secondFile, toy("one", "b", { failure: "new" }), 3);
  commitIn(second);
  git(second, "pull", "--quiet", "--rebase");
  expect(resultsOf(readRecord(secondFile))).toMatchObject([
    { suite: "one", commit: "b", runs: 5, failures: 3 },
    { suite: "two", commit: "b", runs: 1, failures: 0 },
  ]);
});

test("a worker that crashes fails its run", async () => {
  const script =
    "process.on('message', ({ seed }) => seed === 1 ? process.send({}) : Promise.reject(Error('bug ' + seed)))";
  const worker = new Child(newDirectory(), ["-e", script]);
  expect(await worker.ask({ seed: 1 }, never)).toBeUndefined();
  expect(await worker.ask({ seed: 2 }, never)).toMatch(/exit code 1.*bug 2/s);
});

test("a run reports all of its failures, however long they are", async () => {
  const script = `for (let at = 1; at <= 20; at++) console.log("FAILED test", at, "x".repeat(600));
    process.exitCode = 1;`;
  const { failure } = await new Child(newDirectory(), ["-e", script]).run(never);
  expect(failure?.match(/FAILED test/g)).toHaveLength(20);
});

test("a document or a test file changes the code under test only for the tests, and the record for nobody", () => {
  const root = newRepository();
  const code = "packages/state/src/machine/machine.ts";
  const product = commitIn(root, code);
  commitIn(root, "packages/state/src/README.md");
  const tests = commitIn(root, "packages/state/test/machine.test.ts");
  commitIn(root, recordPath);
  commitIn(root, "docs/evidence.md");
  writeFileSync(path.join(root, recordPath), "more");
  expect([testedCommit(root, "product"), testedCommit(root, "tests")]).toEqual([product, tests]);
  writeFileSync(path.join(root, code), "more");
  expect([testedCommit(root, "product"), testedCommit(root, "tests")]).toEqual([undefined, undefined]);
});
