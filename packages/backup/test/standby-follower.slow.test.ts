/** A standby follows a primary cluster, answers reads, and is promoted from its stored data. */
import { ClusterHandler } from "@quipu/cluster";
import { lsn, QuipuError, SeededRandom, sleep } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import { ControllerMonitor, type RequestHandler, submit } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { locationOn, SimulatedDisk, storeOn } from "@quipu/simulator";
import { announceSplit, PlacedCluster, TestCluster } from "@quipu/simulator/testing";
import type { CounterMachine, Operation, ReadOperation } from "@quipu/state";
import type { StateFile } from "@quipu/store";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { type ArchiveSink } from "../src/archive/archiver.ts";
import { recordsOf } from "../src/format/backup.ts";
import {
  type ArchivedPiece,
  type ArchiveReach,
  type BackupDescription,
  Standby,
  StandbyFollower,
  type Chunks,
  type FollowedCluster,
  type StoredBackup,
} from "../src/mod.ts";
import { Replay } from "../src/replay/replay.ts";
import { PrimaryCluster } from "../src/standby/primary-cluster.ts";
import type { StandbyOptions } from "../src/standby/standby.ts";
import { backUp, during, type MemoryBackup, restoreInto, sourceOf } from "./memory-backup.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const accounts = ["a", "b", "c", "d", "e", "f", "g", "h"];

/** The standby's disk: a backup, and the logs since. */
class Stored implements ArchiveSink, StoredBackup {
  readonly #backup: MemoryBackup;
  readonly #pieces: (ArchivedPiece & { readonly shard: number; readonly chunks: readonly Uint8Array[] })[] = [];
  readonly #beginnings = new Map<number, number>();
  #reaches: readonly ArchiveReach[] = [];
  /** A write takes effect when this has resolved. */
  disk: () => Promise<void> = () => Promise.resolve();

  constructor(backup: MemoryBackup) {
    this.#backup = backup;
  }

