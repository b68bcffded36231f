/** The queues of passes during an outage, over a transport that the test answers. */
import { QuipuError } from "@quipu/core";
import { VirtualClock } from "quipudb-client/testing";
import { expect, test } from "vitest";
import type { OnDecision, PassPorts } from "../src/passes/decision.ts";
import { backlogMax, PassKeeper } from "../src/passes/keeper.ts";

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
