/** The simulated clients of several users treat replies as real clients do. */
import { SeededRandom } from "@quipu/core";
import type { Command, OutcomeValue } from "@quipu/state";
import { expect, test, vi } from "vitest";
import { Effects } from "../src/effects.ts";
import { Asker, type AskerOptions } from "../src/workloads/asker.ts";
import { UserWorkload } from "../src/workloads/users.ts";

function successOf(command: Command): OutcomeValue {
  if (command.type !== "session") return { type: "ok" };
  const replies = command.operations.map((): OutcomeValue => ({ type: "integer", value: 1 }));
  return { type: "array", items: [{ type: "nil" }, { type: "nil" }, { type: "array", items: replies }] };
}

test.each(["session", "endSessions"])("retries %s if it waited too long for a transaction", async (type) => {
  // No request reaches a node, so it needs no other options.
  const asker = new Asker({ swarm: { shortages: 0 } } as AskerOptions);
  const outcomes: OutcomeValue[] = [];
  vi.spyOn(asker, "pause").mockResolvedValue();
  vi.spyOn(asker, "ask").mockImplementation((command) => {
    const isRefused = command.type === type && outcomes.length === 0;
    const outcome: OutcomeValue = isRefused ? { type: "error", code: "ABORTED" } : successOf(command);
    if (command.type === type) outcomes.push(outcome);
    return Promise.resolve(outcome);
  });
  const random = new SeededRandom(1);
  const workload = new UserWorkload({ asker, random, effects: new Effects(), nowUs: () => 0, isOver: () => false });
  await workload.step();
  // One step sends a batch, and the next ends its session.
  for (const draw of [8, 11]) {
    vi.spyOn(random, "below").mockReturnValueOnce(draw);
    await workload.step();
  }
  expect(outcomes.slice(0, 2).map((outcome) => outcome.type === "error")).toEqual([true, false]);
});
