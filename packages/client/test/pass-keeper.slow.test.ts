/** The queues of passes during an outage, over a transport that the test answers. */
import { QuipuError } from "@quipu/core";
import { VirtualClock } from "quipudb-client/testing";
import { expect, test } from "vitest";
import type { OnDecision, PassPorts } from "../src/passes/decision.ts";
import { type AdmitOptions, backlogMax, PassKeeper } from "../src/passes/keeper.ts";

test.each(["allow", "refuse"] as const)(
  "with %s, the queue is bounded, names what it drops, and drains gently",
  async (ifUnavailable) => {
    const clock = new VirtualClock();
    const lost = new QuipuError("CONNECTION_LOST", "away");
    const unanswered: OnDecision[] = [];
    const warnings: string[] = [];
    const ports: PassPorts = {
      clock,
      serverTimeMs: () => 1,
      uniqueId: () => "id",
      admit: (_admission, _limit, _resolve, reject) => reject(lost),
      report: (_report, resolve) => void unanswered.push(resolve),
      isOutage: (error) => error === lost,
      warn: (message) => warnings.push(message),
    };
    const keeper = new PassKeeper(ports);
    const book = { prefix: "api:", onUnbooked: undefined };
    for (let count = 0; count < backlogMax + 3; count++)
      void keeper.admit(book, `c${count}`, { requests: 1 }, { ifUnavailable });
    await clock.pass(3_000);
    expect(warnings).toEqual([expect.stringContaining(`api:{c${backlogMax}}`)]);
    expect(keeper.takeUnbooked().passes.map(({ use }) => use)).toEqual([1, 2, 3].map(() => ({ requests: 1 })));

    const decision = {
      verdict: "ALLOWED",
      plan: "",
      isOpen: false,
      retryAfterMs: null,
      limits: [],
      isRepeated: false,
    } as const;
    let answers = 0;
    let mostAtOnce = 0;
    for (; unanswered.length > 0; answers++) {
      mostAtOnce = Math.max(mostAtOnce, unanswered.length);
      unanswered.pop()?.(decision);
    }
    await clock.pass(1_000);
    expect([answers, mostAtOnce, keeper.finishAll()]).toEqual([backlogMax, 256, undefined]);
  },
);

test("a pass that lapses before its admission is answered is canceled, and admitted anew in the time that is left", async () => {
  const clock = new VirtualClock();
  const lapsed = new QuipuError("HOLD_ENDED", "expired", { refusal: { key: "", state: "expired" } });
  const decision = {
    verdict: "ALLOWED",
    plan: "",
    isOpen: false,
    retryAfterMs: null,
    limits: [],
    isRepeated: false,
  } as const;
  const requests: string[] = [];
  const keeper = new PassKeeper({
    clock,
    serverTimeMs: () => 1,
    uniqueId: () => "id",
    admit({ id }, { timeoutMs }, resolve, reject) {
      requests.push(`admit ${id} within ${timeoutMs}`);
      if (id === "id-1") resolve(decision);
      else clock.setTimer(12_000, () => reject(lapsed));
    },
    report({ admission, ending }, resolve) {
      requests.push(`${ending} ${admission.id}`);
      resolve(decision);
    },
    isOutage: () => false,
    warn: () => undefined,
  });
  const book = { prefix: "api:", onUnbooked: undefined };
  const admit = (options: AdmitOptions) =>
    keeper.admit(book, "acme", { requests: 1 }, { timeoutMs: 30_000, ...options });
  // Only the application can tell what a new request under its own id should be.
  const results = Promise.allSettled([admit({}), admit({ id: "own" })]);
  await clock.pass(13_000);
  expect(await results).toMatchObject([{ value: { allowed: true, id: "id-1" } }, { reason: lapsed }]);
  expect(requests).toEqual([
    "admit id-0 within 30000",
    "admit own within 30000",
    "CANCEL id-0",
    "admit id-1 within 18000",
  ]);
});
