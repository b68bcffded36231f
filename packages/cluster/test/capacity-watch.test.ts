/** When a node calls its memory or its disk full, and when it expects that. */
import { Activity, ControllerMonitor, WriteGate } from "@quipu/shard";
import { ManualClock } from "@quipu/shard/testing";
import { shortageBits } from "@quipu/state";
import { describe, expect, test, vi } from "vitest";
import { CapacityWatch } from "../src/mod.ts";

const mebibyte = 1024 ** 2;

/** The sizes of the memory, the process and the state are given in MiB. */
function watched(room?: { usedBytes: number; bytesMax: number }) {
  const clock = new ManualClock();
  const collectGarbage = vi.fn<() => void>();
  const gate = new WriteGate({ collectGarbage });
  const readings = {
    memoryBytes: 1000,
    residentBytes: 100,
    heapBytes: 0,
    heapBytesMax: 100,
    diskBytes: 100_000,
    freeDiskBytes: 90_000,
  };
  const replica = {
    moveTime: vi.fn<() => void>(),
    machine: { memoryBytes: 0, filterBytes: 0, copyBytes: 0, unfreedBytes: 0 },
  };
  gate.resources.replicas.add(replica);
  const log = { info: () => undefined, warn: () => undefined, error: () => undefined };
  const read = () =>
    Promise.resolve({
      ...readings,
      memoryBytes: readings.memoryBytes * mebibyte,
      residentBytes: readings.residentBytes * mebibyte,
    });
  const monitor = new ControllerMonitor(clock, () => undefined);
  const watch = new CapacityWatch({
    clock,
    gate,
    log,
    read,
    monitor,
    datastoreRoom: () => room,
    standbyStates: () => [replica.machine],
  });
  void watch.close();
  const shortagesAt = async (
    changes: Partial<typeof readings>,
    stateBytes = replica.machine.memoryBytes / mebibyte,
  ): Promise<number> => {
    Object.assign(readings, changes);
    replica.machine.memoryBytes = stateBytes * mebibyte;
    clock.advance(10_000);
    await watch.check();
    return gate.resources.room.shortages;
  };
  return { gate, monitor, watch, replica, shortagesAt, collectGarbage };
}

test("memory is full at 85 %, and has room after deletions although the process does not shrink", async () => {
  const { replica, shortagesAt } = watched();
  expect(await shortagesAt({ residentBytes: 840 }, 600)).toBe(0);
  expect(replica.moveTime).not.toHaveBeenCalled();
  expect(await shortagesAt({ residentBytes: 860 }, 620)).toBe(shortageBits.memory);
  expect(replica.moveTime).toHaveBeenCalledOnce();
  expect(await shortagesAt({}, 300)).toBe(0);
  expect(await shortagesAt({}, 615)).toBe(shortageBits.memory);
});

test("memory is full again if new entries do not reuse what was freed", async () => {
  const { shortagesAt } = watched();
  await shortagesAt({ residentBytes: 860 }, 620);
  expect(await shortagesAt({}, 0)).toBe(0);
  expect(await shortagesAt({ residentBytes: 960 }, 100)).toBe(shortageBits.memory);
});

test("the memory that deletions take themselves does not keep the node full", async () => {
  const { shortagesAt } = watched();
  await shortagesAt({ residentBytes: 860 }, 620);
  await shortagesAt({}, 0);
  expect(await shortagesAt({ residentBytes: 920 }, 1)).toBe(0);
  expect(await shortagesAt({}, 300)).toBe(0);
});

test("an idle node keeps room for the memory that load would take", async () => {
  expect(await watched().shortagesAt({ residentBytes: 730 }, 630)).toBe(shortageBits.memory);
});

test("the room of an idle node is what its state may still grow by", async () => {
  const { watch, shortagesAt } = watched();
  for (const state of [0, 100, 159, 160]) {
    await shortagesAt({ memoryBytes: 512, residentBytes: 110 + state }, state);
    expect(watch.roomOf("memory") / mebibyte).toBe(160 - state);
  }
});

