/** The prefixes that a user may change travel with some commands, but are no part of the request. */
import { expect, test } from "vitest";
import { fingerprintOf, type Operation } from "../src/mod.ts";
import { Bench, bytes } from "./bench.ts";

const job = { database: 0, key: bytes("job") };
const amounts = [{ key: bytes("credit"), delta: -30 }];

test.each([
  { type: "settle", ...job, amounts: null, counters: [], indexes: [], parts: 0 },
  { type: "release", ...job, parts: 0 },
  { type: "extend", ...job, lifetimeMs: 90_000 },
] as const)("a retry of $type gets its first reply after the user has gained rights", (operation) => {
  const forms = [["job", "credit"], ["job", "credit", "use"], undefined].map((prefixes): Operation => ({
    ...operation,
    writable: prefixes?.map(bytes),
  }));
  const inTransaction = (each: Operation) =>
    ({ type: "transaction", watches: [], conditions: [], atomicity: "all", operations: [each] }) as const;
  for (const commands of [forms, forms.map(inTransaction)]) {
    const bench = new Bench();
    bench.run({ type: "hold", ...job, lifetimeMs: 60_000, owner: null, upTo: false, amounts, spread: null });
    const [first, ...retries] = commands.map((command) =>
      bench.run({ type: "once", id: bytes("k"), retentionMs: 60_000, bornAtMs: null, command }),
    );
    expect(retries).toEqual([first, first]);
    // The coordinator of a transaction over shards computes the fingerprint itself.
    expect(new Set(commands.map((command) => fingerprintOf(command).low)).size).toBe(1);
  }
});
