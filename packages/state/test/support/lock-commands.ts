/** Commands on locks: by hand, and for fast-check with so few names and tokens that they always meet. */
import fc from "fast-check";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command, TransactionCommand } from "../../src/record/command.ts";
import type { Condition } from "../../src/record/step-commands.ts";
import { bytesOf } from "./arbitraries.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

const on = (name: string): { readonly database: 0; readonly key: Uint8Array } => ({ database: 0, key: bytesOf(name) });

/** Exclusive, for 100 ms, without a lock-delay. */
export const lock = (name: string, more: Partial<Variant<"lock">> = {}): Variant<"lock"> => ({
  type: "lock",
  ...on(name),
  ...{ leaseMs: 100, waitMs: 0, permits: 1, delayMs: 0, owner: null },
  ...more,
});
export const unlock = (name: string, token: number): Operation => ({ type: "unlock", ...on(name), token });
export const awaitLock = (name: string, token: number): Operation => ({ type: "awaitLock", ...on(name), token });
export const renewLock = (name: string, token: number, leaseMs: number): Operation => ({
  type: "renewLock",
  ...on(name),
  token,
  leaseMs,
});
export const lockedBy = (name: string, value: number): Condition => ({ type: "locked", ...on(name), value });

export const fencedBy = (
  name: string,
  token: number,
  operations: readonly Operation[],
  atomicity: "all" | "each" = "all",
): TransactionCommand => ({
  type: "transaction",
  watches: [],
  conditions: [lockedBy(name, token)],
  atomicity,
  operations,
});

const name = fc.constantFrom("l1", "l1", "l1", "l2");
const token = fc.integer({ min: 1, max: 5 });
const timeMs = fc.constantFrom(5, 20, 40, 3_000);

export const lockCommand: fc.Arbitrary<Command> = fc.oneof<fc.WeightedArbitrary<Command>[]>(
  {
    weight: 8,
    arbitrary: fc
      .record({
        leaseMs: timeMs,
        waitMs: fc.oneof(fc.constant(0), timeMs),
        permits: fc.constantFrom(1, 1, 1, 0, 2),
        delayMs: fc.oneof(fc.constant(0), timeMs),
      })
      .chain((terms) => name.map((drawn) => lock(drawn, terms))),
  },
  { weight: 4, arbitrary: fc.tuple(name, token).map(([drawn, number]) => unlock(drawn, number)) },
  { weight: 2, arbitrary: fc.tuple(name, token, timeMs).map(([drawn, number, ms]) => renewLock(drawn, number, ms)) },
  {
    weight: 5,
    arbitrary: fc
      .tuple(name, token, fc.constantFrom("all" as const, "each" as const))
      .map(([drawn, number, atomicity]) =>
        fencedBy(drawn, number, [{ type: "add", database: 0, key: bytesOf("a"), delta: 1 }], atomicity),
      ),
  },
);