test("the copy of a split refuses no keys, is collected when the original is freed, and then counts as free", async () => {
  const { gate, replica, shortagesAt, collectGarbage } = watched();
  await shortagesAt({ residentBytes: 840 }, 500);
  expect(gate.resources.room.memory).toMatchObject({ copyBytesMax: expect.closeTo(50 * mebibyte), unfreedBytes: 0 });
  replica.machine.copyBytes = 50 * mebibyte;
  expect(await shortagesAt({ residentBytes: 890 })).toBe(0);
  Object.assign(replica.machine, { copyBytes: 0, unfreedBytes: 50 * mebibyte });
  expect(await shortagesAt({})).toBe(0);
  replica.machine.unfreedBytes = 0;
  await shortagesAt({});
  expect([gate.resources.room.memory?.unfreedBytes, collectGarbage.mock.calls.length]).toEqual([50 * mebibyte, 0]);
  await shortagesAt({});
  expect([gate.resources.room.memory?.unfreedBytes, collectGarbage.mock.calls.length]).toEqual([0, 1]);
  expect(gate.resources.room.memory?.shardBytesMax).toBeCloseTo(510 * mebibyte);
});

test("a copy and new keys do not take the same room", async () => {
  const { gate, replica, shortagesAt } = watched();
  const stateOf = (mebibytes: number): Promise<number> =>
    shortagesAt({ memoryBytes: 512, residentBytes: 200 + mebibytes + replica.machine.copyBytes / mebibyte }, mebibytes);
  await stateOf(100);
  replica.machine.copyBytes = gate.resources.room.memory?.copyBytesMax ?? 0;
  // Of the room of 60 MiB, the copy has taken half.
  expect([await stateOf(100), await stateOf(129), await stateOf(131)]).toEqual([0, 0, shortageBits.memory]);
});

test("garbage is collected near the end of the memory, and again only if the process has grown since", async () => {
  const { shortagesAt, collectGarbage } = watched();
  const collections: number[] = [];
  for (const residentBytes of [900, 960, 965, 930, 940, 960]) {
    await shortagesAt({ residentBytes }, 500);
    collections.push(collectGarbage.mock.calls.length);
  }
  expect(collections).toEqual([0, 1, 1, 1, 1, 2]);
});

test("growth beside the state counts after a deletion too, and filters cannot take the last memory", async () => {
  const { replica, shortagesAt } = watched();
  await shortagesAt({ residentBytes: 300 }, 100);
  expect(await shortagesAt({ residentBytes: 945 }, 99)).toBe(shortageBits.memory);
  replica.machine.filterBytes = 600 * mebibyte;
  expect(await shortagesAt({})).toBe(shortageBits.memory | shortageBits.disk);
  expect(await shortagesAt({ residentBytes: 900 })).toBe(shortageBits.memory);
});

test("more memory ends the refusals without a restart, also those of idempotency keys", async () => {
  const { replica, shortagesAt } = watched();
  expect(await shortagesAt({ residentBytes: 860 }, 620)).toBe(shortageBits.memory);
  expect(await shortagesAt({ memoryBytes: 1_100 })).toBe(0);
  replica.machine.filterBytes = 200 * mebibyte;
  expect(await shortagesAt({ residentBytes: 1_060 })).toBe(shortageBits.memory | shortageBits.disk);
  expect(await shortagesAt({ memoryBytes: 1_300 })).toBe(0);
});

test("a node whose filters have no room takes idempotency keys again after a deletion and a restart", async () => {
  const [before, after] = [watched(), watched()];
  for (const { replica } of [before, after]) replica.machine.filterBytes = 200 * mebibyte;
  expect(await before.shortagesAt({ residentBytes: 950 }, 700)).toBe(shortageBits.memory | shortageBits.disk);
  // The process keeps the memory of deleted keys for new ones.
  expect(await before.shortagesAt({}, 400)).toBe(shortageBits.memory | shortageBits.disk);
  expect(await after.shortagesAt({ residentBytes: 650 }, 400)).toBe(0);
});

test("full memory needs attention at once, on a standby too", async () => {
  const { gate, monitor, shortagesAt } = watched();
  gate.resources.replicas.clear();
  await shortagesAt({ residentBytes: 900 }, 40);
  expect(monitor.status).toMatchObject([{ name: "capacity", needsAttention: true }]);
});

test("a small machine keeps more than 15 % free, and a tiny one is not full without keys", async () => {
  expect(await watched().shortagesAt({ memoryBytes: 512, residentBytes: 390 }, 150)).toBe(shortageBits.memory);
  const { shortagesAt } = watched();
  expect(await shortagesAt({ memoryBytes: 256, residentBytes: 250 }, 20)).toBe(shortageBits.memory);
  expect(await shortagesAt({}, 0)).toBe(0);
  expect(await shortagesAt({}, 10)).toBe(shortageBits.memory);
});

