/** The verdict of an endurance run on the books of its plans. */
import { SeededRandom } from "@quipu/core";
import { PlanLedger } from "@quipu/testkit/chaos/plan-ledger";
import { open } from "quipudb";
import { expect, onTestFinished, test } from "vitest";

test("decisions, leases and streams match the books, and usage that the ledger lacks is found", async () => {
  const client = await open({ memory: true });
  onTestFinished(() => client.close());
  let replies = 0;
  const ledger = new PlanLedger(new SeededRandom(1), 600, () => replies++);
  await ledger.start(client);
  const calls = Array.from({ length: 20 }, () => [ledger.decide(client), ledger.stream(client)]);
  await Promise.all(calls.flat());
  expect(replies).toBe(60);
  for (let call = 0; call < 200; call++) await ledger.decideLocally(client);
  expect(ledger.admissions).toEqual({ all: 240, leased: 260 - replies });
  expect(ledger.admissions.leased).toBeGreaterThan(0);
  // Moving the clock gives the leases back.
  await client.clock.advance(1);
  expect(await ledger.compare(client)).toEqual([]);

  await client.plans("llm:").admit("usual7", { tokens: 1 }, { per: { key: "k" } });
  expect(await ledger.compare(client)).toEqual([
    expect.stringContaining("the usage of llm:{usual7}"),
    expect.stringContaining("llm:provider:{:shared}"),
  ]);
});