  async write(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[]): Promise<void> {
    if (!this.#beginnings.has(shard)) this.#beginnings.set(shard, piece.after);
    await this.disk();
    const positions = chunks.flatMap((chunk) => [...recordsOf(chunk)].map(([position]): number => position));
    expect(positions[0]).toBeGreaterThan(piece.after);
    expect(positions.at(-1)).toBe(piece.end);
    this.#pieces.push({ shard, ...piece, chunks });
  }

  reaches(reaches: readonly ArchiveReach[]): Promise<void> {
    this.#reaches = reaches;
    return Promise.resolve();
  }

  /** Resolves to the shard's last position that is stored without a gap. */
  endOf(shard: number): Promise<number | undefined> {
    let end = this.#beginnings.get(shard);
    for (const piece of this.#pieces) if (piece.shard === shard && piece.after === end) end = piece.end;
    return Promise.resolve(end);
  }

  get description(): BackupDescription {
    const { description } = this.#backup;
    return { ...description, cutMs: Math.max(description.cutMs, ...this.#reaches.map(({ untilMs }) => untilMs)) };
  }

  async *read(name: string): Chunks {
    yield* this.#backup.read(name);
    for (const { shard, chunks } of this.#pieces) if (name === `shard-${shard}/log-1`) yield* chunks;
  }

  /** The shards passed to `requireArchived`, each with the log time of its last record. */
  readonly required = new Map<number, number>();

  requireArchived(shard: number, timeMs: number): void {
    this.required.set(shard, timeMs);
  }

  beginsAfter(shard: number): number | undefined {
    return this.#pieces.find((piece) => piece.shard === shard)?.after;
  }
}

/** The connection to the primary cluster. */
class Link implements FollowedCluster {
  readonly #cluster: PlacedCluster;
  readonly #source: FollowedCluster;
  /** The primary cluster is down, and a proxy in front of it answers. */
  isAway = false;
  /** The log of the primary cluster has lost records. */
  isDamaged = false;
  /** The node that is asked has no contact with its cluster: it has no new records, and no quorum. */
  isNodeCutOff = false;
  /** The delay between the last record of a `readLog` answer and its end. */
  endsAfterMs = 0;
  /** Called before a request that waits for a log time is answered. While it is set, other requests get no records. */
  beforePassing: ((shard: number) => Promise<void>) | undefined;

  constructor(cluster: PlacedCluster) {
    this.#cluster = cluster;
    this.#source = sourceOf(cluster, 2);
  }

  cluster(): ReturnType<FollowedCluster["cluster"]> {
    return this.#source.cluster();
  }

  openState(shard: number, known: readonly string[]): ReturnType<FollowedCluster["openState"]> {
    return this.#source.openState(shard, known);
  }

  async *readLog(shard: number, after: number, pastMs: number): Chunks {
    this.#check();
    if (this.isNodeCutOff) throw new QuipuError("NOQUORUM", "no leader is known");
    if (pastMs === 0 && this.beforePassing !== undefined) return;
    await this.beforePassing?.(shard);
    yield* this.#source.readLog(shard, after, pastMs);
    if (this.endsAfterMs > 0)
      await new Promise<void>((end) => void this.#cluster.clock.setTimer(this.endsAfterMs, end));
  }

  async *readApplied(shard: number, after: number): Chunks {
    this.#check();
    if (!this.isNodeCutOff && this.beforePassing === undefined) yield* this.#source.readApplied(shard, after);
  }

  #check(): void {
    if (this.isAway) throw new QuipuError("INVALID_ARGUMENT", "the server answered 502");
    if (this.isDamaged) throw new QuipuError("LOG_CORRUPT", "the log lacks a batch");
  }
}

class Replica {
  readonly link: Link;
  readonly stored: Stored;
  readonly follower: StandbyFollower;
  readonly #cluster: PlacedCluster;
  handler: RequestHandler;

  private constructor(cluster: PlacedCluster, link: Link, stored: Stored, follower: StandbyFollower) {
    this.link = link;
    this.#cluster = cluster;
    this.stored = stored;
    this.follower = follower;
    this.handler = follower.clientsHandler;
  }

  static async of(cluster: PlacedCluster): Promise<Replica> {
    return await Replica.on(new Stored(await backUp(cluster, 2)), cluster);
  }

  static async on(stored: Stored, cluster: PlacedCluster, monitor?: ControllerMonitor): Promise<Replica> {
    const link = new Link(cluster);
    const follower: StandbyFollower = await during(
      cluster,
      StandbyFollower.load(stored, {
        monitor,
        source: link,
        sink: stored,
        store: storeOn(new SimulatedDisk({ random: new SeededRandom(6), complete: queueMicrotask })),
        clock: cluster.clock,
        random: new SeededRandom(5),
        readOnly: () => new QuipuError("READ_ONLY", "this cluster follows another one"),
        onHandler: (handler) => void (replica.handler = handler),
        onAway: () => undefined,
        onStopped: (error) => {
          throw error;
        },
      }),
    );
    const replica = new Replica(cluster, link, stored, follower);
    follower.start();
    return replica;
  }

  async ask(type: "read" | "write" | "readAfter", command: Operation): Promise<string> {
    const caller = new RecordingCaller();
    const operation = command as ReadOperation;
    if (type === "write") this.handler.submit(caller, 1, { type, command });
    else if (type === "read") this.handler.submit(caller, 1, { type, operation });
    else this.handler.submit(caller, 1, { type, operation, position: lsn(0) });
    await this.#cluster.until(() => caller.replies.length > 0);
    return (caller.replies[0] as string).slice(2);
  }
}

const get = (key: string): Operation => ({ type: "get", database: 0, key: bytes(key) });
/** Adds up the numbers in brackets in a reply. */
function sumOf(reply: string): number {
  expect(reply).toMatch(/^\[(-?\d+ ?)+\]$/);
  return reply
    .slice(1, -1)
    .split(" ")
    .reduce((sum, balance) => sum + Number(balance), 0);
}
const getAll: Operation = { type: "getMany", database: 0, keys: accounts.map(bytes) };

/** Transfers between accounts at node 1, until it is stopped. */
class Bank {
  readonly #cluster: PlacedCluster;
  readonly #random = new SeededRandom(7);
  #handler: RequestHandler;
  isStopped = false;

  constructor(cluster: PlacedCluster) {
    this.#cluster = cluster;
    const { clock } = cluster;
    const onHandler = (handler: RequestHandler): void => void (this.#handler = handler);
    const node = cluster.host(1).up;
    this.#handler = new ClusterHandler({
      node,
      clock,
      random: new SeededRandom(3),
      protocol: "two",
      onHandler,
    }).handler;
  }

  next(): void {
    if (this.isStopped) return;
    const add = (delta: number): Operation => {
      const key = bytes(accounts[this.#random.below(accounts.length)] as string);
      return { type: "add", database: 0, key, delta };
    };
    const caller = new RecordingCaller();
    caller.flush = (): void => void this.#cluster.clock.setTimer(1, () => this.next());
    const command = { type: "transaction", watches: [], conditions: [], atomicity: "all" } as const;
    this.#handler.submit(caller, 1, { type: "write", command: { ...command, operations: [add(-1), add(1)] } });
  }
}

describe("a standby cluster", () => {
  test("answers reads a moment later, and refuses changes", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    await cluster.add(1, "stock");
    const replica = await Replica.of(cluster);
    await cluster.add(1, "stock");
    expect(await replica.ask("read", get("stock"))).toBe("2");
    expect(await replica.ask("write", { type: "add", database: 0, key: bytes("stock"), delta: 1 })).toBe(
      "!READ_ONLY/definite",
    );
    await cluster.add(1, "stock");
    await cluster.run(400);
    expect(replica.follower.lagMs).toBeLessThan(700);
    replica.link.isAway = true;
    expect(await replica.ask("readAfter", get("stock"))).toBe("3");
    expect(await replica.ask("read", get("stock"))).toBe("!NOT_READY/definite");
    await cluster.run(5_000);
    expect(replica.follower.lagMs).toBeGreaterThan(5_000);
    replica.link.isAway = false;
    await cluster.add(1, "stock");
    expect(await replica.ask("read", get("stock"))).toBe("4");
  });

  test("reads ahead again if its files change just after it has", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    const replica = await Replica.of(cluster);
    await cluster.run(400);
    const file = {
      ...{ mayHave: () => true, blockBytesOf: () => 1, find: () => Promise.resolve(undefined) },
      findNow: () => expect.unreachable("a read on the event loop"),
    };
    const readAhead = vi.spyOn(Replay.prototype, "readAhead");
    onTestFinished(() => readAhead.mockRestore());
    readAhead.mockImplementation(async function (this: Replay, chunk) {
      readAhead.mockRestore();
      await this.readAhead(chunk);
      this.machine.retained.setFiles([file as never]);
    });
    const command = { type: "add", database: 0, key: bytes("stock"), delta: 1 } as const;
    const once = { type: "once", id: bytes("order"), retentionMs: 1_000, bornAtMs: null, command } as const;
    await cluster.result(submit(cluster.host(1).up.handler, once));
    expect(await replica.ask("read", get("stock"))).toBe("1");
  });

  test.each([1, 2])(
    "needs one copy of %i shards, although loading takes longer than their logs are kept",
    async (shards) => {
      const cluster = new PlacedCluster(3, { shards });
      await cluster.startAll();
      const [files, { clock }, source] = [new Map<string, Uint8Array>(), cluster, sourceOf(cluster, 2)];
      const leftover = "parts/20260101T000000Z-abcdef/shard-0/log-0/000000";
      files.set(leftover, bytes("of a copy that was killed"));
      const location = locationOn(files, { clock, random: new SeededRandom(1) });
      const [troubles, getAtOnce]: [unknown[], typeof location.blobs.get] = [
        [],
        location.blobs.get.bind(location.blobs),
      ];
      const note = (...what: unknown[]): void => void troubles.push(what);
      location.blobs.get = (name) => sleep(clock, name.includes("/state/") ? 70_000 : 0).then(() => getAtOnce(name));
      const options = {
        directory: { location, exists: () => false, scratchStore: () => undefined },
        link: Object.assign(source, { endpoints: [], ofCluster: () => source }),
        ...{ log: { info: () => undefined, warn: note }, onFatal: note, serve: () => undefined },
      };
      for (const start of ["with a new copy", "with the stored one"]) {
        const standby = new Standby(options as unknown as StandbyOptions);
        standby.open();
        while (standby.follower === undefined) {
          expect(troubles, start).toEqual([]);
          // These keys are in different halves of the slots.
          for (const key of ["a", "b"]) await cluster.add(1, key);
          await cluster.run(3_000);
        }
        await cluster.run(2_000);
        expect(troubles, start).toEqual([]);
        const hashes = [...(cluster.host(2).up.openShards?.entries() ?? [])].map(([, { machine }]) =>
          machine.stateHash(),
        );
        expect(hashes).toHaveLength(shards);
        expect(standby.follower.shards.map(({ machine }) => machine.stateHash())).toEqual(hashes);
        expect([...files.keys()].filter((name) => name.startsWith("spool/") || name === leftover)).toEqual([]);
        await during(cluster, standby.close());
      }
    },
  );

  test("copies the state again if a retry needs a damaged block of its working files", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    const retry = async (): Promise<void> => {
      const caller = new RecordingCaller();
      const add = { type: "add", database: 0, key: bytes("a"), delta: 1 } as const;
      const command = { type: "once", id: bytes("id"), retentionMs: 3_600_000, bornAtMs: null, command: add } as const;
      cluster.host(1).up.shard.handler.submit(caller, 1, { type: "write", command });
      await cluster.until(() => caller.replies.length > 0);
    };
    await retry();
    await cluster.run(500);
    await during(cluster, cluster.host(2).up.checkpoint());
    const [source, disk] = [
      sourceOf(cluster, 2),
      new SimulatedDisk({ random: new SeededRandom(6), complete: queueMicrotask }),
    ];
    const [location, store] = [
      locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(1) }),
      storeOn(disk),
    ];
    const [fatal, ignore] = [[] as unknown[], (): void => undefined];
    const standby = new Standby({
      directory: { location, exists: () => false, scratchStore: () => store },
      link: Object.assign(source, { endpoints: [], ofCluster: () => source }),
      ...{ log: { info: ignore, warn: ignore }, serve: ignore, notReady: () => new QuipuError("NOT_READY", "") },
      onFatal: (error: unknown) => fatal.push(error),
    } as unknown as StandbyOptions);
    standby.open();
    await cluster.until(() => standby.follower !== undefined);
    const machine = (): CounterMachine => standby.follower?.shards[0]?.machine as CounterMachine;
    const [{ file }] = machine().retained.files as unknown as [{ file: StateFile }];
    disk.flipBit(`store/${file.name}`, 8 * 20);
    await retry();
    await cluster.run(5_000);
    expect(fatal).toEqual([]);
    await retry();
    await cluster.add(1, "b");
    await cluster.run(2_000);
    expect(machine().stateHash()).toBe(cluster.host(2).up.shard.machine.stateHash());
    await during(cluster, standby.close());
  });

  test("fails over before the upgrade is finished only if repeated numbers are accepted", async () => {
    const cluster = new PlacedCluster(3, { shards: 1, featureLevelMax: 2 });
    await cluster.startAll();
    const list = { version: 1, rules: [{ database: 0, prefix: bytes("invoice"), onlyUp: true }] };
    await cluster.result(submit(cluster.host(1).up.handler, { type: "adoptRules", database: null, list }));
    const [source, ignore] = [sourceOf(cluster, 2), (): void => undefined];
    const location = locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(1) });
    const standby = new Standby({
      directory: { location, exists: () => false, scratchStore: () => undefined },
      link: Object.assign(source, { endpoints: [], ofCluster: () => source }),
      ...{ log: { info: ignore, warn: ignore }, serve: ignore, onFatal: expect.unreachable },
    } as unknown as StandbyOptions);
    standby.open();
    await cluster.until(() => standby.follower !== undefined);
    const serves = vi.spyOn(PrimaryCluster.prototype, "serves").mockResolvedValue(false);
    onTestFinished(() => serves.mockRestore());
    // Without the word that the primary is stopped, each attempt lists what it lacks and changes nothing.
    const refusalOf = (choices: object) => during(cluster, standby.promote({ force: false, ...choices }).catch(String));
    expect(await refusalOf({ skip: 1_000 })).toContain("--accept-repeated-numbers");
    for (const choices of [{ skip: 1_000, acceptRepeatedNumbers: true }, { skip: { "": 1_000, invoice: 0 } }])
      expect(await refusalOf(choices)).toMatch(/--primary-is-stopped\.\nNothing was changed$/);
    await during(cluster, standby.close());
  });

