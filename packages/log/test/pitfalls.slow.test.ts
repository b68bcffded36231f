/**
 * Known bugs of other implementations, one test each, as far as they concern the files of a log and the engine on them.
 * Bugs of consensus cores are tested in the consensus package.
 */
import type { MemberId } from "@quipu/consensus";
import { type Lsn, lsn } from "@quipu/core";
import { stride, sweep } from "@quipu/processes/testing";
import type { DiskOperation, SimulatedDisk } from "@quipu/simulator";
import { describe, expect, test } from "vitest";
import { fileMetadataStore, type LogFailpoint, type WriteAheadLog } from "../src/mod.ts";
import { bothEngines, bytesOf, type ClusterOptions, Reading, TestCluster } from "./group-harness.ts";
import { append, beforeLastSync, makeDisk, openLog, readAll, record, trim } from "./wal-harness.ts";
import { applyWrite, emptyGroup, type ModelGroup, type ModelWrite, queue, recoveredGroup } from "./wal-model.ts";

const tinyLimits = { segmentBytes: 32 * 1024, frameBytesMax: 8 * 1024, hardStateBytesMax: 8, groupsMax: 4 };
const first = "wal/wal-000000000001";
const crashes = ["none", "all", "random"] as const;

const numbers = (records: readonly Uint8Array[]): readonly number[] =>
  records.map((bytes) => new DataView(bytes.buffer, bytes.byteOffset).getUint32(0, true));

/** Runs `work` until the power fails before operation `crashAt`; returns the disk after the crash. */
async function crashBefore(
  crashAt: number,
  disk: SimulatedDisk,
  keeps: (typeof crashes)[number],
  work: () => Promise<unknown>,
): Promise<SimulatedDisk> {
  let after: SimulatedDisk | undefined;
  const crashed = new Promise<void>((resolve) => {
    disk.fault = ({ number }) => {
      if (number >= crashAt && after === undefined) {
        after = disk.crash(keeps);
        resolve();
      }
      return undefined;
    };
  });
  await Promise.race([work(), crashed]);
  return after ?? disk.crash(keeps);
}

/**
 * The maintenance of a log: a busy group that is trimmed, a quiet one that is rewritten into the newest segment, and
 * snapshots.
 */
class Upkeep {
  /** The acknowledged groups; `inProgress` has their state if the write in progress succeeds. */
  readonly settled: Map<number, ModelGroup> = new Map();
  readonly inProgress: Map<number, ModelGroup> = new Map();
  rewrites = 0;
  #record = 0;

  async run(disk: SimulatedDisk): Promise<void> {
    let begun = false;
    const { wal } = await openLog(disk, tinyLimits);
    wal.onSegmentBegun(() => (begun = true));
    await this.#write(wal, { group: 2, hardState: 7, records: this.#records(3) });
    for (let round = 1; round <= 30; round++) {
      await this.#write(wal, { group: 1, hardState: round, records: this.#records(2) });
      if (round % 3 === 0) await this.#write(wal, { group: 1, trimUpTo: 2 * round - 3, records: [] });
      // A member that was far behind installs a snapshot: its log begins anew above everything it had.
      if (round === 20) await this.#write(wal, { group: 3, hardState: 1, restartAt: 1_000, records: [] });
      if (begun && wal.pinningGroups().includes(2)) await this.#rewrite(wal);
      begun = false;
    }
    await wal.close();
  }

