/** The memory of leases. */
import { expect, test } from "vitest";
import { Leasing, watchedMax } from "../src/leases/leasing.ts";
import type { PassKeeper } from "../src/passes/keeper.ts";
import { VirtualClock } from "../src/testing/virtual-clock.ts";

test("the client watches a bounded number of customers, and forgets quiet ones", async () => {
  const clock = new VirtualClock();
  let asked = 0;
  const keeper = { admit: () => (asked++, Promise.resolve({ allowed: true })) } as unknown as PassKeeper;
  const leasing = new Leasing(keeper, clock);
  const book = { prefix: "api:", onUnbooked: undefined };
  for (let at = 0; at < 3 * watchedMax; at++) await leasing.admit(book, `c${at}`, { requests: 1 }, { local: true });
  expect([leasing.size, asked]).toEqual([watchedMax, 3 * watchedMax]);
  await clock.pass(2_000);
  expect(leasing.size).toBe(0);
});
