/** Generates decisions and rows of usage with what TypeScript makes of them, for the Python package to compare. */
import {
  decisionHeaders,
  decisionProblem,
  decisionStatus,
  usageCsvEnd,
  usageCsvHeader,
  usageCsvRow,
} from "@quipu/core";
import fc from "fast-check";

const numRuns = 500;
const amount = fc.oneof(fc.nat(3), fc.constantFrom(1e15 - 1, 1e15), fc.nat());
const signed = fc.oneof(amount, fc.integer({ min: -9, max: -1 }));
const duration = fc.option(fc.oneof(fc.constantFrom(0, 1, 999, 1000, 1001), fc.integer({ min: 0, max: 4e10 })));

const decision = fc.record({
  verdict: fc.constantFrom("ALLOWED", "WAIT", "PAY", "NEVER", "UNAVAILABLE"),
  retryAfterMs: duration,
  limits: fc.array(
    // In the order of a row in a reply.
    fc.record({
      name: fc.constantFrom("a", "monthly", "per-key_2"),
      size: fc.option(amount),
      left: fc.option(signed),
      resetAfterMs: duration,
      windowMs: duration,
      credit: fc.option(signed),
      refusal: fc.constantFrom(null, "WAIT", "PAY", "NEVER"),
      isEnforced: fc.boolean(),
      isShared: fc.boolean(),
    }),
    { maxLength: 4 },
  ),
});

const starts = Array.from("a=+-@'\",; \t\r\n\0\u007f\u0085\u009f\u00a0\u180e\u200b\u2028\u3000\ufeff＝＋－＠ä");
const time = fc.oneof(fc.constant(1_800_000_000_000), fc.integer({ min: 0, max: 4e12 }));
const customer = fc.string({ unit: fc.constantFrom(...starts), minLength: 1, maxLength: 3 });
const usage = fc.tuple(customer, time, time, amount, amount, amount, amount, fc.boolean());

/** Returns JSON, in which each input is written as the server's reply. */
export function pythonVectors(seed: number): string {
  return JSON.stringify({
    decisions: fc.sample(decision, { seed, numRuns }).map((each) => {
      const reply = [each.verdict, "pro", 0, each.retryAfterMs, ...each.limits.map((limit) => Object.values(limit))];
      return [reply, decisionStatus(each.verdict), decisionHeaders(each), decisionProblem(each) ?? null];
    }),
    usage: fc
      .sample(usage, { seed, numRuns })
      .map(([name, startMs, endMs, included, paid, debt, unconfirmed, isFinal]) => {
        const amounts = {
          included: BigInt(included),
          paid: BigInt(paid),
          debt: BigInt(debt),
          unconfirmed: BigInt(unconfirmed),
        };
        const line = usageCsvRow({ customer: name, limit: "monthly", startMs, endMs, ...amounts, isFinal });
        return [[name, "monthly", startMs, endMs, included, paid, debt, unconfirmed, isFinal], line];
      }),
    frame: [usageCsvHeader, usageCsvEnd],
  });
}
