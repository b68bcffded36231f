/** A soak records every run once, resumes where it stopped, and survives a run that crashes. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect, test } from "vitest";
import { Child, type Verdict } from "../soak/child.ts";
import { readRecord, recordPath, testedCommit } from "../soak/record.ts";
import { soak } from "../soak/session.ts";

const newDirectory = (): string => mkdtempSync(path.join(tmpdir(), "soak-"));
const never = new AbortController().signal;

test("an interrupted run is repeated, a failed one is recorded, and another commit has its own series", async () => {
  const file = path.join(newDirectory(), "record");
  const stopping = new AbortController();
  const seeds: number[] = [];
  const run = (seed: number): Promise<Verdict> => {
    if (seeds.push(seed) === 3) stopping.abort();
    return Promise.resolve({ failure: [undefined, "lost\na write", "interrupted"][seeds.length - 1] });
  };
  const suites = [{ name: "toy", weight: 1, run, replay: (seed: number) => `toy ${seed}` }];
  const options = { file, suites, runsMax: 4, jobs: 1, secondsMax: Infinity, print: () => undefined };
  await soak({ ...options, commit: "a", signal: stopping.signal });
  await soak({ ...options, commit: "a", signal: never });
  expect(seeds.map((seed) => seed - (seeds[0] ?? 0))).toEqual([0, 1, 2, 2, 3]);
  await soak({ ...options, commit: "b", signal: never });
  expect(readRecord(file)).toMatchObject([
    { commit: "a", runs: 4, failures: 1, examples: [{ message: "lost a write", replay: `toy ${seeds[1]}` }] },
    { commit: "b", runs: 4, failures: 0 },
  ]);
});

test("with several jobs, a run counts only after those with lower seeds, so an interruption skips none", async () => {
  const file = path.join(newDirectory(), "record");
  const stopping = new AbortController();
  const seeds: number[] = [];
  const run = async (seed: number): Promise<Verdict> => {
    const count = seeds.push(seed);
    if (count === 2) await once(stopping.signal, "abort");
    if (count === 5) stopping.abort();
    return { figures: `run ${count}` };
  };
  const suites = [{ name: "toy", weight: 1, run, replay: String }];
  const options = { file, suites, commit: "a", runsMax: 6, jobs: 2, secondsMax: Infinity, print: () => undefined };
  await soak({ ...options, signal: stopping.signal });
  expect(readRecord(file)).toMatchObject([{ runs: 1, figures: "run 1" }]);
  await soak({ ...options, signal: never });
  expect(seeds.map((seed) => seed - (seeds[0] ?? 0))).toEqual([0, 1, 2, 3, 4, 1, 2, 3, 4, 5]);
  expect(readRecord(file)).toMatchObject([{ runs: 6 }]);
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

test("a change of the record, a document or a directed test is no change of the code under test", () => {
  const root = newDirectory();
  const author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"];
  const git = (...args: string[]): string => execFileSync("git", [...author, ...args], { cwd: root, encoding: "utf8" });
  git("init", "--quiet", "--initial-branch=main");
  const code = "packages/state/src/machine/machine.ts";
  for (const file of [code, recordPath, "packages/state/src/README.md", "packages/state/test/machine.test.ts"]) {
    mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    writeFileSync(path.join(root, file), "");
    git("add", file);
    git("commit", "--quiet", `--message=${file}`);
  }
  const commit = git("rev-parse", "HEAD~3").slice(0, 8);
  writeFileSync(path.join(root, recordPath), "more");
  expect(testedCommit(root)).toBe(commit);
  writeFileSync(path.join(root, code), "more");
  expect(testedCommit(root)).toBe(`${commit}-dirty`);
});
