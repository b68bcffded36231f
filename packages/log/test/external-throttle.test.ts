/** The datastore driver slows its appends as the service fills up. */
import { QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import type { Loglet } from "../src/mod.ts";
import { TestService } from "./external-harness.ts";

const [kibibyte, mebibyte] = [2 ** 10, 2 ** 20];

/** Opens logs of one node, on a service of 256 MiB that reports this much as free. */
async function withRoom(freeBytes: number) {
  const model = new TestService({ valueBytesMax: mebibyte });
  const room = { usedBytes: 256 * mebibyte - freeBytes, bytesMax: 256 * mebibyte };
  const service = Object.defineProperty(model.cluster.connect(), "room", { value: room });
  const engine = model.engine({ service });
  const open = async (log: string): Promise<Loglet> => {
    await service.createLog(log);
    return await engine.open(JSON.stringify({ log }));
  };
  /** Appends to each of the logs in turn, and returns the seconds that it took. */
  const secondsFor = async (logs: readonly Loglet[], bytes: number): Promise<number> => {
    const startMs = model.clock.monotonicMs();
    for (let left = bytes; left > 0; left -= logs.length * 64 * kibibyte)
      for (const log of logs) await log.append([new Uint8Array(64 * kibibyte)]);
    return Math.round((model.clock.monotonicMs() - startMs) / 1000);
  };
  return { room, open, secondsFor, nowMs: () => model.clock.monotonicMs() };
}

test.each([
  { free: 200, seconds: 0 },
  { free: 84, seconds: 3 },
  { free: 64, seconds: 15 },
  { free: -100, seconds: 15 },
])("with $free MiB free, the logs of a node together take $seconds s for 4 MiB", async ({ free, seconds }) => {
  const { open, secondsFor } = await withRoom(free * mebibyte);
  expect(await secondsFor([await open("a"), await open("b")], 4 * mebibyte)).toBe(seconds);
});

test("logs that append at the same moment don't all pass, which would hold up later appends for long", async () => {
  const { open } = await withRoom(0);
  const logs = await Promise.all(["a", "b", "c", "d"].map(open));
  const outcomes = await Promise.allSettled(logs.map((log) => log.append([new Uint8Array(900 * kibibyte)])));
  expect(outcomes.filter(({ status }) => status === "fulfilled")).toHaveLength(1);
});

test("an append that would wait too long is refused, but not one of the metadata, and not once there is room", async () => {
  const { room, open, secondsFor } = await withRoom(0);
  const [log, metadata] = [await open("a"), await open("metadata-a")];
  await log.append([new Uint8Array(900 * kibibyte)]);
  const refusal = await log.append([new Uint8Array(64 * kibibyte)]).catch((error: unknown) => error);
  expect(refusal).toBeInstanceOf(QuipuError);
  expect(refusal).toMatchObject({ code: "OVERLOADED", outcome: "definite" });
  expect(await secondsFor([metadata], 4 * mebibyte)).toBe(0);
  room.usedBytes = 0;
  expect(await log.append([new Uint8Array(64 * kibibyte)])).toEqual({ first: 2, last: 2 });
});

test("small appends pass at once beside large ones", async () => {
  const { open, nowMs } = await withRoom(0);
  const [large, small] = [await open("a"), await open("b")];
  await large.append([new Uint8Array(900 * kibibyte)]);
  const startMs = nowMs();
  for (let count = 0; count < 34; count++) await small.append([new Uint8Array(100)]);
  expect(nowMs() - startMs).toBeLessThan(500);
});

test("small appends pass beside large ones even after a long time at the full rate", async () => {
  const { open, nowMs } = await withRoom(0);
  const [large, small] = [await open("a"), await open("b")];
  for (let count = 0; count < 512; count++) await small.append([new Uint8Array(8 * kibibyte)]);
  await large.append([new Uint8Array(900 * kibibyte)]);
  const startMs = nowMs();
  await small.append([new Uint8Array(100)]);
  expect(nowMs() - startMs).toBeLessThan(200);
});

test("small appends are not refused with a large one of the same log, or with each other", async () => {
  const { open, nowMs } = await withRoom(0);
  const log = await open("a");
  await log.append([new Uint8Array(900 * kibibyte)]);
  const startMs = nowMs();
  const sizes = [1, 100, 12, 12, 100, 1];
  const outcomes = await Promise.allSettled(sizes.map((size) => log.append([new Uint8Array(size * kibibyte)])));
  expect(outcomes.map(({ value, reason }) => value?.first ?? reason.code).join()).toBe("2,OVERLOADED,3,4,OVERLOADED,5");
  expect(nowMs() - startMs).toBeLessThan(500);
});

test("small appends alone keep to the rate too", async () => {
  const { open, nowMs } = await withRoom(0);
  const log = await open("a");
  const startMs = nowMs();
  for (let count = 0; count < 256; count++) await log.append([new Uint8Array(8 * kibibyte)]);
  expect(Math.round((nowMs() - startMs) / 1000)).toBe(7);
});

test.each([
  { free: 84, seconds: 0 },
  { free: 0, seconds: 1 },
])("an upload that leaves $free MiB free slows later appends, without charging for earlier ones", async (after) => {
  const { room, open, secondsFor } = await withRoom(200 * mebibyte);
  const logs = [await open("a")];
  // More than a burst, so the appends are as far ahead of the rate as they can be.
  expect(await secondsFor(logs, 16 * mebibyte)).toBe(1);
  room.usedBytes = room.bytesMax - after.free * mebibyte;
  expect(await secondsFor(logs, 320 * kibibyte)).toBe(after.seconds);
});
