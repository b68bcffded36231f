/** The response that tells an end user about a decision. */
import { describe, expect, it } from "vitest";
import { decisionHeaders, decisionProblem, decisionStatus, type ShownLimit } from "../src/mod.ts";

function limit(name: string, fields: Partial<ShownLimit>): ShownLimit {
  const none = { credit: null, resetAfterMs: null, windowMs: null, refusal: null };
  return { name, size: 10, left: 4, isEnforced: true, isShared: false, ...none, ...fields };
}

describe("the response to a decision", () => {
  it("lists the limits that can refuse, in whole seconds, and counts credit as remaining", () => {
    const limits = [
      limit("requests", { windowMs: 100, resetAfterMs: 1 }),
      limit("running", { left: -2n }),
      limit("monthly", { size: 10n ** 15n, left: 0, credit: 7n, windowMs: 60_000, resetAfterMs: 1_001 }),
      limit("trial", { isEnforced: false, refusal: "WAIT" }),
      limit("provider", { isShared: true }),
      limit("endless", { size: null, left: null }),
    ];
    const decision = { verdict: "ALLOWED", retryAfterMs: null, limits } as const;
    expect(decisionHeaders(decision)).toEqual({
      "RateLimit-Policy": '"requests";q=10;w=1, "running";q=10, "monthly";q=999999999999999;w=60',
      RateLimit: '"requests";r=4;t=1, "running";r=0, "monthly";r=7;t=2',
    });
    expect(decisionProblem(decision)).toBeUndefined();
  });

  it.each([
    ["WAIT", 2_001, 429, "3"],
    ["WAIT", 0, 429, "1"],
    ["NEVER", null, 429, undefined],
    ["PAY", null, 402, undefined],
    ["UNAVAILABLE", null, 503, "1"],
  ] as const)("answers %s after %s ms with %i", (verdict, retryAfterMs, status, retryAfter) => {
    const limits = [limit("a", { refusal: "WAIT" }), limit("trial", { isEnforced: false, refusal: "WAIT" })];
    const decision = { verdict, retryAfterMs, limits };
    expect(decisionStatus(verdict)).toBe(status);
    expect(decisionHeaders(decision)["Retry-After"]).toBe(retryAfter);
    expect(decisionProblem(decision)).toMatchObject({ status, "violated-policies": ["a"] });
    expect(JSON.stringify(decisionProblem(decision))).not.toContain("trial");
  });

  it("has no empty header", () => {
    expect(decisionHeaders({ verdict: "ALLOWED", retryAfterMs: null, limits: [] })).toEqual({});
  });
});
