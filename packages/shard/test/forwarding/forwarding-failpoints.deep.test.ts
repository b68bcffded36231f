/** Runs remote shards under faults with many seeds, and checks that the runs find each failpoint. */
import { expect, test } from "vitest";
import { type RunOptions, runForwarding } from "./run-forwarding.ts";

const seeds = Array.from({ length: 40 }, (_, index) => 101 + index);

test("every addition counts once, in many runs", async () => {
  for (const seed of seeds)
    expect({ seed, problems: (await runForwarding(seed)).problems }).toEqual({ seed, problems: [] });
});

/**
 * For each failpoint: the faults that it needs to show itself, and the options that switch it on. Without it, the same
 * runs pass.
 */
const failpoints: readonly (readonly [string, RunOptions, RunOptions])[] = [
  [
    "replicas remember outcomes without the number of their record",
    {},
    { forwardingFailpoint: "forwarded-outcomes-without-number" },
  ],
  [
    "a host reads without asking for the tail of the log",
    { cuts: 10 },
    { forwardingFailpoint: "service-reads-without-tail" },
  ],
  ["a new host gets only the newest record", {}, { remoteShardFailpoint: "new-service-gets-newest-record" }],
  [
    "forgotten outcomes are taken for a refusal",
    { forwardingLimits: { rememberedMax: 0 } },
    { remoteShardFailpoint: "forgotten-means-refused" },
  ],
  ["a new process of a guest uses the incarnation of the old one", { forwardersEnd: 4 }, { reusesIncarnation: true }],
  [
    "a host handles a repeated request again",
    { forwardingLimits: { appendingBytesMax: 60 }, repeated: 60 },
    { forwardingFailpoint: "forwarded-request-handled-twice" },
  ],
];

test.each(failpoints)("caught: %s", async (_, options, failpoint) => {
  for (const seed of seeds) {
    expect({ seed, problems: (await runForwarding(seed, options)).problems }).toEqual({ seed, problems: [] });
    const { problems } = await runForwarding(seed, { ...options, ...failpoint });
    if (problems.length > 0) return;
  }
  throw new Error("no run has shown the bug");
});
