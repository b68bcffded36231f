/** A replica that has freed its keys to make room for a snapshot does not claim that they are missing. */
import { QuipuError } from "@quipu/core";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { CounterMachine, systemDatabase, UsageSearch } from "@quipu/state";
import { expect, test } from "vitest";

test("stale reads get an error, and not nil", async () => {
  const { client, replica } = await openTestServer();
  const raw = await client();
  await raw.ask("INCR a");
  expect(await raw.ask("Q.READMODE stale")).toContain("OK");
  expect(await raw.ask("GET a")).toContain("1");
  replica.close(new QuipuError("OVERLOADED", "the replica fetches a snapshot"));
  Array.from(replica.machine.discardKeys());
  for (const command of ["GET a", "EXISTS a", "SCAN 0"]) expect(await raw.ask(command)).toContain("OVERLOADED");
});

test("reads and searches fail, but users and settings stay readable", () => {
  const machine = new CounterMachine();
  Array.from(machine.discardKeys());
  const get = (database: number) => machine.read({ type: "get", database, key: Uint8Array.of(97) });
  expect(get(0)).toMatchObject({ type: "error", code: "OVERLOADED" });
  expect(get(systemDatabase).type).not.toBe("error");
  expect(() => machine.search(new UsageSearch([], 0))).toThrow("is being replaced");
});

test("a watch can still be ended", () => {
  const machine = new CounterMachine();
  Array.from(machine.discardKeys());
  expect(() => machine.watch(undefined)).not.toThrow();
});
