/** The bytes of state snapshots: their content, and that equal states give equal bytes. */
import fc from "fast-check";
import { lsn, SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { SimulatedKeyValueStore } from "@quipu/simulator";
import { CounterMachine } from "@quipu/state";
import { describe, expect, test } from "vitest";
import {
  Checkpointer,
  type FetchedSnapshot,
  loadMachine,
  loadSnapshot,
  type SnapshotBytes,
  SnapshotReader,
  ViewedSnapshot,
  type ViewedState,
} from "../src/mod.ts";
import { applyBusy, text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { ScriptedLog } from "./scripted-log.ts";
import { storeChunks, whole } from "./snapshot-wire.ts";

const sizes = { snapshotBytesMax: 1_000_000, markBytes: 100 };

const newStore = (): SimulatedKeyValueStore =>
  new SimulatedKeyValueStore({
    random: new SeededRandom(1),
    complete: (action) => queueMicrotask(action),
    pageEntries: 5,
  });

async function* inChunks(bytes: Uint8Array, chunkBytes: number): AsyncGenerator<Uint8Array, void> {
  for (let at = 0; at < bytes.length; at += chunkBytes) {
    await Promise.resolve();
    yield bytes.subarray(at, at + chunkBytes);
  }
}

/** A machine with its own store and checkpoints. */
class Place {
  readonly clock = new ManualClock();
  readonly store = newStore();
  readonly machine: CounterMachine;
  readonly checkpointer: Checkpointer;

  constructor(machine: CounterMachine = new CounterMachine()) {
    this.machine = machine;
    this.checkpointer = new Checkpointer({
      store: this.store,
      machine,
      log: new ScriptedLog(),
      clock: this.clock,
      onFatal: (error) => {
        throw error;
      },
    });
  }

  /** Lets time pass, so that the loaded state is hashed in slices. */
  async open(): Promise<ViewedState> {
    let isOpen = false;
    const opened = this.checkpointer.viewState().finally(() => (isOpen = true));
    for (; !isOpen; this.clock.advance(5)) await this.clock.settle();
    return await opened;
  }

  async snapshot(): Promise<SnapshotBytes> {
    return await ViewedSnapshot.of(await this.open(), sizes);
  }
}

function busyPlace(records: number): Place {
  const place = new Place();
  applyBusy(place.machine, 1, records);
  return place;
}

describe("bytes of a snapshot", () => {
  test("equal states at equal positions give equal bytes, whatever their history", async () => {
    const atOnce = new Place();
    applyBusy(atOnce.machine, 1, 60);
    const inSteps = new Place();
    applyBusy(inSteps.machine, 1, 20);
    await inSteps.checkpointer.checkpoint();
    applyBusy(inSteps.machine, 21, 40);
    const loaded = new CounterMachine({ seed: 77 });
    await inSteps.checkpointer.checkpoint();
    await loadMachine(inSteps.store, loaded, { endOfTurn: queueMicrotask });
    const reloaded = new Place(loaded);
    for await (const page of inSteps.store.entries(new Uint8Array(0), Uint8Array.of(0xff))) {
      const batch = reloaded.store.batch();
      for (const [key, value] of page) batch.put(key, value);
      await batch.write({ sync: true });
    }
    applyBusy(loaded, 41, 60);
    const [one, two] = [await atOnce.snapshot(), await reloaded.snapshot()];
    expect(one.checksum).toBe(two.checksum);
    expect(await whole(one)).toEqual(await whole(two));
  });

  test("contain the machine's own entries in the machine's order", async () => {
    const place = busyPlace(40);
    const bytes = await whole(await place.snapshot());
    const own = place.machine.snapshot().map(({ key, value }) => [key, value]);
    for (const chunkBytes of [1, 10, 333, 1_000_000]) {
      const reader = new SnapshotReader(inChunks(bytes, chunkBytes));
      expect(await reader.head()).toEqual({ position: 40, stateHash: place.machine.stateHash() });
      const found: unknown[] = [];
      for (let entries = await reader.next(); entries !== undefined; entries = await reader.next())
        found.push(...entries);
      expect(found).toEqual(own);
    }
  });

  test("contain sessions, idempotency keys, expiry, writers and log time, so that later records have the same effect", async () => {
    const place = busyPlace(50);
    const bytes = await whole(await place.snapshot());
    const copy = new CounterMachine({ seed: 5 });
    const { store, clock } = place;
    const fetched = { position: lsn(50), chunks: await storeChunks(store, bytes, 100), logStart: text("x") };
    const loading = loadSnapshot(fetched, copy, { store, clock, settings: { entriesPerSlice: 3 } });
    await place.clock.settle();
    await loading;
    expect(copy.stateHash()).toBe(place.machine.stateHash());
    expect(copy.statistics).toEqual(place.machine.statistics);
    expect(copy.statistics.sessions).toBeGreaterThan(0);
    expect(copy.statistics.idempotencyEntries).toBeGreaterThan(0);
    expect(copy.statistics.keysWithExpiry).toBeGreaterThan(0);
    for (const machine of [copy, place.machine]) applyBusy(machine, 51, 300);
    expect(copy.stateHash()).toBe(place.machine.stateHash());
    expect(copy.nextDueMs).toBe(place.machine.nextDueMs);
  });

  test("the machine may change while a snapshot of it is read", async () => {
    const place = busyPlace(30);
    const opened = await place.open();
    applyBusy(place.machine, 31, 90);
    await place.checkpointer.checkpoint();
    const snapshot = await ViewedSnapshot.of(opened, sizes);
    applyBusy(place.machine, 91, 99);
    await place.checkpointer.checkpoint();
    expect(await whole(snapshot)).toEqual(await whole(await busyPlace(30).snapshot()));
  });

  test("any part of a snapshot is the same as in the whole, wherever it begins", async () => {
    const place = busyPlace(40);
    const bytes = await whole(await place.snapshot());
    for (const markBytes of [1, 7, 64, 1_000_000]) {
      const snapshot = await ViewedSnapshot.of(await place.open(), { ...sizes, markBytes });
      for (let offset = 0; offset < bytes.length + 9; offset += 13) {
        expect(await snapshot.read(offset, 50)).toEqual(bytes.slice(offset, offset + 50));
      }
    }
  });

  test("a snapshot above the size limit is refused", async () => {
    const opened = await busyPlace(30).open();
    const refused = ViewedSnapshot.of(opened, { ...sizes, snapshotBytesMax: 100 });
    await expect(refused).rejects.toMatchObject({ code: "OVERLOADED" });
    const pages = opened.view.entries(text("a"), text("b"))[Symbol.asyncIterator]();
    await expect(pages.next()).rejects.toThrow("closed view");
  });

  test("damaged bytes are refused with the right error", async () => {
    const place = busyPlace(20);
    const bytes = await whole(await place.snapshot());
    const damage = fc.tuple(fc.nat(bytes.length - 1), fc.integer({ min: 1, max: 255 }), fc.boolean());
    await fc.assert(
      fc.asyncProperty(damage, async ([at, flip, isCut]) => {
        const damaged = isCut ? bytes.slice(0, at) : bytes.slice();
        if (!isCut) damaged[at] = (damaged[at] as number) ^ flip;
        const clock = { endOfTurn: (callback: () => void): void => queueMicrotask(callback) };
        const store = newStore();
        const chunks = await storeChunks(store, damaged, 500);
        const fetched: FetchedSnapshot = { position: lsn(20), chunks, logStart: text("x") };
        const settings = { entriesPerSlice: 1_000 };
        const machine = new CounterMachine();
        try {
          await loadSnapshot(fetched, machine, { store, clock, settings });
        } catch (error) {
          expect(error).toMatchObject({ code: "STORE_CORRUPT" });
          return;
        }
        // This byte only affects a number in the statistics; the checksum of the whole snapshot covers it.
        expect(machine.stateHash()).toBe(place.machine.stateHash());
      }),
      { seed: 4, numRuns: effort(400) },
    );
  });
});
