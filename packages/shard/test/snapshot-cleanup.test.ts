/** Snapshots for members that disconnected, and snapshots that cannot be read. */
import { QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { defaultSnapshotSettings } from "../src/mod.ts";
import { SnapshotSource } from "../src/snapshot/source.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { anyRequest, member, offered } from "./snapshot-wire.ts";

test("a snapshot is also deleted if its requester was gone before it was ready", async () => {
  const manual = new ManualClock();
  const offer = offered(10, 1_000, 1);
  let ready = (): void => undefined;
  const source = new SnapshotSource({
    shard: 0,
    clock: manual,
    settings: { ...defaultSnapshotSettings, idleMs: 1_000 },
    link: { peers: () => [], send: () => undefined },
    make: () => new Promise((resolve) => (ready = () => resolve(offer))),
    isUseful: () => true,
    onUnreadable: () => undefined,
  });
  source.onRequest(member(2), anyRequest);
  manual.advance(5_000);
  ready();
  await manual.settle();
  expect(source.statistics.made).toBe(1);
  manual.advance(5_000);
  expect(source.statistics.kept).toBe(0);
});

test("a snapshot that cannot be read any more is deleted, and the next request gets a new one", async () => {
  const manual = new ManualClock();
  const answers: string[] = [];
  const failures: unknown[] = [];
  const lost = new QuipuError("STORE_CORRUPT", "a file is missing");
  let timesClosed = 0;
  const source = new SnapshotSource({
    shard: 0,
    clock: manual,
    settings: defaultSnapshotSettings,
    link: { peers: () => [], send: (_, message) => void answers.push(message.type) },
    make: () => {
      const { bytes, ...rest } = offered(10, 1_000, 1);
      const read = source.statistics.made > 0 ? bytes.read.bind(bytes) : (): Promise<never> => Promise.reject(lost);
      const close = (): void => void timesClosed++;
      return Promise.resolve({ ...rest, bytes: { ...bytes, read, close } });
    },
    isUseful: () => true,
    onUnreadable: (error) => void failures.push(error),
  });
  for (let time = 0; time < 2; time++) {
    source.onRequest(member(2), anyRequest);
    await manual.settle();
  }
  expect(answers).toEqual(["snapshotRefused", "snapshotChunk"]);
  expect(failures).toEqual([lost]);
  expect(timesClosed).toBe(1);
  source.close();
  expect(timesClosed).toBe(2);
});
