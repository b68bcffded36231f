/** The archive of a cluster's logs stays complete even if its store is unreachable or the leader fails. */
import { QuipuError } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { announceSplit, TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { LogArchiver, type SharedArchive } from "../src/archive/archiver.ts";
import { recordsOf } from "../src/format/backup.ts";
import type { ArchivedPiece, ArchiveReach } from "../src/mod.ts";
import { during, sourceOf } from "./memory-backup.ts";

class MemoryArchive implements SharedArchive {
  readonly pieces: (ArchivedPiece & { readonly positions: readonly number[] })[] = [];
  readonly failures: unknown[] = [];
  gaps = 0;
  untilMs = 0;
  isAway = false;
  readonly #said: ArchiveReach[] = [];

  write(_: number, piece: ArchivedPiece, chunks: readonly Uint8Array[]): Promise<void> {
    if (this.isAway) return Promise.reject(new QuipuError("CONNECTION_LOST", "the store is away"));
    const positions = chunks.flatMap((chunk) => [...recordsOf(chunk)].map(([position]): number => position));
    this.pieces.push({ ...piece, positions });
    return Promise.resolve();
  }

  reaches(reaches: readonly ArchiveReach[]): Promise<void> {
    if (!this.isAway) this.#said.push(...reaches);
    this.untilMs = Math.max(this.untilMs, ...reaches.map(({ untilMs }) => untilMs));
    return this.isAway ? Promise.reject(new QuipuError("CONNECTION_LOST", "the store is away")) : Promise.resolve();
  }

  readReaches(): Promise<readonly ArchiveReach[]> {
    return Promise.resolve(this.#said);
  }

  /** The position up to which the archive has every record from the first on. */
  get end(): number {
    let end = 0;
    for (const { after, end: until } of this.pieces.toSorted((left, right) => left.after - right.after)) {
      if (after > end) return end;
      end = Math.max(end, until);
    }
    return end;
  }
}

function archiveOf(cluster: TestCluster, number: number, sink: MemoryArchive): LogArchiver {
  const source = sourceOf(cluster, number, () => cluster.leader === number);
  const onFailure = (error: unknown): void => void sink.failures.push(error);
  return source.archive({ sink, onFailure, onGap: () => (sink.gaps += 1) });
}

const addSome = async (cluster: TestCluster, number: number): Promise<void> => {
  for (let i = 0; i < 20; i++) await cluster.add(number, `key ${i}`);
  await cluster.host(number).up.checkpoint();
};

describe("the archive", () => {
  test("has every record once the store is back, although the state was stored meanwhile", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    const sink = new MemoryArchive();
    const archiver = archiveOf(cluster, 1, sink);
    await addSome(cluster, 1);
    await cluster.run(6_000);
    expect(sink.end).toBe(cluster.host(1).up.machine.appliedLsn);
    sink.isAway = true;
    await addSome(cluster, 1);
    await cluster.run(60_000);
    expect(sink.failures.length).toBeGreaterThan(5);
    expect(archiver.lagMs).toBeGreaterThan(55_000);
    sink.isAway = false;
    await cluster.run(6_000);
    expect(archiver.lagMs).toBeLessThan(6_000);
    expect(sink.end).toBe(cluster.host(1).up.machine.appliedLsn);
    expect(sink.gaps).toBe(0);
  });

  test("has the first records of a new shard that a backup has read before the archiver's next round", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    const sink = new MemoryArchive();
    const { up } = cluster.host(1);
    archiveOf(cluster, 1, sink);
    await during(cluster, announceSplit(up, 0, SlotSet.of([[8_192, 16_383]])));
    await cluster.until(() => up.openShards?.find(1)?.isServing === true);
    const { chunks, position, releaseLog } = await during(cluster, sourceOf(cluster, 1, () => true).openState(1, []));
    releaseLog();
    await chunks.return?.();
    up.openShards?.of(1).parts.replica?.moveTime();
    await cluster.run(100);
    await during(cluster, up.checkpoint());
    expect(sink.pieces).toEqual([]);
    await cluster.run(6_000);
    expect(sink.pieces.flatMap(({ positions }) => positions)).toContain(position);
  });

  test("does not go back in time after a restart, although the log was idle for long", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    const [before, after] = [new MemoryArchive(), new MemoryArchive()];
    archiveOf(cluster, 1, before);
    await addSome(cluster, 1);
    await cluster.run(90_000);
    cluster.crash(1);
    await cluster.startAll();
    archiveOf(cluster, 1, after);
    await cluster.run(6_000);
    expect(after.untilMs).toBeGreaterThanOrEqual(before.untilMs);
  });

  test("goes on after an error that nobody expects", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    const sink = new MemoryArchive();
    const bug = new TypeError("a bug in the library of the store");
    const reaches = sink.reaches.bind(sink);
    sink.reaches = () => Promise.reject(bug);
    archiveOf(cluster, 1, sink);
    await cluster.run(6_000);
    expect(sink.failures).toEqual([bug]);
    sink.reaches = reaches;
    await addSome(cluster, 1);
    await cluster.run(6_000);
    expect(sink.failures).toEqual([bug]);
    expect(sink.end).toBe(cluster.host(1).up.machine.appliedLsn);
  });

  test("does not keep a server from stopping if the store does not answer", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    const sink = new MemoryArchive();
    sink.write = () => new Promise(() => undefined);
    const archiver = archiveOf(cluster, 1, sink);
    await addSome(cluster, 1);
    await cluster.run(6_000);
    await during(cluster, archiver.close());
    expect(sink.pieces).toEqual([]);
  });

  test("is not called complete by a node that only believes that it leads", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const sink = new MemoryArchive();
    const { leader } = cluster;
    const archiver = sourceOf(cluster, leader).archive({ sink, onFailure: () => undefined, onGap: () => undefined });
    await addSome(cluster, leader);
    await cluster.run(12_000);
    const cutOffMs = cluster.clock.wallMs();
    expect(sink.untilMs).toBeGreaterThan(cutOffMs - 6_000);
    for (const { number } of cluster.hosts) if (number !== leader) cluster.crash(number);
    await cluster.run(20_000);
    expect(sink.untilMs).toBeLessThanOrEqual(cutOffMs);
    expect(archiver.lagMs).toBeGreaterThan(19_000);
  });

  test.each([
    { isAway: false, name: "has the records of a lagging replica before a snapshot replaces its log" },
    {
      isAway: true,
      name: "keeps a lagging replica waiting only briefly while the store is away, and gets its records later",
    },
  ])("$name", async ({ isAway }) => {
    const cluster = new TestCluster(3, {
      settings: {
        raft: { followerPinBytesMax: 0 },
        snapshots: { chunkBytes: 64, windowChunks: 3, chunkTimeoutMs: 100, peerTimeoutMs: 1_000 },
        checkpoints: { intervalMs: 60_000 },
      },
    });
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const { leader } = cluster;
    const behind = leader === 3 ? 2 : 3;
    const sink = Object.assign(new MemoryArchive(), { isAway });
    archiveOf(cluster, behind, sink);
    await addSome(cluster, behind);
    const applied = cluster.host(behind).up.machine.appliedLsn;
    cluster.host(behind).isCut = true;
    await addSome(cluster, leader);
    await cluster.run(3_000);
    for (const { number, up } of cluster.hosts) if (number !== behind) await during(cluster, up.checkpoint());
    // The leader trims once it has heard of the other checkpoint, which is reported on the next beat.
    await cluster.until(() => (cluster.host(leader).up.logGroup?.inspect().start.index ?? 0) > applied, 500);
    cluster.host(behind).isCut = false;
    await cluster.until(() => cluster.host(behind).up.shard.status.snapshotsInstalled === 1, 8_000);
    expect(sink.end >= applied).toBe(!isAway);
    sink.isAway = false;
    await cluster.until(() => sink.end >= applied);
  });

  test("has every record if another node takes over", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const sink = new MemoryArchive();
    for (const { number } of cluster.hosts) archiveOf(cluster, number, sink);
    await addSome(cluster, 1);
    await cluster.run(6_000);
    const { leader } = cluster;
    await addSome(cluster, leader);
    cluster.crash(leader);
    await cluster.until(() => cluster.leader > 0 && cluster.leader !== leader);
    await addSome(cluster, cluster.leader);
    await cluster.run(12_000);
    expect(sink.end).toBe(cluster.host(cluster.leader).up.machine.appliedLsn);
    expect(sink.gaps).toBe(0);
  });
});