  async #rewrite(wal: WriteAheadLog): Promise<void> {
    const { first: restartAt, records } = this.#of(2);
    await this.#write(wal, { group: 2, hardState: 7, restartAt, records });
    this.rewrites++;
  }

  async #write(wal: WriteAheadLog, write: ModelWrite): Promise<void> {
    const after = applyWrite(this.#of(write.group), write);
    this.inProgress.set(write.group, after);
    await new Promise<void>((resolve, reject) => {
      queue(wal, write, (error) => (error === undefined ? resolve() : reject(error as Error)));
    });
    this.settled.set(write.group, after);
  }

  #of(group: number): ModelGroup {
    return this.settled.get(group) ?? emptyGroup;
  }

  #records(count: number): ModelGroup["records"] {
    return Array.from({ length: count }, () => ({ number: ++this.#record, bytes: 1_000 }));
  }
}

describe("etcd 14685 (defragmentation), 17780 (compaction): upkeep that a crash interrupts loses data, or goes back", () => {
  test.each(crashes)(
    "trim, unlink, rewrite at the head, begin anew: the power fails at every operation, keeps %s",
    async (keeps) => {
      const whole = makeDisk();
      const upkeep = new Upkeep();
      await upkeep.run(whole);
      // All maintenance has run: the oldest files are gone, and the quiet group is in a newer one.
      expect(upkeep.rewrites).toBeGreaterThan(0);
      expect(whole.paths()).not.toContain(first);
      for (const crashAt of sweep(1, whole.operations)) {
        const { settled, inProgress, disk } = await interrupted(crashAt, keeps);
        const { wal } = await openLog(disk, tinyLimits);
        for (const group of [1, 2, 3]) {
          const before = settled.get(group) ?? emptyGroup;
          const found = await recoveredGroup(wal, group);
          expect([before, inProgress.get(group) ?? emptyGroup]).toContainEqual(found);
          // No reported position goes back.
          expect(wal.firstIndex(group)).toBeGreaterThanOrEqual(before.first);
          expect(wal.nextIndex(group)).toBeGreaterThanOrEqual(before.first + before.records.length);
        }
        await append(wal, 1, [record(9_999)]);
        await wal.close();
      }
    },
  );

  test.each(bothEngines)(
    "a %s group's own: a member loses its power at one I/O after another while it trims and rewrites",
    async (engine) => {
      const cluster = await TestCluster.open({ engine, seed: 2, settings: { rewriteBytesMax: 20_000 } });
      const acknowledged: string[] = [];
      const victim = cluster.initialMembers[2] as MemberId;
      let rounds = 0;
      for (let operations = 0, isOver = false; !isOver; operations += stride()) {
        await cluster.untilLeader();
        const text = `round ${operations}`;
        const { last } = await cluster.until(
          cluster.node(cluster.initialMembers[0] as MemberId).log.append([bytesOf(text)]),
        );
        acknowledged.push(text);
        await cluster.until(() => cluster.group(victim).inspect().delivered >= last);
        const { start, last: lastBefore } = cluster.group(victim).inspect();
        let left = operations;
        let isPowered = true;
        const { disk, wal } = cluster.node(victim);
        disk.fault = () => {
          if (--left < 0 && isPowered) {
            isPowered = false;
            cluster.crash(victim);
          }
          return undefined;
        };
        let isDone = false;
        void upkeepOf(cluster, victim, last, operations).then(() => (isDone = true));
        await cluster.until(() => isDone || !isPowered);
        // Cover the work that follows an acknowledgement: the rewrite, and files that are removed or prepared.
        const endMs = cluster.nowMs + 2_000;
        await cluster.until(() => cluster.nowMs >= endMs || !isPowered);
        // The last round keeps its power, and follows one in which a trim has reached the disk.
        isOver = isPowered && start.index > 0;
        if (isOver) expect(wal.pinningGroups()).not.toContain(1);
        rounds++;
        disk.fault = undefined;
        if (isPowered) cluster.crash(victim);
        await cluster.start(victim);
        const view = cluster.group(victim).inspect();
        expect(view.start.index).toBeGreaterThanOrEqual(start.index);
        expect(view.last).toBeGreaterThanOrEqual(lastBefore);
        const reading = new Reading(cluster.node(victim).log, view.start.index + 1);
        await cluster.until(() => reading.texts.has(last));
        const kept = reading.all;
        expect(acknowledged.slice(-kept.length)).toEqual(kept);
      }
      expect(rounds).toBeGreaterThan(50 / stride());
      expect(cluster.group(victim).inspect().start.index).toBeGreaterThan(50 / stride());
      expect(cluster.node(victim).disk.paths()).not.toContain(first);
      for (const { fatal } of cluster.nodes.values()) expect(fatal).toEqual([]);
    },
  );

  /** All members trim; another group on the victim's disk is busy, so that the old segments would go. */
  async function upkeepOf(cluster: TestCluster, victim: MemberId, last: Lsn, round: number): Promise<void> {
    const upTo = lsn(Math.max(0, last - 2));
    if (round % 6 === 0) for (const { log } of cluster.nodes.values()) void log.trim(upTo).catch(() => undefined);
    const { wal } = cluster.node(victim);
    for (let i = 0; i < 9; i++) {
      const index = await append(wal, 9, [record(i, 150_000)]);
      await trim(wal, 9, index);
    }
  }

  async function interrupted(
    crashAt: number,
    keeps: (typeof crashes)[number],
  ): Promise<Upkeep & { disk: SimulatedDisk }> {
    const upkeep = new Upkeep();
    const disk = makeDisk(crashAt);
    const found = await crashBefore(crashAt, disk, keeps, () => upkeep.run(disk));
    return Object.assign(upkeep, { disk: found });
  }
});

/**
 * Writes three frames of one record, and one of several sectors that begins at `from`, whose sync has not returned. If
 * `noted`, the synced end of the earlier frames has reached the disk.
 */
async function withLastFrame(noted = true): Promise<{ disk: SimulatedDisk; from: number; to: number }> {
  const whole = makeDisk();
  const { wal } = await openLog(whole, tinyLimits);
  const used = (): number => Math.ceil((whole.bytes(first).findLastIndex((byte) => byte !== 0) + 1) / 512) * 512;
  const write = (records: readonly Uint8Array[]): Promise<unknown> => append(wal, 1, records);
  for (let number = 1; number <= 3; number++) await write([record(number, 40)]);
  const from = used();
  const disk = await beforeLastSync(whole, first, () => write([record(4, 700), record(5, 700)]));
  await wal.close();
  if (!noted) disk.overwrite("wal/wal-synced", 0, new Uint8Array(disk.bytes("wal/wal-synced").length));
  expect(disk.bytes("wal/wal-synced").some((byte) => byte !== 0)).toBe(noted);
  return { disk, from, to: used() };
}

async function recordsOf(disk: SimulatedDisk): Promise<readonly number[]> {
  const { wal } = await openLog(disk, tinyLimits);
  const found = numbers(await readAll(wal, 1));
  await wal.close();
  return found;
}

describe("CTRL (FAST'18), etcd isTornEntry: what a crash tore, and what is corrupt", () => {
  test("only the last frame, with a whole sector still zero, was torn: it was never acknowledged, so it may be dropped", async () => {
    const { disk, from, to } = await withLastFrame();
    for (let sector = from; sector < to; sector += 512) {
      const torn = disk.clone();
      torn.overwrite(first, sector, new Uint8Array(512));
      expect(await recordsOf(torn)).toEqual([1, 2, 3]);
    }
  });

  test("whatever else does not match its checksum is named and kept: a voter must not forget what it acknowledged", async () => {
    const { disk, from, to } = await withLastFrame();
    for (let at = 0; at < to; at += 97) {
      const damaged = disk.clone();
      damaged.flipBit(first, at * 8);
      const before = damaged.bytes(first);
      const frame = new RegExp(`^${first} at offset ${at >= from ? from : "\\d+"}: `);
      await expect(recordsOf(damaged)).rejects.toMatchObject({
        code: "LOG_CORRUPT",
        message: expect.stringMatching(frame),
      });
      // The damage is not repaired either, so the next start and an operator see the same bytes.
      expect(Buffer.compare(damaged.bytes(first), before)).toBe(0);
      await expect(recordsOf(damaged)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    }
  });

  test("a zero sector of an earlier frame is corruption, not a tear", async () => {
    const { disk, from } = await withLastFrame();
    for (let sector = 0; sector < from; sector += 512) {
      const damaged = disk.clone();
      damaged.overwrite(first, sector, new Uint8Array(512));
      await expect(recordsOf(damaged)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    }
  });

  test("a wrong checksum before the last frame is corruption, also without a synced end", async () => {
    // The log has not recorded a synced end for these frames yet, which would also show the loss.
    const { disk } = await withLastFrame(false);
    disk.flipBit(first, (1024 + 100) * 8);
    await expect(recordsOf(disk.clone())).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  });
});

describe("fsync failure (ATC'20): the pages are clean, the next sync succeeds, the data are gone", () => {
  /**
   * One record is durable, the sync of the second fails once. Returns what was acknowledged, and what a restart finds.
   */
  async function failedSync(): Promise<{ acknowledged: number[]; found: readonly number[]; fatal: number }> {
    const disk = makeDisk();
    const { wal, fatal } = await openLog(disk, tinyLimits);
    const acknowledged: number[] = [];
    const write = (number: number): Promise<void> =>
      append(wal, 1, [record(number)]).then(
        () => void acknowledged.push(number),
        (error: unknown) => expect(error).toMatchObject({ code: "DISK_FAILED", outcome: "unknown" }),
      );
    await write(1);
    let failures = 0;
    disk.fault = ({ type, path }) =>
      type === "sync" && path === first && failures++ === 0 ? { type: "error", code: "EIO" } : undefined;
    const failing = write(2);
    const waiting = write(3);
    await Promise.all([failing, waiting]);
    // The system reports that the disk works again.
    for (const number of [4, 5]) await write(number);
    return { acknowledged, found: await recordsOf(disk.crash("all")), fatal: fatal.length };
  }

  test("the log ends there: nothing is acknowledged afterwards, and the next start reads what is really there", async () => {
    expect(await failedSync()).toEqual({ acknowledged: [1], found: [1], fatal: 1 });
  });

  test.each(bothEngines)(
    "a member of a %s group whose sync fails is never counted for what it could not keep, and has it after a restart",
    async (engine) => {
      const cluster = await TestCluster.open({ engine, seed: 13 });
      const leader = await cluster.untilLeader();
      const broken = cluster.follower();
      await cluster.until(cluster.node(leader).log.append([bytesOf("a")]));
      await cluster.forMs(200);
      const kept = cluster.group(broken).inspect().last;
      const { disk, fatal } = cluster.node(broken);
      let failures = 0;
      disk.fault = ({ type }) => (type === "sync" && failures++ === 0 ? { type: "error", code: "EIO" } : undefined);
      for (const text of ["b", "c", "d"]) await cluster.until(cluster.node(leader).log.append([bytesOf(text)]));
      await cluster.forMs(300);
      expect(failures).toBeGreaterThan(0);
      expect(fatal.length).toBeGreaterThan(0);
      const progress = cluster
        .group(leader)
        .inspect()
        .progress.find(({ member }) => member === broken);
      expect(progress?.match).toBe(kept);
      await cluster.restart(broken);
      const reading = new Reading(cluster.node(broken).log);
      await cluster.until(() => reading.all.length === 4);
      expect(reading.all).toEqual(["a", "b", "c", "d"]);
    },
  );
});

/** Records the operations on the disk, in order. */
function recorded(disk: SimulatedDisk): DiskOperation[] {
  const operations: DiskOperation[] = [];
  disk.fault = (operation) => {
    operations.push(operation);
    return undefined;
  };
  return operations;
}

/**
 * Checks the rules that most of ALICE's 60 vulnerabilities break: two unsynced writes may be reordered, and a file name
 * may be lost or become durable too early.
 */
function checkOrder(operations: readonly DiskOperation[], directory: string): void {
  /** The position of the unsynced write in each file. */
  const unsynced = new Map<string, number>();
  let renamed = false;
  for (const { type, path, position, number } of operations) {
    const where = `${type} of ${path}, operation ${number}`;
    // A file must not get important data while a crash could lose its name.
    if (type === "open") expect(renamed, `${where}: the directory is not synced`).toBe(false);
    else if (type === "write") {
      // The synced end may be overwritten in place: two writes of one sector cannot be reordered.
      const isSamePlace = path === `${directory}/wal-synced` && unsynced.get(path) === position;
      expect(unsynced.has(path) && !isSamePlace, `${where}: another one before it is not synced`).toBe(false);
      unsynced.set(path, position);
    } else if (type === "sync") unsynced.delete(path);
    else if (type === "rename") {
      expect(unsynced.has(path), `${where}: its content may be lost, its name not`).toBe(false);
      renamed = true;
    } else if (type === "syncDirectory" && path === directory) renamed = false;
  }
}

describe("ALICE (OSDI'14), etcd 6378: names that are not durable, writes that change places", () => {
  /** Fills several segments; resolves to what was acknowledged. */
  async function segments(
    disk: SimulatedDisk,
    failpoint?: LogFailpoint,
    acknowledged: number[] = [],
  ): Promise<number[]> {
    const { wal } = await openLog(disk, tinyLimits, failpoint === undefined ? {} : { failpoint });
    for (let number = 1; number <= 45; number++) {
      await append(wal, 1, [record(number, 3_000)]);
      acknowledged.push(number);
      if (number === 20) await trim(wal, 1, number - 8);
    }
    await wal.close();
    return acknowledged;
  }

  const isThere = async (disk: SimulatedDisk, acknowledged: readonly number[]): Promise<boolean> => {
    const found = await recordsOf(disk).catch((): number[] => []);
    return acknowledged.slice(-8).every((number) => found.includes(number));
  };

  test("a file that was begun is there after a crash; without the sync of its directory it would be lost", async () => {
    const disk = makeDisk();
    const acknowledged = await segments(disk);
    expect(await isThere(disk.crash("none"), acknowledged)).toBe(true);
    const careless = makeDisk();
    const lost = await segments(careless, "directory-not-synced");
    expect(await isThere(careless.crash("none"), lost)).toBe(false);
  });

  test("content is synced before a rename, the directory before the name is relied on, no two writes unsynced", async () => {
    const disk = makeDisk();
    const operations = recorded(disk);
    await segments(disk);
    expect(operations.filter(({ type }) => type === "rename").length).toBeGreaterThan(2);
    checkOrder(operations, "wal");
  });

  test("so are the registers, each change of which is a rename", async () => {
    const disk = makeDisk();
    const operations = recorded(disk);
    await disk.makeDirectory("metadata");
    await disk.syncDirectory(".");
    const store = await fileMetadataStore(disk, "metadata");
    for (let version = 0; version < 4; version++) {
      expect(await store.compareAndSet("chain", version, bytesOf(`${version}`))).toBe(true);
      // Acknowledged means that the name is durable, not only the bytes.
      expect(operations.at(-1)).toMatchObject({ type: "syncDirectory", path: "metadata" });
      const after = await fileMetadataStore(disk.clone().crash("none"), "metadata");
      expect(await after.get("chain")).toMatchObject({ version: version + 1 });
    }
    checkOrder(operations, "metadata");
  });

  test("whatever unsynced sectors and names survive, in whatever mixture, a start finds what was acknowledged", async () => {
    const whole = makeDisk();
    await segments(whole);
    for (let crashAt = 1; crashAt < whole.operations; crashAt += 3 * stride()) {
      const disk = makeDisk(crashAt);
      const acknowledged: number[] = [];
      const found = await crashBefore(crashAt, disk, "random", () => segments(disk, undefined, acknowledged));
      expect(await isThere(found, acknowledged), `crash before operation ${crashAt}`).toBe(true);
    }
  });
});

describe("no lease: a leader that was paused, or whose clock stands still or jumps, does not answer from the past", () => {
  /**
   * Suspends and resumes the leader, then asks it for a tail. By then its timers have seen as much of the pause as
   * `clockSees` says. Meanwhile the others have acknowledged a record.
   */
  async function tailAfterPause(
    clockSees: "nothing" | "all of it at once",
    options: ClusterOptions = {},
  ): Promise<{ readonly tail: number | string; readonly acknowledged: number }> {
    const cluster = await TestCluster.open({ seed: 15, ...options });
    const paused = await cluster.untilLeader();
    const { log, incarnation } = cluster.node(paused);
    await cluster.until(log.append([bytesOf("before")]));
    await cluster.until(log.tail());
    const held: (() => void)[] = [];
    let isPaused = true;
    const schedule = cluster.schedule.bind(cluster);
    cluster.schedule = (delayMs, of, action) =>
      schedule(delayMs, of, () => (isPaused && of === incarnation ? void held.push(action) : action()));
    // Timers set before the pause run once more; after that the leader does nothing.
    await cluster.forMs(100);
    cluster.isolate(paused);
    const follows = (): MemberId | undefined => (cluster.leader() === paused ? undefined : cluster.leader());
    await cluster.until(() => follows() !== undefined);
    const { last } = await cluster.until(cluster.node(follows() as MemberId).log.append([bytesOf("meanwhile")]));
    expect(cluster.group(paused).inspect().role).toBe("leader");
    isPaused = false;
    cluster.heal();
    const late = clockSees === "nothing" ? [] : held.splice(0);
    for (const action of late) action();
    const asked = log.tail().then(
      ({ tail }) => tail,
      (error: { readonly code: string }) => error.code,
    );
    for (const action of held) action();
    return { tail: await cluster.until(asked), acknowledged: last };
  }

  test.each(bothEngines.flatMap((engine) => [[engine, "nothing"] as const, [engine, "all of it at once"] as const]))(
    "when a %s leader is asked, its timers have told it %s of the pause",
    async (engine, clockSees) => {
      const { tail, acknowledged } = await tailAfterPause(clockSees, { engine });
      if (typeof tail === "number") expect(tail).toBeGreaterThan(acknowledged);
      else expect(tail).toBe("OVERLOADED");
    },
  );
});
