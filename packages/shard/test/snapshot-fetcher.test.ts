/** Transfer of state snapshots between nodes, over links that lose, repeat, reorder and delay messages. */
import fc from "fast-check";
import { QuipuError, SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import type { PeerMessage, SnapshotRequest } from "@quipu/protocol";
import { type Checkpoint, StateStore } from "@quipu/store";
import { describe, expect, test } from "vitest";
import { defaultSnapshotSettings, snapshotOf, SnapshotReceiver, type SnapshotSettings } from "../src/mod.ts";
import { type FetchedSnapshot, SnapshotFetcher } from "../src/snapshot/fetcher.ts";
import { type OfferedSnapshot, SnapshotSource } from "../src/snapshot/source.ts";
import { text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { newDisk } from "./disks.ts";
import { anyRequest, member, offered, whole } from "./snapshot-wire.ts";

/** One member that fetches, several that serve, and the links between them. */
class Wire {
  readonly clock = new ManualClock();
  readonly settings: SnapshotSettings;
  readonly fetcher: SnapshotFetcher;
  readonly sources: Map<number, SnapshotSource> = new Map();
  readonly offers: Map<number, OfferedSnapshot | undefined> = new Map();
  /** Observed requests, by receiver. */
  readonly requests: { readonly to: number; readonly request: SnapshotRequest }[] = [];
  /** Returns how many times and after which delays a message arrives. */
  fate: (from: number, to: number, message: PeerMessage) => readonly number[] = () => [1];
  makes = 0;
  writes = 0;
  readonly #store = new StateStore(newDisk());
  readonly #receiver = new SnapshotReceiver(this.#store);

  constructor(sources: readonly number[], settings: Partial<SnapshotSettings> = {}) {
    this.settings = { ...defaultSnapshotSettings, chunkBytes: 256, windowChunks: 4, ...settings };
    const common = { shard: 0, clock: this.clock, settings: this.settings };
    this.fetcher = new SnapshotFetcher({
      ...common,
      random: new SeededRandom(3),
      begin: (snapshot) => {
        const sink = this.#receiver.begin(snapshot);
        return {
          write: (offset, bytes) => {
            this.writes += 1;
            return sink.write(offset, bytes);
          },
        };
      },
      link: {
        member: member(1),
        peers: () => [...this.sources.keys()].map(member),
        send: (to, message) => this.#carry(1, to, message),
      },
    });
    for (const source of sources) {
      this.sources.set(source, this.#source(source));
    }
  }

  #source(source: number): SnapshotSource {
    return new SnapshotSource({
      shard: 0,
      clock: this.clock,
      settings: this.settings,
      link: { peers: () => [], send: (to, message) => this.#carry(source, to, message) },
      make: () => {
        this.makes += 1;
        return Promise.resolve(this.offers.get(source));
      },
      isUseful: () => true,
      onUnreadable: (error) => {
        throw error;
      },
    });
  }

  #carry(from: number, to: number, message: PeerMessage): void {
    for (const delayMs of this.fate(from, to, message)) {
      this.clock.setTimer(delayMs, () => this.#arrive(from, to, message));
    }
  }

  #arrive(from: number, to: number, message: PeerMessage): void {
    if (message.type === "snapshotRequest") {
      this.requests.push({ to, request: message });
      this.sources.get(to)?.onRequest(member(from), message);
    } else if (message.type === "snapshotChunk") this.fetcher.onChunk(member(from), message);
    else if (message.type === "snapshotRefused") this.fetcher.onRefused(member(from), message);
  }

  /** Reads the received snapshot back from the store. */
  stored(): Promise<Uint8Array> {
    return whole(snapshotOf(this.#store, this.#receiver.received as Checkpoint, () => undefined));
  }

  async run(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 5) {
      this.clock.advance(5);
      for (let step = 0; step < 4; step++) await Promise.resolve();
    }
  }

  /** Fetches a snapshot, for at most one simulated hour. */
  async fetch(source: number, atLeast = 1): Promise<FetchedSnapshot> {
    let fetched: FetchedSnapshot | undefined;
    void this.fetcher.fetch(member(source), atLeast).then((snapshot) => (fetched = snapshot));
    for (let passedMs = 0; fetched === undefined && passedMs < 3_600_000; passedMs += 50) await this.run(50);
    if (fetched === undefined) throw new Error("not fetched within an hour");
    return fetched;
  }
}

describe("transfer of a snapshot", () => {
  test("succeeds with the right bytes although the link loses, repeats and reorders messages", async () => {
    await fc.assert(
      fc.asyncProperty(
        fc.record({
          seed: fc.nat(),
          bytes: fc.nat(6_000),
          lossPercent: fc.nat(60),
          repeatPercent: fc.nat(50),
          delayMsMax: fc.nat(400),
          windowChunks: fc.integer({ min: 1, max: 9 }),
        }),
        async ({ seed, bytes, lossPercent, repeatPercent, delayMsMax, windowChunks }) => {
          const wire = new Wire([2], { windowChunks, peerTimeoutMs: 60_000, idleMs: 10_000_000 });
          const random = new SeededRandom(seed);
          const offer = offered(9, bytes, seed);
          wire.offers.set(2, offer);
          wire.fate = () => {
            const delays = random.chance(lossPercent, 100) ? [] : [1 + random.below(delayMsMax + 1)];
            return random.chance(repeatPercent, 100) ? [...delays, 1 + random.below(2_000)] : delays;
          };
          const fetched = await wire.fetch(2);
          expect(fetched.position).toBe(9);
          expect(fetched.logStart).toEqual(text("start 9"));
          expect(await wire.stored()).toEqual(await whole(offer.bytes));
          expect(wire.makes).toBe(1);
        },
      ),
      { seed: 11, numRuns: effort(60) },
    );
  });

  test("never requests more chunks at a time than the window allows", async () => {
    const wire = new Wire([2], { windowChunks: 3, chunkTimeoutMs: 1_000_000, peerTimeoutMs: 10_000_000 });
    wire.offers.set(2, offered(9, 20_000, 1));
    let inProgress = 0;
    let inProgressMax = 0;
    wire.fate = (_, __, message) => {
      inProgress += message.type === "snapshotRequest" ? 1 : -1;
      inProgressMax = Math.max(inProgressMax, inProgress);
      // The link is slower than the disk.
      return [200];
    };
    await wire.fetch(2);
    expect(inProgressMax).toBe(3);
  });

  test("stores the chunks that have arrived during a write in one more write", async () => {
    const wire = new Wire([2], { windowChunks: 8 });
    wire.offers.set(2, offered(9, 80 * 256, 1));
    await wire.fetch(2);
    expect(wire.writes).toBeLessThan(40);
  });

  test("continues with another node that has the same snapshot, without transferring a byte twice", async () => {
    const wire = new Wire([2, 3]);
    for (const source of [2, 3]) wire.offers.set(source, offered(9, 5_000, 1));
    // The other node has it ready, because another member requested it before.
    wire.sources.get(3)?.onRequest(member(4), { ...anyRequest, transfer: 1 });
    let chunks = 0;
    wire.fate = (from, to, message) =>
      to === 4 || (from === 2 && message.type === "snapshotChunk" && ++chunks > 8) ? [] : [1];
    await wire.fetch(2);
    expect(await wire.stored()).toEqual(await whole((wire.offers.get(3) as OfferedSnapshot).bytes));
    const offsets = wire.requests.filter(({ to }) => to === 3).map(({ request }) => request.offset);
    expect(Math.min(...offsets)).toBe(8 * 256);
    expect(wire.fetcher.statistics.peersLeft).toBe(1);
  });

  test("starts again if no other node has the same snapshot", async () => {
    const wire = new Wire([2, 3]);
    wire.offers.set(2, offered(9, 5_000, 1));
    wire.offers.set(3, offered(12, 4_000, 2));
    let chunks = 0;
    wire.fate = (from, _, message) => (from === 2 && message.type === "snapshotChunk" && ++chunks > 5 ? [] : [1]);
    const fetched = await wire.fetch(2);
    expect(fetched.position).toBe(12);
    expect(fetched.logStart).toEqual(text("start 12"));
  });

  test("that starts again with a newer snapshot does not fetch the files that it has", async () => {
    const wire = new Wire([2, 3]);
    const newer = offered(12, 5_000, 1, 4, 2, 3);
    wire.offers.set(2, offered(9, 5_000, 1, 2, 3)).set(3, newer);
    let [sentBytes, isDown] = [0, false];
    wire.fate = (from, _, message) => {
      if (message.type !== "snapshotChunk") return [1];
      if (from === 3) sentBytes += message.data.length;
      // The first source stops in the middle of its third file.
      isDown ||= message.offset > 12_000;
      return from === 2 && isDown ? [] : [1];
    };
    expect((await wire.fetch(2)).position).toBe(12);
    expect(await wire.stored()).toEqual(await whole(newer.bytes));
    // Two files, the manifest, and a window of chunks at the start of each file that is skipped.
    expect(sentBytes).toBeLessThan(2 * 5_000 + 1_000 + 2 * 4 * 256);
  });

  test("ignores snapshots that are too old, and leaves a node that has none", async () => {
    const wire = new Wire([2, 3, 4]);
    wire.offers.set(2, offered(9, 500, 1));
    wire.offers.set(4, offered(21, 500, 1));
    const fetched = await wire.fetch(2, 20);
    expect(fetched.position).toBe(21);
  });

  test("discards a snapshot with a wrong checksum, and fetches it from another node", async () => {
    const wire = new Wire([2, 3]);
    for (const source of [2, 3]) wire.offers.set(source, offered(9, 3_000, 1));
    const genuine = wire.fate;
    wire.fate = (from, to, message) => {
      if (from === 2 && message.type === "snapshotChunk" && message.offset === 512) {
        message.data[7] = (message.data[7] as number) ^ 1;
      }
      return genuine(from, to, message);
    };
    await wire.fetch(2);
    expect(await wire.stored()).toEqual(await whole((wire.offers.get(3) as OfferedSnapshot).bytes));
    expect(wire.fetcher.statistics.damaged).toBe(1);
  });

  test("malicious chunks cause no allocation and change nothing", async () => {
    const wire = new Wire([2]);
    const offer = offered(9, 5_000, 1);
    wire.offers.set(2, offer);
    const hostile = (chunk: Partial<Extract<PeerMessage, { readonly type: "snapshotChunk" }>>): void => {
      const { transfer } = wire.requests.at(-1)?.request ?? { transfer: 0 };
      const genuine = { type: "snapshotChunk", shard: 0, transfer, position: 9, totalBytes: 6_000 } as const;
      const rest = { checksum: 5, logStart: text("no"), offset: 0, data: new Uint8Array(200) };
      wire.fetcher.onChunk(member(2), { ...genuine, ...rest, ...chunk });
    };
    wire.fate = (from, _, message) => {
      if (from === 2 && message.type === "snapshotChunk") {
        hostile({ offset: 13 });
        // As a first chunk, this begins a snapshot, which its manifest then shows to be damaged.
        if (message.offset > 0 || wire.fetcher.statistics.damaged === 0) hostile({ totalBytes: 2 ** 40 });
        hostile({ totalBytes: 100_000, data: new Uint8Array(0) });
        hostile({ position: 0 });
        hostile({ transfer: 1 });
        hostile({ shard: 3 });
        hostile({ checksum: 6, offset: 256, data: new Uint8Array(256) });
      }
      return [1];
    };
    await wire.fetch(2);
    expect(await wire.stored()).toEqual(await whole(offer.bytes));
    expect(wire.fetcher.statistics.strayChunks).toBeGreaterThan(0);
  });

  test("works over a link whose round trip is longer than the timeout", async () => {
    const wire = new Wire([2, 3], { chunkTimeoutMs: 100, peerTimeoutMs: 500 });
    wire.offers.set(2, offered(9, 3_000, 1));
    wire.offers.set(3, undefined);
    wire.fate = () => [1_000];
    await wire.fetch(2);
    expect(await wire.stored()).toEqual(await whole((wire.offers.get(2) as OfferedSnapshot).bytes));
  });

  test("can be cancelled and restarted", async () => {
    const wire = new Wire([2]);
    wire.offers.set(2, offered(9, 5_000, 1));
    wire.fate = () => [];
    const first = expect(wire.fetcher.fetch(member(2), 1)).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
    await wire.run(3_000);
    wire.fetcher.cancel(new QuipuError("SHUTTING_DOWN", "enough"));
    await first;
    wire.fate = () => [1];
    expect((await wire.fetch(2)).position).toBe(9);
  });
});
