import { describe, expect, it } from "vitest";
import { SeededRandom } from "@quipu/core";
import { runTextbook } from "./textbook.ts";

describe("textbook commit protocols", () => {
  it.each(["two-phase", "three-phase"] as const)("%s commits everywhere where nothing fails", (protocol) => {
    const { decisions } = runTextbook(protocol, 3, [], new SeededRandom(1));
    expect(decisions).toEqual(["committed", "committed", "committed"]);
  });

  it("two-phase blocks for ever when its only coordinator dies behind the votes", () => {
    const { decisions, timeline } = runTextbook(
      "two-phase",
      2,
      [{ atMs: 8, type: "crash", site: 0 }],
      new SeededRandom(1),
    );
    expect(decisions).toEqual([undefined, undefined]);
    expect(timeline).toContain("still waits, locked");
  });

  it("three-phase does not block there", () => {
    const { decisions } = runTextbook("three-phase", 2, [{ atMs: 8, type: "crash", site: 0 }], new SeededRandom(1));
    expect(decisions).toEqual(["aborted", "aborted"]);
  });

  it("three-phase splits when a site is cut off between vote and pre-commit", () => {
    const { decisions } = runTextbook("three-phase", 3, [{ atMs: 12, type: "cut", site: 3 }], new SeededRandom(1));
    expect(decisions).toEqual(["committed", "committed", "aborted"]);
  });
});
