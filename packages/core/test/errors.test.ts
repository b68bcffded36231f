/** The catalogue of errors, and the outcome of a QuipuError. */
import { errorCatalogue, type ErrorCode, QuipuError } from "@quipu/core";
import { describe, expect, test } from "vitest";

const codes = Object.keys(errorCatalogue) as readonly ErrorCode[];

describe("the catalogue", () => {
  test.each(codes)("%s is an HTTP error, a RESP word, a sentence", (code) => {
    const { status, resp, summary } = errorCatalogue[code];
    expect(status).toBeGreaterThanOrEqual(400);
    expect(status).toBeLessThan(600);
    expect(resp).toMatch(/^[A-Z]+$/);
    expect(summary).toMatch(/^[A-Z].*\.$/);
  });

  // A 4xx status tells a client that nothing was changed, so an error with an unknown outcome must not have one.
  test.each(codes.filter((code) => errorCatalogue[code].outcome === "unknown"))(
    "%s is unknown, so it is the server's failure (5xx) and INDOUBT",
    (code) => {
      expect(errorCatalogue[code].status).toBeGreaterThanOrEqual(500);
      expect(errorCatalogue[code].resp).toBe("INDOUBT");
    },
  );
});

describe("QuipuError", () => {
  test("takes its outcome from the catalogue, unless an attempt's outcome is worse", () => {
    expect(new QuipuError("OVERLOADED", "full").outcome).toBe("definite");
    expect(new QuipuError("INDOUBT", "timeout").outcome).toBe("unknown");
    expect(new QuipuError("OVERLOADED", "full", { outcome: "unknown" }).outcome).toBe("unknown");
  });

  test("carries code, message and cause", () => {
    const cause = new Error("below");
    const error = new QuipuError("DISK_FAILED", "fsync failed", { cause });
    expect(error).toBeInstanceOf(Error);
    expect(error).toMatchObject({ name: "QuipuError", code: "DISK_FAILED", message: "fsync failed", cause });
    expect("cause" in new QuipuError("NOT_FOUND", "no such counter")).toBe(false);
  });
});
