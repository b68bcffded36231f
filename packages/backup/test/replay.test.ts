/** Whoever replays a log stops at a record that this version cannot apply, or applies differently, and says so. */
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { SlotSet, slotCount } from "@quipu/routing";
import { locationOn } from "@quipu/simulator";
import { PlacedCluster } from "@quipu/simulator/testing";
import { type Command, CounterMachine, RecordBuilder } from "@quipu/state";
import { expect, test, vi } from "vitest";
import { type ArchiveSink } from "../src/archive/archiver.ts";
import { lastPositionOf } from "../src/format/backup.ts";
import {
  ArchiveFiles,
  BackupFiles,
  ChunkBuilder,
  type Chunks,
  createBackup,
  type FollowedCluster,
  planRecovery,
  readHistory,
  StandbyFollower,
  type StoredBackup,
} from "../src/mod.ts";
import { Replay } from "../src/replay/replay.ts";
import { restoreMachines } from "../src/restore/restored-machine.ts";
import { during, sourceOf } from "./memory-backup.ts";

const query = { database: 0, key: new TextEncoder().encode("key"), sinceMs: 0, untilMs: Infinity, limit: 9 };

function follow(
  { clock }: PlacedCluster,
  backup: StoredBackup,
  source: Omit<FollowedCluster, "openState">,
  sink: ArchiveSink = { write: vi.fn(), reaches: vi.fn() },
): Promise<StandbyFollower> {
  return StandbyFollower.load(backup, {
    ...{ source, sink, clock, random: new SeededRandom(5), onHandler: vi.fn(), onAway: vi.fn(), onStopped: vi.fn() },
    readOnly: () => new QuipuError("READ_ONLY", "a standby"),
  });
}

/** Makes a backup, and a chunk with the log after it. The chunk ends with a record of an unknown format. */
async function start() {
  const cluster = new PlacedCluster(1, { shards: 1 });
  await cluster.startAll();
  await cluster.add(1, "key");
  const location = locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(5) });
  const [files, source] = [new BackupFiles(location), sourceOf(cluster, 1)];
  const writer = files.create();
  await during(cluster, createBackup(source, writer));
  const after = cluster.host(1).up.machine.appliedLsn;
  await cluster.add(1, "key");
  const known = (await during(cluster, source.readApplied(0, after)[Symbol.asyncIterator]().next()))
    .value as Uint8Array;
  const [unknown, end] = [new ChunkBuilder(), lsn(lastPositionOf(known) + 1)];
  unknown.record(end, Uint8Array.of(255));
  const chunk = new Uint8Array([...known, ...unknown.take()]);
  const message = `the log of shard 0 cannot be replayed: the record at position ${end} has an unknown format`;
  return { cluster, location, backup: await files.open(writer.id), after, end, chunk, message };
}

test("a history does not pass over an unknown record", async () => {
  const { cluster, location, after, end, chunk, message } = await start();
  await new ArchiveFiles({ ...location, cluster: "7" }).sink(1).write(0, { after, end }, [chunk]);
  await expect(during(cluster, readHistory({ ...location, name: "the location" }, query))).rejects.toThrow(message);
});

test("a standby that stops within a chunk does not claim to have stored its first records", async () => {
  const { cluster, backup, chunk, message } = await start();
  const read = async function* (): Chunks {
    yield chunk;
  };
  const sink = { write: vi.fn<ArchiveSink["write"]>(), reaches: vi.fn<ArchiveSink["reaches"]>() };
  const follower = await follow(cluster, backup, { cluster: vi.fn(), readApplied: read, readLog: read }, sink);
  await expect(during(cluster, follower.finish())).rejects.toThrow(message);
  await during(cluster, follower.stop());
  expect([sink.write.mock.calls, sink.reaches.mock.calls]).toEqual([[], []]);
});

