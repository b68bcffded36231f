/** Tests that what a node remembers for a long time takes little memory. */
import { collectGarbage } from "@quipu/platform/process/machine";
import { Sampler } from "@quipu/shard";
import { RecordBuilder } from "@quipu/state";
import { expect, test } from "vitest";
import { Curve } from "../src/page/curve.ts";
import { encodedError } from "../src/resp/base/refusal.ts";

function liveBytes() {
  // Buffers are freed in the background, and the second collection waits for that.
  collectGarbage();
  collectGarbage();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

test("a day of a counter's curve takes under 20 kB", () => {
  const before = liveBytes();
  const curves = Array.from({ length: 200 }, () => new Curve());
  for (const curve of curves) {
    for (let step = 0; step < 600; step++) curve.add(1_800_000_000_000 + step * 240_000, [[step + 0.5, 1]]);
  }
  expect((liveBytes() - before) / curves.length).toBeLessThan(20_000);
  expect(curves[0]?.points).toHaveLength(360);
});

test("rare refusals don't each keep a block of the pool of buffers", () => {
  const replies = Array.from({ length: 200 }, (_, at) => {
    // Other requests use up the block.
    for (let bytes = 0; bytes < Buffer.poolSize; bytes += 1_024) Buffer.allocUnsafe(1_024);
    const detail = { type: "noRate", key: Uint8Array.of(at) } as const;
    const outcome = { type: "error", code: "INVALID_ARGUMENT", detail } as const;
    return { outcome, encoded: encodedError(outcome) };
  });
  const kept = replies.toReversed().filter(({ outcome, encoded }) => encodedError(outcome) === encoded);
  expect(kept).toEqual([replies.at(-1)]);
});

test("the sampler forgets shards that have no more changes", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  const builder = new RecordBuilder();
  builder.add(0, Uint8Array.of(1), 0, 1, 1);
  const record = builder.finish({ node: 1, incarnation: 1, number: 1, epoch: 1 }, 1_000);
  const before = liveBytes();
  for (let shard = 0; shard < 10_000; shard++, nowMs += 1_000) sampler.applied(shard, record);
  expect(sampler.busiestSlots).toEqual([]);
  expect(liveBytes() - before).toBeLessThan(2_000_000);
  // This keeps the sampler alive until here.
  expect(sampler.busiestKeys(1)).toHaveLength(1);
});
