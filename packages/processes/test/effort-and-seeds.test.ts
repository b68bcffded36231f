import { afterEach, describe, expect, it, vi } from "vitest";
import { effort, testSeed, isFullEffort, sample, sweep } from "../src/testing/mod.ts";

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

describe("seeds", () => {
  it("depend on TEST_SEED and the name, and on nothing else", () => {
    const seedOf = (run: string, name: string): number => {
      vi.stubEnv("TEST_SEED", run);
      return testSeed(name);
    };
    expect(seedOf("a", "x")).toBe(seedOf("a", "x"));
    expect(new Set([seedOf("a", "x"), seedOf("b", "x"), seedOf("a", "y")]).size).toBe(3);
  });

  it("are the same at every commit", () => {
    vi.stubEnv("TEST_SEED", undefined);
    expect(testSeed("x")).toBe(549625944);
  });
});