  test("is sick while its disk hangs", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    await cluster.add(1, "a");
    const [source, ignore] = [sourceOf(cluster, 2), (): void => undefined];
    const location = locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(1) });
    const standby = new Standby({
      directory: { location, exists: () => false, scratchStore: () => undefined },
      link: Object.assign(source, { endpoints: [], ofCluster: () => source }),
      ...{ log: { info: ignore, warn: ignore }, serve: ignore, onFatal: expect.unreachable },
    } as unknown as StandbyOptions);
    standby.open();
    await cluster.until(() => standby.follower !== undefined);
    const put = location.blobs.put.bind(location.blobs);
    location.blobs.put = (...parameters) => sleep(cluster.clock, 8_000).then(() => put(...parameters));
    await cluster.add(1, "a");
    await cluster.until(() => standby.sickness?.part === "disk", 5_000);
    location.blobs.put = put;
    await cluster.until(() => standby.sickness === undefined, 10_000);
    await during(cluster, standby.close());
  });

  test("stays up while the log of the primary cluster is damaged", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    await cluster.add(1, "stock");
    const replica = await Replica.of(cluster);
    replica.link.isDamaged = true;
    await cluster.add(1, "stock");
    await cluster.run(3_000);
    expect(await replica.ask("readAfter", get("stock"))).toBe("1");
    replica.link.isDamaged = false;
    expect(await replica.ask("read", get("stock"))).toBe("2");
  });

  test("waits for its first copy while the node that it asks repairs a damaged file", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    await cluster.add(1, "stock");
    await during(cluster, cluster.host(2).up.checkpoint());
    const { disk } = cluster.host(2);
    const files = disk.paths().filter((path) => path.startsWith("store/") && path !== "store/shard-0");
    expect(files).toHaveLength(1);
    disk.flipBit(files[0] as string, 8 * 20);
    expect((await copyFrom(cluster, sourceOf(cluster, 2)))[0]).toContain("damaged");
  });

  test.each(["LOG_FULL", "LOG_APPEND_UNKNOWN", "DISK_FULL"] as const)(
    "waits for its first copy while the node cannot find the end of its log: %s",
    async (code) => {
      const cluster = new PlacedCluster(3, { shards: 1 });
      await cluster.startAll();
      await cluster.add(1, "stock");
      // As when it has to complete a switch, which writes to the metadata.
      vi.spyOn(cluster.host(2).up.logOf(0).log, "tail").mockRejectedValueOnce(new QuipuError(code, "not now"));
      expect(await copyFrom(cluster, sourceOf(cluster, 2))).toEqual([expect.stringContaining("shard 0: not now")]);
    },
  );

  test("counts as behind while its node is cut off, and after a restart", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    await cluster.add(1, "stock");
    const replica = await Replica.of(cluster);
    await cluster.run(2_000);
    replica.link.isNodeCutOff = true;
    await cluster.run(5_000);
    expect(replica.follower.lagMs).toBeGreaterThanOrEqual(5_000);
    await during(cluster, replica.follower.stop());
    const again = await Replica.on(replica.stored, cluster);
    expect(again.follower.lagMs).toBeGreaterThan(5_000);
    await cluster.run(300);
    expect(again.follower.lagMs).toBeLessThan(400);
  });

  test("gets new records while a quorum is slow to confirm", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    const replica = await Replica.of(cluster);
    const bank = new Bank(cluster);
    for (let client = 0; client < 5; client++) bank.next();
    await cluster.run(600);
    replica.link.endsAfterMs = 500;
    for (let round = 0; round < 10; round++) {
      const { appliedLsn } = cluster.host(2).up.machine;
      await cluster.run(150);
      expect(replica.follower.handler(0).machine.appliedLsn).toBeGreaterThanOrEqual(appliedLsn);
    }
    expect(replica.follower.lagMs).toBeLessThan(1_200);
    bank.isStopped = true;
  });

  test("follows a split, and takes over without half of a transaction", async () => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    const replica = await Replica.of(cluster);
    const bank = new Bank(cluster);
    for (let client = 0; client < 5; client++) bank.next();
    await cluster.run(300);
    void announceSplit(cluster.host(1).up, 0, SlotSet.of([[0, 8_191]]));
    await cluster.until(() => replica.follower.shards.length === 2);
    expect(await replica.ask("read", getAll)).toBe("!READ_ONLY/definite");
    expect(await replica.ask("read", get("a"))).toMatch(/^"?-?\d+/);
    await cluster.run(3_500);

    // All nodes of the primary cluster are lost.
    const other = new TestCluster(1, {
      settings: { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } },
    });
    other.clock.nowMs = cluster.clock.nowMs;
    other.isAlone = true;
    await restoreInto(other, replica.stored);
    expect([...replica.stored.required.keys()]).toEqual([1]);
    const { clock } = other;
    const node = other.host(1).up;
    const { handler } = new ClusterHandler({ node, clock, random: new SeededRandom(4), protocol: "two" });
    const caller = new RecordingCaller();
    handler.submit(caller, 1, { type: "read", operation: getAll as ReadOperation });
    await other.until(() => caller.replies.length > 0);
    expect(sumOf((caller.replies[0] as string).slice(2))).toBe(0);
    expect(caller.replies[0]).toMatch(/[1-9]/);

    // A planned promotion loses nothing.
    bank.isStopped = true;
    await cluster.run(500);
    await during(cluster, replica.follower.finish());
    expect(replica.stored.description.cutMs).toBeGreaterThanOrEqual(
      Math.max(...replica.follower.shards.map(({ changedMs }) => changedMs)),
    );
  });
});

