/** Many seeds of guests under faults, and deliberate bugs that they must show. */
import { expect, test } from "vitest";
import { type RunOptions, runGuests } from "./run-guests.ts";

const seeds = Array.from({ length: 40 }, (_, index) => 101 + index);

test("every addition counts once, in many runs", async () => {
  for (const seed of seeds)
    expect({ seed, problems: (await runGuests(seed)).problems }).toEqual({ seed, problems: [] });
});

/** What the bug needs to show itself, and the bug. Without it the same runs are sound. */
const mutations: readonly (readonly [string, RunOptions, RunOptions])[] = [
  [
    "replicas remember outcomes without the number of their record",
    {},
    { hostMutation: "guest-outcomes-without-number" },
  ],
  ["a host reads without asking for the tail of the log", { cuts: 10 }, { hostMutation: "host-reads-without-tail" }],
  ["a new host gets only the newest record", {}, { guestMutation: "new-host-gets-newest-record" }],
  [
    "forgotten outcomes are taken for a refusal",
    { hostLimits: { rememberedMax: 0 } },
    { guestMutation: "forgotten-means-refused" },
  ],
  ["a new process of a guest uses the incarnation of the old one", { guestsEnd: 4 }, { reusesIncarnation: true }],
  [
    "a host handles a repeated request again",
    { hostLimits: { appendingBytesMax: 60 }, repeated: 60 },
    { hostMutation: "guest-request-handled-twice" },
  ],
];

test.each(mutations)("caught: %s", async (_, options, mutation) => {
  for (const seed of seeds) {
    expect({ seed, problems: (await runGuests(seed, options)).problems }).toEqual({ seed, problems: [] });
    const { problems } = await runGuests(seed, { ...options, ...mutation });
    if (problems.length > 0) return;
  }
  throw new Error("no run has shown the bug");
});
