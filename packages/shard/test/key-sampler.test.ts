/** The key sampler finds the busiest counters from samples of records. */
import { RecordBuilder } from "@quipu/state";
import { expect, test } from "vitest";
import { KeySampler } from "../src/replica/samplers.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

function recordOf(database: number, keys: readonly string[]): Uint8Array {
  const builder = new RecordBuilder();
  for (const key of keys.map(bytes)) builder.add(database, key, 0, key.length, 1);
  return builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000);
}

test("the busiest counters are found among many, with their shares, and forgotten when others are busier", () => {
  let nowMs = 0;
  const sampler = new KeySampler({ monotonicMs: () => nowMs });
  const run = (hot: string, records: number): void => {
    for (let record = 0; record < records; record++) {
      nowMs += 60;
      const quiet = Array.from({ length: 20 }, (_, index) => `quiet ${hot} ${record * 20 + index}`);
      sampler.applied(recordOf(3, [...Array.from({ length: 30 }, () => hot), ...quiet]));
    }
  };
  run("first", 500);
  const [first, second] = sampler.busiest(2);
  expect(first).toMatchObject({ database: 3, key: bytes("first") });
  expect(first?.share).toBeCloseTo(0.6, 1);
  expect(second?.share).toBeLessThan(0.01);
  // An hour later. Weights have begun anew several times.
  nowMs += 3_600_000;
  run("second", 100);
  expect(sampler.busiest(1)).toMatchObject([{ key: bytes("second") }]);
  expect(sampler.busiest(1)[0]?.share).toBeCloseTo(0.6, 1);
});

test("a sample takes only the first keys of a command with thousands", () => {
  const sampler = new KeySampler({ monotonicMs: () => 0 });
  const builder = new RecordBuilder();
  builder.command({ type: "delete", database: 0, keys: Array.from({ length: 5_000 }, (_, at) => bytes(`${at}`)) });
  sampler.applied(builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000));
  expect(sampler.busiest(1)[0]?.share).toBe(1 / 256);
});

test("names of holds and locks are no counters, and take nothing from their shares", () => {
  const sampler = new KeySampler({ monotonicMs: () => 0 });
  const builder = new RecordBuilder();
  const at = { database: 0, key: bytes("cart") } as const;
  const terms = { owner: null, upTo: false, spread: null } as const;
  const amounts = [{ key: bytes("mug"), delta: -1 }];
  builder.command({ type: "hold", ...at, ...terms, lifetimeMs: 1_000, amounts });
  sampler.applied(builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000));
  expect(sampler.busiest(9)).toEqual([{ database: 0, key: bytes("mug"), share: 1 }]);
});