describe("what a standby cluster has stored", () => {
  async function clusterOf(shards: number): Promise<PlacedCluster> {
    const cluster = new PlacedCluster(3, { shards });
    await cluster.startAll();
    return cluster;
  }

  async function addToAll(cluster: PlacedCluster): Promise<void> {
    for (const account of accounts) await cluster.add(1, account);
  }

  /** Expects that every record is stored, and that a promotion loses no change. */
  async function expectAll({ stored, follower }: Replica): Promise<void> {
    expect(stored.description.cutMs).toBe(follower.completeMs);
    for (const { shard, machine, changedMs } of follower.shards) {
      expect(await stored.endOf(shard)).toBe(machine.appliedLsn);
      expect(stored.description.cutMs).toBeGreaterThanOrEqual(changedMs);
    }
  }

  test("has the complete moment, also if no record came with it", async () => {
    const cluster = await clusterOf(3);
    await addToAll(cluster);
    const replica = await Replica.of(cluster);
    await cluster.run(3_000);
    // The records are stored while the follower waits for the ends of the answers.
    replica.link.endsAfterMs = 1_500;
    await during(cluster, replica.follower.finish());
    await expectAll(replica);
  });

  test("reads each log once more when all have passed the moment, for late finishes of its transactions", async () => {
    const cluster = await clusterOf(2);
    const replica = await Replica.of(cluster);
    await cluster.run(3_000);
    let pass = (): void => undefined;
    const passed = new Promise<void>((resolve) => (pass = resolve));
    replica.link.beforePassing = (shard) => (shard === 1 ? passed : Promise.resolve());
    const countKeys = (): number =>
      replica.follower.shards.reduce((sum, { machine }) => sum + machine.statistics.keys, 0);
    const keys = replica.follower.finish().then(countKeys);
    await cluster.run(300);
    expect(replica.follower.handler(0).machine.logTimeMs).toBeGreaterThan(replica.follower.completeMs);
    await addToAll(cluster);
    expect(countKeys()).toBe(0);
    replica.link.beforePassing = undefined;
    pass();
    expect(await during(cluster, keys)).toBe(accounts.length);
  });

  test("has all acknowledged changes after finish(), also if the replica was behind", async () => {
    const cluster = await clusterOf(3);
    const replica = await Replica.of(cluster);
    replica.link.isAway = true;
    await cluster.run(500);
    await addToAll(cluster);
    replica.link.isAway = false;
    await during(cluster, replica.follower.finish());
    await expectAll(replica);
  });

  test("has all acknowledged changes after finish(), also if a shard was split meanwhile", async () => {
    const cluster = await clusterOf(1);
    const replica = await Replica.of(cluster);
    replica.link.isAway = true;
    await during(cluster, announceSplit(cluster.host(1).up, 0, SlotSet.of([[0, 8_191]])));
    await addToAll(cluster);
    replica.link.isAway = false;
    await during(cluster, replica.follower.finish());
    replica.link.isAway = true;
    for (const account of accounts) expect(await replica.ask("readAfter", get(account))).toBe("1");
    expect(replica.stored.description.cutMs).toBeGreaterThanOrEqual(
      Math.max(...replica.follower.shards.map(({ changedMs }) => changedMs)),
    );
  });

  test("keeps its moment if the other cluster is lost right after a restart", async () => {
    const cluster = await clusterOf(3);
    const first = await Replica.of(cluster);
    await addToAll(cluster);
    await cluster.run(3_000);
    await during(cluster, first.follower.stop());
    const { cutMs } = first.stored.description;

    await addToAll(cluster);
    const second = await Replica.on(first.stored, cluster);
    await cluster.run(100);
    second.link.isAway = true;
    await cluster.run(3_000);
    await during(cluster, second.follower.stop());
    expect(second.stored.description.cutMs).toBe(cutMs);
    expect(second.follower.completeMs).toBe(cutMs);
  });

  test("is whole after finish(), also if an earlier write is slow", async () => {
    const cluster = await clusterOf(1);
    const replica = await Replica.of(cluster);
    let isWriting = false;
    replica.stored.disk = () => {
      replica.stored.disk = () => Promise.resolve();
      isWriting = true;
      return new Promise((resolve) => void cluster.clock.setTimer(2_000, resolve));
    };
    await addToAll(cluster);
    await cluster.until(() => isWriting);
    await addToAll(cluster);
    await during(cluster, replica.follower.finish());
    await expectAll(replica);
    // The earlier write does not bring back its older moment.
    await cluster.run(2_000);
    await expectAll(replica);
  });

  test("is reported while the disk hangs", async () => {
    const cluster = await clusterOf(1);
    const monitor = new ControllerMonitor(cluster.clock, () => undefined);
    const replica = await Replica.on(new Stored(await backUp(cluster, 2)), cluster, monitor);
    let cure = (): void => undefined;
    const hung = new Promise<void>((resolve) => (cure = resolve));
    replica.stored.disk = () => hung;
    await addToAll(cluster);
    await cluster.run(6_000);
    const lastError = expect.stringContaining("check that disk") as unknown;
    expect(monitor.status).toMatchObject([{ needsAttention: true, lastError }]);
    cure();
    await cluster.run(20_000);
    expect(monitor.status).toMatchObject([{ needsAttention: false }]);
  });

  test("has no gap after a write has failed", async () => {
    const cluster = await clusterOf(1);
    const replica = await Replica.of(cluster);
    await addToAll(cluster);
    replica.stored.disk = () => Promise.reject(new Error("the disk is full"));
    await expect(during(cluster, replica.follower.finish())).rejects.toThrow("the disk is full");
    replica.stored.disk = () => Promise.resolve();
    await during(cluster, replica.follower.finish());
    await expectAll(replica);
  });
});