test("a full heap needs a larger heap: more memory alone does not end the refusals", async () => {
  const { monitor, shortagesAt } = watched();
  expect(await shortagesAt({ heapBytes: 90 }, 50)).toBe(shortageBits.memory);
  expect(monitor.healthOf("capacity").status().lastError).toContain("raise --max-old-space-size");
  expect(await shortagesAt({ memoryBytes: 2_000 })).toBe(shortageBits.memory);
  expect(await shortagesAt({ heapBytesMax: 200 })).toBe(0);
});

test("a full heap counts as full memory, and the disk keeps a reserve", async () => {
  expect(await watched().shortagesAt({ heapBytes: 90 })).toBe(shortageBits.memory);
  expect(await watched().shortagesAt({ freeDiskBytes: 5_001 })).toBe(0);
  const { shortagesAt } = watched();
  expect(await shortagesAt({ freeDiskBytes: 5_000 })).toBe(shortageBits.disk);
  // The volume is enlarged.
  expect(await shortagesAt({ diskBytes: 110_000, freeDiskBytes: 15_000 })).toBe(0);
});

test("steady growth gives a forecast, and one step does not", async () => {
  const { watch, shortagesAt } = watched();
  for (let step = 1; step <= 30; step++)
    await shortagesAt({ freeDiskBytes: 90_000 - 100 * step, residentBytes: step < 15 ? 100 : 500 });
  expect(watch.status.map(({ fullInSeconds }) => fullInSeconds)).toEqual([null, 8_200]);
});

test("a datastore refuses growth while it still has room for another checkpoint", async () => {
  const room = { usedBytes: 60, bytesMax: 100 };
  const { monitor, shortagesAt } = watched(room);
  expect(await shortagesAt({})).toBe(0);
  room.usedBytes = 66;
  expect(await shortagesAt({})).toBe(shortageBits.disk);
  expect(monitor.healthOf("capacity").status().lastError).toContain("the datastore is nearly full");
  room.usedBytes = 30;
  expect(await shortagesAt({})).toBe(0);
});

describe("a resting node", () => {
  async function resting() {
    const [clock, gate, activity] = [new ManualClock(), new WriteGate(), new Activity(0)];
    const readings = {
      ...{ memoryBytes: 1000 * mebibyte, residentBytes: 300 * mebibyte, heapBytes: 0, heapBytesMax: 100 },
      ...{ diskBytes: 100_000, freeDiskBytes: 90_000 },
    };
    gate.resources.replicas.add({
      moveTime: () => undefined,
      machine: { memoryBytes: 100 * mebibyte, filterBytes: 0, copyBytes: 0, unfreedBytes: 0 },
    });
    const glance = () => Promise.resolve({ ...readings });
    const read = vi.fn<typeof glance>(glance);
    const log = { info: () => undefined, warn: () => undefined, error: () => undefined };
    const monitor = new ControllerMonitor(clock, () => undefined, activity);
    const watch = new CapacityWatch({ clock, gate, log, read, glance, monitor });
    await watch.check();
    activity.endRound(true);
    const passChecks = async (count: number): Promise<void> => {
      for (let left = count; left > 0; left--) {
        clock.advance(250);
        await new Promise(setImmediate);
      }
    };
    return { gate, activity, readings, read, passChecks };
  }

  test("makes a whole check every five seconds, and a busy one every time", async () => {
    const { activity, read, passChecks } = await resting();
    await passChecks(40);
    expect(read).toHaveBeenCalledTimes(3);
    activity.stir("load");
    await passChecks(4);
    expect(read).toHaveBeenCalledTimes(7);
  });

  test.each([
    [{ freeDiskBytes: 0 }, shortageBits.disk],
    [{ residentBytes: 900 * mebibyte }, shortageBits.memory],
    [{ memoryBytes: 350 * mebibyte }, shortageBits.memory],
  ])("notices %o as soon as a busy one", async (change, shortage) => {
    const { gate, readings, passChecks } = await resting();
    await passChecks(3);
    Object.assign(readings, change);
    await passChecks(1);
    expect(gate.resources.room.shortages).toBe(shortage);
  });
});
