/** Another cell follows, answers reads, and takes over from what it has stored. */
import { CellDoor, requestSplit } from "@quipu/cluster";
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import type { CounterDoor } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { PlacedCell, TestCell } from "@quipu/simulator/testing";
import type { Operation, ReadOperation } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { recordsOf } from "../src/format/content.ts";
import {
  type ArchivedPiece,
  type ArchiveReach,
  type ArchiveSink,
  type BackupDescription,
  CellFollower,
  type Chunks,
  type FollowedCell,
  type StoredBackup,
} from "../src/mod.ts";
import { backUp, during, type MemoryBackup, restoreInto, sourceOf } from "./memory-backup.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const accounts = ["a", "b", "c", "d", "e", "f", "g", "h"];

/** What the replica cell has on its disk: a backup, and the logs since. */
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

  /** Of the shard, the last position that is stored without a gap. */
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

  /** With the log time of the last record of each. */
  readonly required = new Map<number, number>();

  requireArchived(shard: number, timeMs: number): void {
    this.required.set(shard, timeMs);
  }

  beginsAfter(shard: number): number | undefined {
    return this.#pieces.find((piece) => piece.shard === shard)?.after;
  }
}

/** The connection to the other cell. */
class Link implements FollowedCell {
  readonly #cell: PlacedCell;
  readonly #source: FollowedCell;
  isAway = false;
  /** The node that is asked has no contact with its cell: it has no new records, and no quorum. */
  isNodeCutOff = false;
  /** After the last record of an answer to `readLog`. */
  endsAfterMs = 0;
  /** Before a request that waits for a log time is answered. While it is set, other requests get no records. */
  beforePassing: ((shard: number) => Promise<void>) | undefined;

  constructor(cell: PlacedCell) {
    this.#cell = cell;
    this.#source = sourceOf(cell, 2);
  }

  cell(): ReturnType<FollowedCell["cell"]> {
    return this.#source.cell();
  }

  openState(shard: number): ReturnType<FollowedCell["openState"]> {
    return this.#source.openState(shard);
  }

  async *readLog(shard: number, after: number, pastMs: number): Chunks {
    this.#check();
    if (this.isNodeCutOff) throw new QuipuError("NOQUORUM", "no leader is known");
    if (pastMs === 0 && this.beforePassing !== undefined) return;
    await this.beforePassing?.(shard);
    yield* this.#source.readLog(shard, after, pastMs);
    if (this.endsAfterMs > 0) await new Promise<void>((end) => void this.#cell.clock.setTimer(this.endsAfterMs, end));
  }

  async *readApplied(shard: number, after: number): Chunks {
    this.#check();
    if (!this.isNodeCutOff && this.beforePassing === undefined) yield* this.#source.readApplied(shard, after);
  }

  #check(): void {
    if (this.isAway) throw new QuipuError("CONNECTION_LOST", "the other cell is away", { outcome: "definite" });
  }
}

class Replica {
  readonly link: Link;
  readonly stored: Stored;
  readonly follower: CellFollower;
  readonly #cell: PlacedCell;
  door: CounterDoor;

  private constructor(cell: PlacedCell, link: Link, stored: Stored, follower: CellFollower) {
    this.link = link;
    this.#cell = cell;
    this.stored = stored;
    this.follower = follower;
    this.door = follower.clientsDoor;
  }

  static async of(cell: PlacedCell): Promise<Replica> {
    return await Replica.on(new Stored(await backUp(cell, 2)), cell);
  }

  static async on(stored: Stored, cell: PlacedCell): Promise<Replica> {
    const link = new Link(cell);
    const follower: CellFollower = await during(
      cell,
      CellFollower.load(stored, {
        source: link,
        sink: stored,
        clock: cell.clock,
        random: new SeededRandom(5),
        readOnly: () => new QuipuError("READ_ONLY", "this cell follows another one"),
        onDoor: (door) => void (replica.door = door),
        onAway: () => undefined,
        onStopped: (error) => {
          throw error;
        },
      }),
    );
    const replica = new Replica(cell, link, stored, follower);
    follower.start();
    return replica;
  }

  async ask(type: "read" | "write" | "readAfter", command: Operation): Promise<string> {
    const caller = new RecordingCaller();
    const operation = command as ReadOperation;
    if (type === "write") this.door.submit(caller, 1, { type, command });
    else if (type === "read") this.door.submit(caller, 1, { type, operation });
    else this.door.submit(caller, 1, { type, operation, position: lsn(0) });
    await this.#cell.until(() => caller.replies.length > 0);
    return (caller.replies[0] as string).slice(2);
  }
}

