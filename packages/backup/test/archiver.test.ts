/** The archive of the logs of a cell: complete also if the store is away or the leader fails. */
import { QuipuError } from "@quipu/core";
import { TestCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { recordsOf } from "../src/format/content.ts";
import type { ArchivedPiece, ArchiveReach, LogArchiver, SharedArchive } from "../src/mod.ts";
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

  /** Every position from the first one on is there, without a gap. */
  get end(): number {
    let end = 0;
    for (const { after, end: until } of this.pieces.toSorted((left, right) => left.after - right.after)) {
      if (after > end) return end;
      end = Math.max(end, until);
    }
    return end;
  }
}

function archiveOf(cell: TestCell, number: number, sink: MemoryArchive): LogArchiver {
  const source = sourceOf(cell, number, () => cell.leader === number);
  const onFailure = (error: unknown): void => void sink.failures.push(error);
  return source.archive({ sink, onFailure, onGap: () => (sink.gaps += 1) });
}

const addSome = async (cell: TestCell, number: number): Promise<void> => {
  for (let i = 0; i < 20; i++) await cell.add(number, `key ${i}`);
  await cell.host(number).up.checkpoint();
};

describe("the archive", () => {
  test("has every record once the store is back, although the state was stored meanwhile", async () => {
    const cell = new TestCell(1);
    await cell.startAll();
    const sink = new MemoryArchive();
    const archiver = archiveOf(cell, 1, sink);
    await addSome(cell, 1);
    await cell.run(6_000);
    expect(sink.end).toBe(cell.host(1).up.machine.appliedLsn);
    sink.isAway = true;
    await addSome(cell, 1);
    await cell.run(60_000);
    expect(sink.failures.length).toBeGreaterThan(5);
    expect(archiver.lagMs).toBeGreaterThan(55_000);
    sink.isAway = false;
    await cell.run(6_000);
    expect(archiver.lagMs).toBeLessThan(6_000);
    expect(sink.end).toBe(cell.host(1).up.machine.appliedLsn);
    expect(sink.gaps).toBe(0);
  });

  test("does not go back in time after a restart, although the log was idle for long", async () => {
    const cell = new TestCell(1);
    await cell.startAll();
    const [before, after] = [new MemoryArchive(), new MemoryArchive()];
    archiveOf(cell, 1, before);
    await addSome(cell, 1);
    await cell.run(90_000);
    cell.crash(1);
    await cell.startAll();
    archiveOf(cell, 1, after);
    await cell.run(6_000);
    expect(after.untilMs).toBeGreaterThanOrEqual(before.untilMs);
  });

  test("goes on after an error that nobody expects", async () => {
    const cell = new TestCell(1);
    await cell.startAll();
    const sink = new MemoryArchive();
    const bug = new TypeError("a bug in the library of the store");
    const reaches = sink.reaches.bind(sink);
    sink.reaches = () => Promise.reject(bug);
    archiveOf(cell, 1, sink);
    await cell.run(6_000);
    expect(sink.failures).toEqual([bug]);
    sink.reaches = reaches;
    await addSome(cell, 1);
    await cell.run(6_000);
    expect(sink.failures).toEqual([bug]);
    expect(sink.end).toBe(cell.host(1).up.machine.appliedLsn);
  });

  test("does not keep a server from stopping if the store does not answer", async () => {
    const cell = new TestCell(1);
    await cell.startAll();
    const sink = new MemoryArchive();
    sink.write = () => new Promise(() => undefined);
    const archiver = archiveOf(cell, 1, sink);
    await addSome(cell, 1);
    await cell.run(6_000);
    await during(cell, archiver.close());
    expect(sink.pieces).toEqual([]);
  });

  test("is not called complete by a node that only believes that it leads", async () => {
    const cell = new TestCell(3);
    await cell.startAll();
    await cell.until(() => cell.leader > 0);
    const sink = new MemoryArchive();
    const { leader } = cell;
    const archiver = sourceOf(cell, leader).archive({ sink, onFailure: () => undefined, onGap: () => undefined });
    await addSome(cell, leader);
    await cell.run(12_000);
    const cutOffMs = cell.clock.wallMs();
    expect(sink.untilMs).toBeGreaterThan(cutOffMs - 6_000);
    for (const { number } of cell.hosts) if (number !== leader) cell.crash(number);
    await cell.run(20_000);
    expect(sink.untilMs).toBeLessThanOrEqual(cutOffMs);
    expect(archiver.lagMs).toBeGreaterThan(19_000);
  });

  test("has every record if another node takes over", async () => {
    const cell = new TestCell(3);
    await cell.startAll();
    await cell.until(() => cell.leader > 0);
    const sink = new MemoryArchive();
    for (const { number } of cell.hosts) archiveOf(cell, number, sink);
    await addSome(cell, 1);
    await cell.run(6_000);
    const { leader } = cell;
    await addSome(cell, leader);
    cell.crash(leader);
    await cell.until(() => cell.leader > 0 && cell.leader !== leader);
    await addSome(cell, cell.leader);
    await cell.run(12_000);
    expect(sink.end).toBe(cell.host(cell.leader).up.machine.appliedLsn);
    expect(sink.gaps).toBe(0);
  });
});
