import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { afterEach, describe, expect, it, onTestFinished, vi } from "vitest";
import { effort, freshSeed, isFullEffort, runSeed, sample, sweep } from "../src/testing/mod.ts";

afterEach(() => {
  vi.unstubAllEnvs();
});

describe("effort", () => {
  it("gives a tenth of the work at 0.1, but never none", () => {
    vi.stubEnv("TEST_EFFORT", "0.1");
    expect([effort(300), effort(3), isFullEffort()]).toEqual([30, 1, false]);
    expect(sample(["a", "b", "c"])).toEqual(["a"]);
    expect(sweep(5, 40, [20, 100])).toEqual([5, 16, 19, 20, 21, 27, 38, 39]);
  });

  it("gives all of the work unless it is set", () => {
    vi.stubEnv("TEST_EFFORT", undefined);
    expect([effort(300), isFullEffort(), sweep(2, 6), sweep(2, 2)]).toEqual([300, true, [2, 3, 4, 5], []]);
  });

  it("refuses a setting that is not a positive number", () => {
    vi.stubEnv("TEST_EFFORT", "full");
    expect(() => effort(1)).toThrow('TEST_EFFORT is "full"');
  });
});

describe("fresh seeds", () => {
  it("depend on TEST_SEED and the name, and on nothing else", () => {
    const seedOf = (run: string, name: string): number => {
      vi.stubEnv("TEST_SEED", run);
      return freshSeed(name);
    };
    expect(seedOf("a", "x")).toBe(seedOf("a", "x"));
    expect(new Set([seedOf("a", "x"), seedOf("b", "x"), seedOf("a", "y")]).size).toBe(3);
  });

  it("come from the sources in a copy without git, and from the commit in a clone", () => {
    vi.stubEnv("TEST_SEED", undefined);
    const root = mkdtempSync(path.join(tmpdir(), "quipu-seeds-"));
    onTestFinished(() => rmSync(root, { recursive: true }));
    mkdirSync(path.join(root, "packages/a/src"), { recursive: true });
    const seedWith = (source: string): string => {
      writeFileSync(path.join(root, "packages/a/src/a.ts"), source);
      return runSeed(root);
    };
    expect(seedWith("one")).toBe(seedWith("one"));
    expect(seedWith("one")).not.toBe(seedWith("two"));

    const git = (...args: string[]): string => execFileSync("git", args, { cwd: root, encoding: "utf8" });
    git("init", "--quiet", "--initial-branch=main");
    const author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"];
    git(...author, "commit", "--quiet", "--allow-empty", "--message=first");
    expect(runSeed(root)).toBe(git("rev-parse", "HEAD").slice(0, 8));
  });
});