const get = (key: string): Operation => ({ type: "get", database: 0, key: bytes(key) });
/** `reply`: numbers in brackets. */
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
  readonly #cell: PlacedCell;
  readonly #random = new SeededRandom(7);
  #door: CounterDoor;
  isStopped = false;

  constructor(cell: PlacedCell) {
    this.#cell = cell;
    const { clock } = cell;
    const onDoor = (door: CounterDoor): void => void (this.#door = door);
    const node = cell.host(1).up;
    this.#door = new CellDoor({ node, clock, random: new SeededRandom(3), protocol: "two", onDoor }).door;
  }

  next(): void {
    if (this.isStopped) return;
    const add = (delta: number): Operation => {
      const key = bytes(accounts[this.#random.below(accounts.length)] as string);
      return { type: "add", database: 0, key, delta };
    };
    const caller = new RecordingCaller();
    caller.flush = (): void => void this.#cell.clock.setTimer(1, () => this.next());
    const command = { type: "transaction", watches: [], conditions: [], atomicity: "all" } as const;
    this.#door.submit(caller, 1, { type: "write", command: { ...command, operations: [add(-1), add(1)] } });
  }
}

describe("a replica cell", () => {
  test("answers reads a moment later, and refuses changes", async () => {
    const cell = new PlacedCell(3, { shards: 1 });
    await cell.startAll();
    await cell.add(1, "stock");
    const replica = await Replica.of(cell);
    await cell.add(1, "stock");
    expect(await replica.ask("read", get("stock"))).toBe("2");
    expect(await replica.ask("write", { type: "add", database: 0, key: bytes("stock"), delta: 1 })).toBe(
      "!READ_ONLY/definite",
    );
    await cell.add(1, "stock");
    await cell.run(400);
    expect(replica.follower.lagMs).toBeLessThan(700);
    replica.link.isAway = true;
    expect(await replica.ask("readAfter", get("stock"))).toBe("3");
    expect(await replica.ask("read", get("stock"))).toBe("!NOT_READY/definite");
    await cell.run(5_000);
    expect(replica.follower.lagMs).toBeGreaterThan(5_000);
    replica.link.isAway = false;
    await cell.add(1, "stock");
    expect(await replica.ask("read", get("stock"))).toBe("4");
  });

  test("counts as behind while its node is cut off, and after a restart", async () => {
    const cell = new PlacedCell(3, { shards: 1 });
    await cell.startAll();
    await cell.add(1, "stock");
    const replica = await Replica.of(cell);
    await cell.run(2_000);
    replica.link.isNodeCutOff = true;
    await cell.run(5_000);
    expect(replica.follower.lagMs).toBeGreaterThanOrEqual(5_000);
    await during(cell, replica.follower.stop());
    const again = await Replica.on(replica.stored, cell);
    expect(again.follower.lagMs).toBeGreaterThan(5_000);
    await cell.run(300);
    expect(again.follower.lagMs).toBeLessThan(400);
  });

  test("gets new records while a quorum is slow to confirm", async () => {
    const cell = new PlacedCell(3, { shards: 1 });
    await cell.startAll();
    const replica = await Replica.of(cell);
    const bank = new Bank(cell);
    for (let client = 0; client < 5; client++) bank.next();
    await cell.run(600);
    replica.link.endsAfterMs = 500;
    for (let round = 0; round < 10; round++) {
      const { appliedLsn } = cell.host(2).up.machine;
      await cell.run(150);
      expect(replica.follower.door(0).machine.appliedLsn).toBeGreaterThanOrEqual(appliedLsn);
    }
    expect(replica.follower.lagMs).toBeLessThan(1_200);
    bank.isStopped = true;
  });

  test("follows a split, and takes over without half of a transaction", async () => {
    const cell = new PlacedCell(3, { shards: 1 });
    await cell.startAll();
    const replica = await Replica.of(cell);
    const bank = new Bank(cell);
    for (let client = 0; client < 5; client++) bank.next();
    await cell.run(300);
    void requestSplit(cell.host(1).up, 0, SlotSet.of([[0, 8_191]]));
    await cell.until(() => replica.follower.shards.length === 2);
    expect(await replica.ask("read", getAll)).toBe("!READ_ONLY/definite");
    expect(await replica.ask("read", get("a"))).toMatch(/^"?-?\d+/);
    await cell.run(3_500);

    // All nodes of the first cell are lost.
    const other = new TestCell(1, {
      settings: { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } },
    });
    other.clock.nowMs = cell.clock.nowMs;
    other.isAlone = true;
    await restoreInto(other, replica.stored);
    expect([...replica.stored.required.keys()]).toEqual([1]);
    const { clock } = other;
    const node = other.host(1).up;
    const { door } = new CellDoor({ node, clock, random: new SeededRandom(4), protocol: "two" });
    const caller = new RecordingCaller();
    door.submit(caller, 1, { type: "read", operation: getAll as ReadOperation });
    await other.until(() => caller.replies.length > 0);
    expect(sumOf((caller.replies[0] as string).slice(2))).toBe(0);
    expect(caller.replies[0]).toMatch(/[1-9]/);

    // A planned change loses nothing.
    bank.isStopped = true;
    await cell.run(500);
    await during(cell, replica.follower.finish());
    expect(replica.stored.description.cutMs).toBeGreaterThanOrEqual(
      Math.max(...replica.follower.shards.map(({ changedMs }) => changedMs)),
    );
  });
});

describe("what a replica cell has stored", () => {
  async function cellOf(shards: number): Promise<PlacedCell> {
    const cell = new PlacedCell(3, { shards });
    await cell.startAll();
    return cell;
  }

  async function addToAll(cell: PlacedCell): Promise<void> {
    for (const account of accounts) await cell.add(1, account);
  }

  /** Every record is stored, and a takeover leaves out no change. */
  async function expectAll({ stored, follower }: Replica): Promise<void> {
    expect(stored.description.cutMs).toBe(follower.completeMs);
    for (const { shard, machine, changedMs } of follower.shards) {
      expect(await stored.endOf(shard)).toBe(machine.appliedLsn);
      expect(stored.description.cutMs).toBeGreaterThanOrEqual(changedMs);
    }
  }

  test("has the complete moment, also if no record came with it", async () => {
    const cell = await cellOf(3);
    await addToAll(cell);
    const replica = await Replica.of(cell);
    await cell.run(3_000);
    // The records are stored while the follower waits for the ends of the answers.
    replica.link.endsAfterMs = 1_500;
    await during(cell, replica.follower.finish());
    await expectAll(replica);
  });

  test("reads each log once more when all have passed the moment, for late finishes of its transactions", async () => {
    const cell = await cellOf(2);
    const replica = await Replica.of(cell);
    await cell.run(3_000);
    let pass = (): void => undefined;
    const passed = new Promise<void>((resolve) => (pass = resolve));
    replica.link.beforePassing = (shard) => (shard === 1 ? passed : Promise.resolve());
    const countKeys = (): number =>
      replica.follower.shards.reduce((sum, { machine }) => sum + machine.statistics.keys, 0);
    const keys = replica.follower.finish().then(countKeys);
    await cell.run(300);
    expect(replica.follower.door(0).machine.logTimeMs).toBeGreaterThan(replica.follower.completeMs);
    await addToAll(cell);
    expect(countKeys()).toBe(0);
    replica.link.beforePassing = undefined;
    pass();
    expect(await during(cell, keys)).toBe(accounts.length);
  });

  test("has all acknowledged changes after finish(), also if the replica was behind", async () => {
    const cell = await cellOf(3);
    const replica = await Replica.of(cell);
    replica.link.isAway = true;
    await cell.run(500);
    await addToAll(cell);
    replica.link.isAway = false;
    await during(cell, replica.follower.finish());
    await expectAll(replica);
  });

  test("has all acknowledged changes after finish(), also if a shard was split meanwhile", async () => {
    const cell = await cellOf(1);
    const replica = await Replica.of(cell);
    replica.link.isAway = true;
    await during(cell, requestSplit(cell.host(1).up, 0, SlotSet.of([[0, 8_191]])));
    await addToAll(cell);
    replica.link.isAway = false;
    await during(cell, replica.follower.finish());
    replica.link.isAway = true;
    for (const account of accounts) expect(await replica.ask("readAfter", get(account))).toBe("1");
    expect(replica.stored.description.cutMs).toBeGreaterThanOrEqual(
      Math.max(...replica.follower.shards.map(({ changedMs }) => changedMs)),
    );
  });

  test("keeps its moment if the other cell is lost right after a restart", async () => {
    const cell = await cellOf(3);
    const first = await Replica.of(cell);
    await addToAll(cell);
    await cell.run(3_000);
    await during(cell, first.follower.stop());
    const { cutMs } = first.stored.description;

    await addToAll(cell);
    const second = await Replica.on(first.stored, cell);
    await cell.run(100);
    second.link.isAway = true;
    await cell.run(3_000);
    await during(cell, second.follower.stop());
    expect(second.stored.description.cutMs).toBe(cutMs);
    expect(second.follower.completeMs).toBe(cutMs);
  });

  test("is whole after finish(), also if an earlier write is slow", async () => {
    const cell = await cellOf(1);
    const replica = await Replica.of(cell);
    let isWriting = false;
    replica.stored.disk = () => {
      replica.stored.disk = () => Promise.resolve();
      isWriting = true;
      return new Promise((resolve) => void cell.clock.setTimer(2_000, resolve));
    };
    await addToAll(cell);
    await cell.until(() => isWriting);
    await addToAll(cell);
    await during(cell, replica.follower.finish());
    await expectAll(replica);
    // The earlier write does not bring back its older moment.
    await cell.run(2_000);
    await expectAll(replica);
  });

  test("has no gap after a write has failed", async () => {
    const cell = await cellOf(1);
    const replica = await Replica.of(cell);
    await addToAll(cell);
    replica.stored.disk = () => Promise.reject(new Error("the disk is full"));
    await expect(during(cell, replica.follower.finish())).rejects.toThrow("the disk is full");
    replica.stored.disk = () => Promise.resolve();
    await during(cell, replica.follower.finish());
    await expectAll(replica);
  });
});