test("while the primary cluster doubts the time, its standby does not answer by the old one", async () => {
  const cluster = new PlacedCluster(3);
  await cluster.startAll();
  const [key, caller] = [bytes("lease"), new RecordingCaller()];
  const set = { type: "set", database: 0, key, value: key, condition: "always", returnPrevious: false } as const;
  const command = { ...set, expiry: { type: "in", ms: 3_600_000 } } as const;
  const submit = (node: number): void =>
    cluster
      .host(node)
      .up.shards.handler(cluster.host(node).up.shards.map.shardOf(keySlot(key)))
      .submit(caller, 1, { type: "write", command });
  submit(1);
  await cluster.until(() => caller.replies.length > 0);
  const standby = await Replica.of(cluster);
  expect(await standby.ask("read", get("lease"))).toContain("lease");
  await during(cluster, standby.follower.stop());
  for (const { number } of cluster.hosts) cluster.crash(number);
  const { clock } = cluster;
  for (const { number } of cluster.hosts) {
    // No two clocks agree, so none is confirmed.
    const own = {
      monotonicMs: () => clock.monotonicMs(),
      wallMs: () => clock.wallMs() + 7_200_000 + number * 5_000,
      setTimer: (delayMs: number, callback: () => void) => clock.setTimer(delayMs, callback),
      endOfTurn: (callback: () => void) => clock.endOfTurn(callback),
    };
    void cluster.start(number, false, { clock: own });
  }
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
  const restarted = await Replica.on(standby.stored, cluster);
  expect(await restarted.ask("read", get("lease"))).toContain("OVERLOADED");
});

/** Lets a new standby copy a cluster with one key. Returns what it has waited for. */
async function copyFrom(cluster: PlacedCluster, source: ReturnType<typeof sourceOf>): Promise<readonly string[]> {
  const location = locationOn(new Map(), { clock: cluster.clock, random: new SeededRandom(1) });
  const [fatal, waits, ignore] = [[] as unknown[], [] as string[], (): void => undefined];
  const standby = new Standby({
    directory: { location, exists: () => false, scratchStore: () => undefined },
    link: Object.assign(source, { endpoints: [], ofCluster: () => source }),
    ...{ log: { info: ignore, warn: ignore }, serve: ignore },
    onWaiting: (what: string) => waits.push(what),
    onFatal: (error: unknown) => fatal.push(error),
  } as unknown as StandbyOptions);
  standby.open();
  await cluster.until(() => standby.follower !== undefined || fatal.length > 0);
  expect(fatal).toEqual([]);
  expect(standby.follower?.shards[0]?.machine.statistics.keys).toBe(1);
  await during(cluster, standby.close());
  return waits;
}
