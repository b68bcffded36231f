/** The source of snapshots: what it creates, keeps, refuses and deletes. */
import { describe, expect, test } from "vitest";
import { defaultSnapshotSettings, type SnapshotSettings } from "../src/mod.ts";
import { SnapshotSource } from "../src/snapshot/source.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { anyRequest, member, offered } from "./snapshot-wire.ts";

describe("a source of snapshots", () => {
  interface Served {
    readonly source: SnapshotSource;
    readonly clock: ManualClock;
    readonly sent: string[];
    readonly made: number[];
    position: number;
  }

  function served(settings: Partial<SnapshotSettings> = {}): Served {
    const clock = new ManualClock();
    const world = { clock, sent: [] as string[], made: [] as number[], position: 10 };
    const source = new SnapshotSource({
      shard: 0,
      clock,
      settings: { ...defaultSnapshotSettings, ...settings },
      link: {
        peers: () => [2, 3, 4, 5].map(member),
        send: (to, message) => {
          if (message.type === "snapshotChunk") world.sent.push(`${to}: ${message.position}+${message.offset}`);
          if (message.type === "snapshotRefused") world.sent.push(`${to}: ${message.reason}`);
        },
      },
      make: async (atLeast) => {
        world.made.push(atLeast);
        await Promise.resolve();
        return world.position < atLeast ? undefined : offered(world.position, 1_000, world.position);
      },
      isUseful: (position) => position >= world.position - 5,
      onUnreadable: (error) => {
        throw error;
      },
    });
    return Object.assign(world, { source });
  }

  test("creates one snapshot for all simultaneous requests", async () => {
    const world = served();
    for (const from of [2, 3, 2, 4]) world.source.onRequest(member(from), anyRequest);
    await world.clock.settle();
    expect(world.made).toEqual([1]);
    expect(world.sent).toEqual(["2: 10+0", "3: 10+0", "4: 10+0"]);
  });

  test("creates a new one if the log after the existing one was trimmed", async () => {
    const world = served();
    world.source.onRequest(member(2), anyRequest);
    await world.clock.settle();
    world.position = 14;
    world.source.onRequest(member(3), anyRequest);
    await world.clock.settle();
    world.position = 40;
    world.source.onRequest(member(4), anyRequest);
    world.source.onRequest(member(5), { ...anyRequest, atLeast: 41 });
    await world.clock.settle();
    expect(world.sent).toEqual(["2: 10+0", "3: 10+0", "5: unavailable", "4: 40+0"]);
    expect(world.made).toEqual([1, 1]);
  });

  test("serves a limited number of members, and forgets those that send no more requests", async () => {
    const world = served({ transfersMax: 2, idleMs: 1_000 });
    for (const from of [2, 3, 4]) world.source.onRequest(member(from), anyRequest);
    await world.clock.settle();
    expect(world.sent).toEqual(["4: busy", "2: 10+0", "3: 10+0"]);
    expect(world.source.statistics.kept).toBe(1);
    world.clock.advance(2_000);
    expect(world.source.statistics.kept).toBe(0);
    world.source.onRequest(member(4), anyRequest);
    await world.clock.settle();
    expect(world.sent.at(-1)).toBe("4: 10+0");
  });

  test("keeps a limited number of snapshots, but always one that is being fetched", async () => {
    const world = served({ snapshotsMax: 2 });
    for (const [from, position] of [
      [2, 10],
      [3, 20],
      [4, 30],
    ] as const) {
      world.position = position;
      world.source.onRequest(member(from), { ...anyRequest, atLeast: position });
      await world.clock.settle();
    }
    expect(world.sent).toEqual(["2: 10+0", "3: 20+0", "4: busy"]);
    const first = offered(10, 1_000, 10).bytes;
    const { totalBytes, checksum } = first;
    world.source.onRequest(member(2), { ...anyRequest, position: 10, totalBytes, checksum, offset: 64 });
    await world.clock.settle();
    expect(world.sent.at(-1)).toBe("2: 10+64");
    world.source.onRequest(member(2), { ...anyRequest, position: 10, totalBytes, checksum: 1, offset: 64 });
    await world.clock.settle();
    expect(world.sent.at(-1)).toBe("2: unavailable");
  });

  test("members that have finished do not make the next one wait until they are forgotten", async () => {
    const world = served({ snapshotsMax: 2, peerTimeoutMs: 5_000, idleMs: 30_000 });
    const ask = async (from: number, position: number): Promise<string | undefined> => {
      world.position = position;
      world.source.onRequest(member(from), { ...anyRequest, atLeast: position });
      await world.clock.settle();
      return world.sent.at(-1);
    };
    expect([await ask(2, 10), await ask(3, 20), await ask(4, 30)]).toEqual(["2: 10+0", "3: 20+0", "4: busy"]);
    // A member that asks for a newer snapshot no longer needs its old one.
    expect(await ask(3, 40)).toBe("3: 40+0");
    world.clock.advance(5_000);
    expect(await ask(4, 50)).toBe("4: 50+0");
    expect(world.source.logHolds.map(({ position }) => position)).toEqual([40, 50]);
  });

  test("deletes a snapshot that its member has given up before one whose member is only silent", async () => {
    const world = served({ snapshotsMax: 2, peerTimeoutMs: 5_000 });
    for (const [from, position] of [
      [2, 10],
      [3, 20],
      [3, 30],
    ] as const) {
      world.position = position;
      world.source.onRequest(member(from), { ...anyRequest, atLeast: position });
      await world.clock.settle();
      world.clock.advance(5_000);
    }
    expect(world.source.logHolds.map(({ position }) => position)).toEqual([10, 30]);
  });

  test("holds only the part of the log that a member has not applied yet", async () => {
    const world = served();
    const held = (): number[] => world.source.logHolds.map(({ position }) => position);
    for (const from of [2, 3]) world.source.onRequest(member(from), anyRequest);
    await world.clock.settle();
    // A late report from before the transfer.
    world.source.onProgress(member(2), 4);
    world.source.onProgress(member(3), 25);
    expect(held()).toEqual([10, 25]);
    // The member asks again, so it has lost that state.
    world.source.onRequest(member(3), anyRequest);
    expect(held()).toEqual([10, 10]);
  });

  test("holds no log for a member that has died or left the shard, but does for one that is still loading", async () => {
    const world = served();
    for (const from of [2, 9]) world.source.onRequest(member(from), anyRequest);
    await world.clock.settle();
    world.source.onProgress(member(2), 25);
    world.clock.advance(defaultSnapshotSettings.peerTimeoutMs);
    expect(world.source.logHolds.map(({ position }) => position)).toEqual([25]);
  });
});
