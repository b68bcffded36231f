/** The log that a node keeps for a standby or a backup has a limit. */
import { defaultSnapshotSettings } from "@quipu/shard";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { KeptLogs } from "../src/shards/kept-logs.ts";

test("a standby that asks for the same position for ever gets no new allowance, until it makes progress", () => {
  const [kept, clock] = [new KeptLogs(() => false), new ManualClock()];
  const limits = [7, 7, 7, 7, 7, 7, 7, 8].map((position, round) => {
    const recordBytes = (round * defaultSnapshotSettings.heldLogBytesMax) / 4;
    clock.advance(31_000);
    kept.expectAgain(0, position, recordBytes, clock);
    return kept.limitOf(0, recordBytes);
  });
  expect(limits).toEqual([7, 7, 7, 7, 7, Infinity, Infinity, 8]);
});

test("a reader may have a lower limit", () => {
  const kept = new KeptLogs(() => false);
  kept.add(0, { position: 7, recordBytesBefore: 100, bytesMax: 50 });
  expect([150, 151].map((recordBytes) => kept.limitOf(0, recordBytes))).toEqual([7, Infinity]);
});
