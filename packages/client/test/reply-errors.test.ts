/**
 * The SDK recognizes each error of the server by its first word. It would retry an unrecognized one, as if the outcome
 * were unknown.
 */
import { errorCatalogue, type ErrorCode } from "@quipu/core";
import { ReplyError } from "@quipu/protocol";
import { expect, test } from "vitest";
import { commonFailureCodes, failureCodes, isFailureOf } from "../src/failures.ts";
import { replyErrorCode, replyQuipuError } from "../src/reply-errors.ts";

/** Several codes share these words, and clients treat them alike. */
const sharedWords: Readonly<Record<string, ErrorCode>> = {
  OVERLOADED: "OVERLOADED",
  INDOUBT: "INDOUBT",
  NOPERM: "NOT_PERMITTED",
  READONLY: "READ_ONLY",
  SERVERERROR: "NOT_READY",
  // The methods of the SDK take integers only, so a hash in place of a counter is one more value that is none.
  WRONGTYPE: "NOT_AN_INTEGER",
};

test.each(Object.entries(errorCatalogue).filter(([, { resp }]) => resp !== "ERR"))(
  "%s is recognized",
  (code, { resp, summary }) => {
    expect(replyErrorCode(new ReplyError(`${resp} ${summary}`))).toBe(sharedWords[resp] ?? code);
  },
);

test("any call can fail because the server's log is broken", () => {
  expect(isFailureOf("add", replyQuipuError(new ReplyError("SERVERERROR the service has lost a batch")))).toBe(true);
});

test("even a call on one counter can fail because a transaction has reserved it for too long", () => {
  const error = replyQuipuError(new ReplyError("TRYAGAIN others held it"));
  expect([isFailureOf("add", error), isFailureOf("get", error), isFailureOf("set", error)]).toEqual([true, true, true]);
});

test("every error that a server can reply is declared, unless only `run` or a bug in the SDK can cause it", () => {
  const declared = new Set<ErrorCode>([...commonFailureCodes, ...Object.values(failureCodes).flat()]);
  const replied = Object.values(errorCatalogue).map(({ resp, summary }) =>
    replyErrorCode(new ReplyError(`${resp} ${summary}`)),
  );
  const undeclared = new Set(replied.filter((code) => !declared.has(code)));
  expect([...undeclared].toSorted()).toEqual(["CROSS_SLOT", "NO_SCRIPT", "SESSION_NUMBER_USED"]);
});

// Released SDKs cannot be changed. If one of these fails, change the server's text back.
test.each([
  ["KEY_TOO_LARGE", /the key is longer/i],
  ["VALUE_TOO_LARGE", /the value (or reply )?is longer/i],
  ["TOO_MANY_STEPS", /takes too many steps/],
  ["BOUND_EXCLUDES_VALUE", /breaks? the rule/],
] as const)("the text of %s has the phrase by which SDK 1.0 recognizes it", (code, phrase) => {
  const { resp, summary } = errorCatalogue[code];
  expect(summary).toMatch(phrase);
  expect(replyErrorCode(new ReplyError(`${resp} ${summary}`))).toBe(code);
});

test("INDOUBT is the only first word whose outcome is unknown", () => {
  for (const { resp, outcome } of Object.values(errorCatalogue)) expect(resp === "INDOUBT").toBe(outcome === "unknown");
});