test("a restore, a history, a standby and a recovery stop if they compute other numbers than the log's writer", async () => {
  // This version refuses a second key.
  const settings = { machine: { version: "9.0.0", keysMax: 1 }, checkpoints: { intervalMs: 2 ** 40 } };
  const cluster = new PlacedCluster(3, { shards: 1, settings });
  await cluster.startAll();
  await cluster.add(1, "key");
  const location = locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(5) });
  const [files, archive] = [new BackupFiles(location), new ArchiveFiles({ ...location, cluster: "7" })];
  const [source, writer] = [sourceOf(cluster, 1), files.create()];
  await during(cluster, createBackup(source, writer));
  const archiver = source.archive({ sink: archive.sink(1), onFailure: vi.fn(), onGap: vi.fn() });
  for (const key of ["second", "key", "key"]) {
    await cluster.add(1, key);
    await cluster.run(2_500);
  }
  await during(cluster, archiver.close());
  const backup = await files.open(writer.id);
  const { later = backup } = await archive.since(backup, Infinity);
  const standby = await follow(cluster, backup, source);
  for (const replay of [
    () => restoreMachines({ backup: later, initialMember: 99, ageMs: 0, skip: 0 }).next(),
    () => readHistory({ ...location, name: "the location" }, query),
    () => standby.finish(),
    () => planRecovery([{ name: "n2", disk: cluster.host(2).disk.clone() }]),
  ]) {
    await expect(during<unknown>(cluster, replay())).rejects.toMatchObject({
      code: "STATE_DIVERGED",
      message: expect.stringMatching(/shard 0 cannot be replayed: Quipu 9\.0\.0 had the state hash/) as string,
    });
  }
});

test("the replay of a split child compares the hashes in its log", async () => {
  const add = (key: string): Command => ({ type: "add", database: 0, key: new TextEncoder().encode(key), delta: 1 });
  const recordOf = (machine: CounterMachine, number: number, command: Command, hasHash = false): Uint8Array => {
    const builder = new RecordBuilder();
    builder.command(command);
    const hash = hasHash ? { position: machine.appliedLsn, hash: machine.stateHash(), version: "1.0.0" } : undefined;
    return builder.finish({ node: machine.epoch, incarnation: 1, number, epoch: machine.epoch, hash }, 1);
  };
  const childOf = (machine: CounterMachine): Promise<Replay> => {
    const [staying, leaving] = [SlotSet.of([[0, 0]]), SlotSet.of([[1, slotCount - 1]])];
    const split = { type: "split", child: 1, epoch: 2, base: lsn(100), leaving, staying } as const;
    machine.apply(lsn(1), recordOf(machine, 1, add("first")));
    machine.apply(lsn(2), recordOf(machine, 2, split));
    return new Replay(0, machine, undefined).divide();
  };
  const { machine: writer } = await childOf(new CounterMachine());
  const chunk = new ChunkBuilder();
  for (const number of [1, 2]) {
    const record = recordOf(writer, number, add("second"), number === 2);
    writer.apply(lsn(100 + number), record);
    chunk.record(lsn(100 + number), record);
  }
  const bytes = chunk.take();
  const log = async function* (): Chunks {
    yield bytes;
  };
  const replay = async (machine: CounterMachine): Promise<number> => {
    const child = await childOf(machine);
    await child.follow(log(), (position, record) => child.machine.apply(position, record) === "apply").next();
    return child.machine.check.checkedUpTo;
  };
  await expect(replay(new CounterMachine({ keysMax: 1 }))).rejects.toMatchObject({ code: "STATE_DIVERGED" });
  expect(await replay(new CounterMachine())).toBe(101);
});

test("a replay reads ahead again if the files change just after it has", async () => {
  const machine = new CounterMachine();
  const replaceFiles = (): void => {
    const file = {
      ...{ mayHave: () => true, blockBytesOf: () => 1, find: () => Promise.resolve(undefined) },
      findNow: () => expect.unreachable("a read on the event loop"),
    };
    machine.retained.setFiles([file as never]);
  };
  replaceFiles();
  const readAhead = machine.readAheadAll.bind(machine);
  vi.spyOn(machine, "readAheadAll").mockImplementationOnce(async (records) => {
    await readAhead(records);
    replaceFiles();
  });
  const [builder, chunk] = [new RecordBuilder(), new ChunkBuilder()];
  const command = { type: "add", database: 0, key: query.key, delta: 1 } as const;
  builder.command({ type: "once", id: query.key, retentionMs: 1_000, bornAtMs: null, command });
  chunk.record(lsn(1), builder.finish({ node: 1, incarnation: 1, number: 1 }, 1));
  const log = async function* (): Chunks {
    yield chunk.take();
  };
  const replay = new Replay(0, machine, undefined);
  await replay.follow(log(), (position, record) => machine.apply(position, record) === "apply").next();
  expect(machine.appliedLsn).toBe(1);
});
