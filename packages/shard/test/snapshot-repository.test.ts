/** Snapshots in a service share their files, and no removal takes what the newest one needs. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { expect, test } from "vitest";
import { type OfferedSnapshot, SnapshotPublisher, SnapshotRepository } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { offered, whole } from "./snapshot-wire.ts";

const chunkBytes = 2_048;
const fileBytes = 10_000;

class Service {
  readonly blobs = new Map<string, Uint8Array>();
  readonly clock = new ManualClock();
  readonly random = new SeededRandom(1);
  uploadedBytes = 0;

  /** Returns the repository of a node. `before` runs before each of its requests. */
  node(
    before?: () => Promise<void>,
    clock = before === undefined ? this.clock : new ManualClock(),
  ): SnapshotRepository {
    const ask = <Result>(action: () => Result): Promise<Result> => Promise.resolve(before?.()).then(action);
    const blobs = {
      put: (name: string, bytes: Uint8Array) =>
        ask(() => {
          this.uploadedBytes += bytes.length;
          this.blobs.set(name, bytes);
        }),
      get: (name: string) => ask(() => this.blobs.get(name)),
      remove: (name: string) => ask(() => void this.blobs.delete(name)),
      list: () => ask(() => [...this.blobs.keys()].sort()),
    };
    return new SnapshotRepository({ blobs, valueBytesMax: chunkBytes, prefix: "s/", clock, random: this.random });
  }

  /** Publishes as a node that has waited long enough for all others. */
  async publish(snapshot: OfferedSnapshot): Promise<void> {
    const node = this.node();
    await node.survey();
    this.clock.advance(100_000);
    expect(await node.publish(snapshot)).toBe(true);
    await node.tidy();
  }

  async expectNewest({ bytes }: OfferedSnapshot): Promise<void> {
    const [node, chunks] = [this.node(), [] as Uint8Array[]];
    const { manifest } = (await node.newest(0)) ?? expect.unreachable();
    for (let at = 0; at < manifest.totalBytes; at += chunkBytes)
      chunks.push((await node.chunk(manifest, at)) ?? expect.unreachable("a chunk is gone"));
    expect(Buffer.concat(chunks).equals(await whole(bytes))).toBe(true);
  }
}

test("only new files are uploaded, and the chunks of others are removed when no snapshot needs them", async () => {
  const service = new Service();
  await service.publish(offered(1, fileBytes, 100, 1, 2, 3));
  for (let position = 2; position < 10; position++) {
    const snapshot = offered(position, fileBytes, 100, position + 2, position, position + 1);
    service.uploadedBytes = 0;
    await service.publish(snapshot);
    expect(service.uploadedBytes).toBeLessThan(1.2 * fileBytes);
    await service.expectNewest(snapshot);
  }
  expect(Buffer.concat([...service.blobs.values()]).length).toBeLessThan(6 * fileBytes);
});

test.each(["000002", "manifest"])("a file is uploaded again if the service has lost the %s", async (lost) => {
  const service = new Service();
  await service.publish(offered(1, fileBytes, 1));
  for (const name of service.blobs.keys()) if (name.endsWith(lost)) service.blobs.delete(name);
  await service.publish(offered(2, fileBytes, 1));
  await service.expectNewest(offered(2, fileBytes, 1));
});

test("a file is uploaded again if one of its chunks is damaged", async () => {
  const service = new Service();
  await service.publish(offered(1, fileBytes, 1));
  for (const [name, bytes] of service.blobs) if (name.endsWith("000002")) bytes.reverse();
  await service.publish(offered(2, fileBytes, 1));
  await service.expectNewest(offered(2, fileBytes, 1));
});

test.each([2, 9])("a node at %i may stall before any request, while others publish and tidy", async (position) => {
  const [first, late] = [offered(1, 3_000, 1), offered(position, 3_000, 1, 2)];
  const others = [offered(3, 3_000, 3), offered(4, 3_000, 4)] as const;
  for (let stall = 0, requests = 1; stall < requests; stall++) {
    const service = new Service();
    await service.publish(first);
    requests = 0;
    const slow = service.node(async () => {
      if (requests++ === stall) for (const other of others) await service.publish(other);
    });
    const isPublished = await slow.publish(late);
    await slow.tidy();
    await service.expectNewest(requests <= stall || (isPublished && position > 4) ? late : others[1]);
  }
});

test("the uploads of nodes that have died are removed, although no snapshot is published", async () => {
  const service = new Service();
  await service.publish(offered(1, fileBytes, 1));
  const before = [...service.blobs.keys()];
  const dying = service.node(() =>
    service.blobs.size < before.length + 3 ? Promise.resolve() : Promise.reject(new Error("dead")),
  );
  await expect(dying.publish(offered(2, fileBytes, 1, 2))).rejects.toThrow("dead");
  const { clock, random } = service;
  const nothing = (): Promise<undefined> => Promise.resolve(undefined);
  const idle = { applied: () => undefined, make: nothing, onPublished: nothing, onFatal: () => expect.unreachable() };
  const publisher = new SnapshotPublisher({ repository: service.node(), clock, random, ...idle });
  for (const left of [3, 3, 0]) {
    clock.advance(40_000);
    await nextTurn();
    expect(service.blobs.size).toBe(before.length + left);
  }
  await publisher.close();
  await service.expectNewest(offered(1, fileBytes, 1));
});

test("a stalled node may wake before any request of the node that cancels its upload", async () => {
  const [first, late] = [offered(1, 1_000, 1), offered(2, 1_000, 1, 2)];
  const outcomes = new Set<boolean>();
  for (let round = 0; round < 12 * 8; round++) {
    let [untilStall, untilWake] = [round >> 3, round & 7];
    const service = new Service();
    await service.publish(first);
    let wake = (): void => undefined;
    const woken = new Promise<void>((resolve) => (wake = resolve));
    const publishing = service.node(() => (untilStall-- === 0 ? woken : Promise.resolve())).publish(late);
    await nextTurn();
    const other = service.node(async () => {
      if (untilWake-- !== 0) return;
      wake();
      await publishing;
    }, service.clock);
    await other.survey();
    service.clock.advance(100_000);
    await other.tidy();
    wake();
    outcomes.add(await publishing);
    await service.expectNewest((await publishing) ? late : first);
  }
  expect(outcomes.size).toBe(2);
});
