/** Shards of a cell are split while clients write. */
import { lsn, SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import { SlotSet } from "@quipu/routing";
import type { CounterDoor } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { PlacedCell } from "@quipu/simulator/testing";
import type { CounterMachine } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { requestSplit } from "../src/admin/shard-splits.ts";
import { CellDoor, recoverCell, type RecoveryReport } from "../src/mod.ts";
import type { NodeShards } from "../src/shards/node-shards.ts";

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Keys on both sides of the middle slot. */
const keys = ["a", "b", "c", "d", "e", "f", "g"];
const half = SlotSet.of([[0, 8_191]]);

/** A client that adds to some keys in turn without waiting for replies, through one node. */
class Counting {
  readonly caller = new RecordingCaller();
  readonly keys: readonly string[];
  #tag = 0;
  #door: CounterDoor;

  get door(): CounterDoor {
    return this.#door;
  }

  constructor(cell: PlacedCell, number: number, own: string) {
    this.keys = keys.map((key) => `{${key}}${own}`);
    const onDoor = (door: CounterDoor): void => void (this.#door = door);
    const random = new SeededRandom(number);
    this.#door = new CellDoor({
      node: cell.host(number).up,
      clock: cell.clock,
      random,
      protocol: "two",
      onDoor,
    }).door;
  }

  go(): void {
    if (this.#tag - this.caller.replies.length > 20) return;
    const bytes = bytesOf(this.keys[this.#tag % this.keys.length] as string);
    const add = { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 } as const;
    this.#door.submit(this.caller, this.#tag++, add);
  }

  /** Every key was counted as often as any other. Else counts the next one. */
  get isWhole(): boolean {
    if (this.#tag % this.keys.length !== 0) this.go();
    return this.isAnswered && this.#tag % this.keys.length === 0;
  }

  get isAnswered(): boolean {
    return this.caller.replies.length === this.#tag;
  }

  /** The replies are those of a single machine: in order, and each key counts up by one. */
  check(before = 0): void {
    const length = this.keys.length;
    const expected = Array.from({ length: this.#tag }, (_, tag) => `${tag}:${before + Math.floor(tag / length) + 1}`);
    expect(this.caller.replies).toEqual(expected);
  }

  /** Times that the first key was counted. */
  get rounds(): number {
    return this.#tag / this.keys.length;
  }
}

/** Asks for a split, and has the clients count until all nodes have the map, and a while longer. */
async function splitUnder(
  cell: PlacedCell,
  shard: number,
  leaving: SlotSet,
  clients: readonly Counting[],
): Promise<void> {
  const failures: unknown[] = [];
  const [first] = cell.hosts.filter(({ node }) => node !== undefined);
  const before = first?.up.shards.map.shards.length ?? 0;
  requestSplit(first?.up as never, shard, leaving).catch((error: unknown) => failures.push(error));
  const isDivided = (): boolean =>
    cell.hosts.every(({ node }) => node === undefined || node.shards.map.shards.length === before + 1);
  await cell.until(() => {
    for (const client of clients) client.go();
    return failures.length > 0 || isDivided();
  });
  for (let turn = 0; turn < 60; turn++) {
    for (const client of clients) client.go();
    await cell.run(5);
  }
  await cell.until(() => clients.every((client) => client.isWhole));
  expect(failures).toEqual([]);
}

/** One hash for each shard: all replicas have the same state. */
async function expectOneState(cell: PlacedCell): Promise<void> {
  const nodes = cell.hosts.flatMap(({ node }) => node ?? []);
  for (const shard of nodes[0]?.shards.map.shards ?? []) {
    // A replica that fetches the state gets another machine.
    const machines = (): readonly CounterMachine[] =>
      nodes.flatMap((node) => node.openShards?.find(shard)?.machine ?? []);
    await cell.until(() => new Set(machines().map(({ appliedLsn }) => appliedLsn)).size === 1);
    expect(new Set(machines().map((machine) => machine.stateHash())).size).toBe(1);
  }
}

async function alone(): Promise<PlacedCell> {
  const cell = new PlacedCell(1, { shards: 1, initialEngine: "local" });
  cell.isAlone = true;
  await cell.startAll();
  return cell;
}

describe("a server that is alone", () => {
  test("splits its only shard, and clients notice nothing", async () => {
    const cell = await alone();
    const client = new Counting(cell, 1, "");
    await splitUnder(cell, 0, half, [client]);
    client.check();
    await splitUnder(cell, 1, SlotSet.of([[0, 99]]), [client]);
    client.check();
    cell.allFine();
  });

  test.each(sample([640, 0, 40, 80, 300, 600, 680, 720, 800]))(
    "has everything if its power fails %i ms later",
    async (ms) => {
      const cell = await alone();
      const client = new Counting(cell, 1, "");
      for (let turn = 0; turn < 20; turn++) {
        client.go();
        await cell.run(5);
      }
      await cell.until(() => client.isWhole);
      let isStored = false;
      void cell
        .host(1)
        .up.checkpoint()
        .then(() => (isStored = true));
      await cell.until(() => isStored);
      void requestSplit(cell.host(1).up, 0, half).catch(() => undefined);
      await cell.run(ms);
      const { rounds } = client;
      cell.crash(1);
      await cell.startAll();
      const again = new Counting(cell, 1, "");
      await cell.until(() => {
        again.go();
        return ms === 0 || cell.host(1).up.shards.map.shards.length === 2;
      });
      await cell.until(() => again.isAnswered);
      expect(again.caller.replies[0]).toBe(`0:${rounds + 1}`);
      cell.allFine();
    },
  );

  /** The replica of the new shard is opened so late. */
  async function splitWithLateReplica(lateMs: number): Promise<Counting> {
    const cell = await alone();
    const client = new Counting(cell, 1, "");
    const shards = cell.host(1).up.openShards as NodeShards;
    const expectNow = shards.expect.bind(shards);
    shards.expect = (shard, log): void => void cell.clock.setTimer(lateMs, () => expectNow(shard, log));
    void requestSplit(cell.host(1).up, 0, half).catch(() => undefined);
    await cell.until(() => {
      client.go();
      return shards.map.shards.length === 2;
    });
    for (let count = 0; count < keys.length; count++) client.go();
    await cell.until(() => shards.find(1)?.isServing === true && client.isAnswered);
    for (let count = 0; count < keys.length; count++) client.go();
    await cell.until(() => client.isWhole);
    cell.allFine();
    return client;
  }

  test("has its clients wait for a new shard that takes long, since no other node could help", async () => {
    const client = await splitWithLateReplica(8_000);
    client.check();
  });

  test("refuses what has waited for too long, and goes on when the new shard serves", async () => {
    const { replies } = (await splitWithLateReplica(20_000)).caller;
    const refused = replies.filter((reply) => reply.includes("!"));
    expect(new Set(refused.map((reply) => reply.slice(reply.indexOf("!"))))).toEqual(new Set(["!OVERLOADED/definite"]));
    expect(replies.at(-1)).not.toContain("!");
  });
});

describe.each(["raft", "multi-paxos"])("a cell of three nodes on %s", (initialEngine) => {
  test("splits its only shard, with clients on every node, and keeps everything", async () => {
    const cell = new PlacedCell(3, { shards: 1, initialEngine });
    await cell.startAll();
    const clients = [1, 2, 3].map((number) => new Counting(cell, number, `of ${number}`));
    await splitUnder(cell, 0, half, clients);
    for (const client of clients) client.check();
    await expectOneState(cell);
    for (const { number } of cell.hosts) cell.crash(number);
    await cell.startAll();
    const after = new Counting(cell, 2, "of 1");
    for (let count = 0; count < keys.length; count++) after.go();
    await cell.until(() => after.isAnswered);
    after.check(clients[0]?.rounds);
    await expectOneState(cell);
    cell.allFine();
  });
});

test("each replica copies the counters before the split, so that little is left for the pause", async () => {
  const cell = new PlacedCell(3, { shards: 1 });
  await cell.startAll();
  const client = new Counting(cell, 1, "");
  const caughtUp = new Set<number>();
  for (const { number, up } of cell.hosts) {
    const machine = up.openShards?.find(0)?.machine as CounterMachine;
    const { epoch } = machine;
    const prepare = machine.prepareSplit.bind(machine);
    machine.prepareSplit = (leaving, count): boolean => {
      const isMore = prepare(leaving, count);
      if (!isMore && machine.epoch === epoch) caughtUp.add(number);
      return isMore;
    };
  }
  await splitUnder(cell, 0, half, [client]);
  expect(caughtUp).toEqual(new Set([1, 2, 3]));
});

test("clients of nodes without a replica notice nothing either", async () => {
  const cell = new PlacedCell(5, { shards: 2 });
  await cell.startAll();
  await cell.place(1, [1, 2, 3]);
  await cell.untilMoved(1, [1, 2, 3]);
  const clients = [1, 4, 5].map((number) => new Counting(cell, number, `of ${number}`));
  await splitUnder(cell, 1, SlotSet.of([[12_000, 16_383]]), clients);
  for (const client of clients) client.check();
  expect(cell.placement(2)?.nodes).toEqual([1, 2, 3]);
  await cell.until(() => cell.placement(1)?.isPinned === false);
  await cell.place(2, [3, 4, 5]);
  await cell.untilMoved(2, [3, 4, 5]);
  cell.allFine();
});

test("a client that has written to a new shard finds that at a node that has not heard of it", async () => {
  const cell = new PlacedCell(3, { shards: 2 });
  await cell.startAll();
  const [one, three] = [new Counting(cell, 1, ""), new Counting(cell, 3, "")];
  cell.host(3).isCut = true;
  const asked = [1, 2].find((number) => cell.host(number).up.metadataGroup?.inspect().role === "leader") ?? 1;
  await cell.run(3_000);
  void requestSplit(cell.host(asked).up, 0, SlotSet.of([[0, 4_095]])).catch(() => undefined);
  await cell.until(() => cell.host(1).up.shards.map.shards.length === 3);
  for (let count = 0; count < keys.length; count++) one.go();
  await cell.until(() => one.isAnswered);
  // What it has seen there, as a session knows it.
  const position = new Map([[2, cell.host(1).up.shards.door(2).machine?.appliedLsn ?? lsn(0)]]);
  const key = one.keys.find((each) => cell.shardOf(each) === 2) as string;
  expect(cell.host(3).up.shards.map.shards.length).toBe(2);
  const caller = new RecordingCaller();
  const operation = { type: "get", database: 0, key: bytesOf(key) } as const;
  three.door.submit(caller, 1, { type: "readAfter", position, operation });
  cell.host(3).isCut = false;
  await cell.until(() => caller.replies.length > 0);
  expect(caller.replies).toEqual(["1:1"]);
  cell.allFine();
});

describe("a node that is away during a split", () => {
  const cut = async (isTrimmed: boolean): Promise<void> => {
    const cell = new PlacedCell(3, { shards: 1 });
    await cell.startAll();
    const clients = [1, 2].map((number) => new Counting(cell, number, `of ${number}`));
    const late = new Counting(cell, 3, "of 3");
    for (let turn = 0; turn < 21; turn++) late.go();
    await cell.until(() => late.isAnswered);
    cell.host(3).isCut = true;
    const isDivided = (number: number): boolean => cell.host(number).up.shards.map.shards.length === 2;
    const asked = cell.leader === 3 ? 1 : cell.leader;
    let isAsked = false;
    while (!isAsked) {
      requestSplit(cell.host(asked).up, 0, half).then(
        () => (isAsked = true),
        () => undefined,
      );
      await cell.run(500);
    }
    await cell.until(() => {
      for (const client of clients) client.go();
      return isDivided(1) && isDivided(2);
    });
    await cell.until(() => clients.every((client) => client.isWhole));
    if (isTrimmed) {
      for (const number of [1, 2]) void cell.host(number).up.checkpoint();
      await cell.run(8_000);
    }
    // A command that is under way when the state is fetched stays in doubt.
    if (!isTrimmed) late.go();
    cell.host(3).isCut = false;
    await cell.until(() => isDivided(3));
    await cell.until(() => late.isWhole);
    expect(late.caller.replies.filter((reply) => reply.includes("!"))).toEqual([]);
    for (const client of clients) client.check();
    await expectOneState(cell);
    cell.allFine();
  };

  test("applies it later, and its clients notice nothing", () => cut(false));
  test("gets the states of both shards from others if the log is trimmed by then", () => cut(true));
});

test("one node that is left has both shards, also if no checkpoint has seen the split", async () => {
  const cell = new PlacedCell(3, { shards: 1 });
  await cell.startAll();
  const client = new Counting(cell, 1, "");
  await splitUnder(cell, 0, half, [client]);
  const { disk, store } = cell.host(cell.leader === 0 ? 1 : cell.leader);
  const left = { disk: disk.crash("all"), store: store.crash("all") };
  const random = new SeededRandom(7);
  const reports: RecoveryReport[] = [];
  const fatal: unknown[] = [];
  const wal = { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 };
  const onFatal = (error: unknown): void => void fatal.push(error);
  recoverCell({ ...left, clock: cell.clock, random, wal, isMeant: true, onFatal }).then(
    (report) => reports.push(report),
    onFatal,
  );
  await cell.until(() => reports.length + fatal.length > 0);
  expect(fatal).toEqual([]);
  expect(reports[0]?.shards.map(({ shard }) => shard)).toEqual([0, 1]);
  const next = new PlacedCell(3, { shards: 1 });
  const { node } = reports[0] as RecoveryReport;
  Object.assign(next.host(node), left);
  void next.start(node, false, { cell: reports[0]?.toCell ?? 0 });
  await next.until(() => next.host(node).node?.isServing === true);
  const after = new Counting(next, node, "");
  for (let count = 0; count < keys.length; count++) after.go();
  await next.until(() => after.isAnswered);
  after.check(client.rounds);
  next.allFine();
});
