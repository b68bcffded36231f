/** A workload that shows whether every change was made exactly once, with its check. Needs only a client. */
import { type Random, SeededRandom } from "@quipu/core";
import type { Client } from "../mod.ts";
import { expect } from "vitest";

export interface Expected {
  /** For each key, the sum of the added amounts. */
  readonly totals: ReadonlyMap<string, bigint>;
  /** The results of adding 1 to the key `visits`. */
  readonly ones: readonly bigint[];
}

/** Waits for `count` turns of the event loop, to spread callers over several batches. */
async function turns(count: number): Promise<void> {
  for (let turn = 0; turn < count; turn++) await new Promise((resolve) => setImmediate(resolve));
}

/**
 * Runs callers that add one after another: 1 to `visits`, and random amounts to the other keys. The keys must be new.
 */
export async function addMany(client: Client, seed: number, callers: number, addsEach: number): Promise<Expected> {
  const totals = new Map<string, bigint>();
  const ones: bigint[] = [];
  const caller = async (random: Random): Promise<void> => {
    for (let add = 0; add < addsEach; add++) {
      if (random.chance(1, 2)) ones.push(await client.counter("visits").add());
      else {
        const key = `counter:${random.below(5)}`;
        const delta = BigInt(random.below(2000) - 1000);
        totals.set(key, (totals.get(key) ?? 0n) + delta);
        await client.counter(key).add(delta);
      }
      await turns(random.below(3));
    }
  };
  await Promise.all(Array.from({ length: callers }, (_, index) => caller(new SeededRandom(seed * 1000 + index))));
  return { totals, ones };
}

/** Checks that every addition was applied exactly once. `client` may differ from the one that made the changes. */
export async function checkExact(client: Client, expected: Expected): Promise<void> {
  for (const [key, total] of expected.totals) expect(await client.counter(key).get(), key).toBe(total);
  expect(await client.counter("visits").get()).toBe(BigInt(expected.ones.length));
  // Every add of 1 must return a different value: none was applied twice, and none was answered without being applied.
  const inOrder = expected.ones.toSorted((a, b) => (a < b ? -1 : a > b ? 1 : 0));
  expect(inOrder).toEqual(inOrder.map((_, index) => BigInt(index + 1)));
}
