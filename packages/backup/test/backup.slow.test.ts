/** Backups of a cluster while clients write, and restores into new ones. */
import { ClusterHandler, type ClusterNode } from "@quipu/cluster";
import { type Clock, DiskError, SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import type { Command, Operation } from "@quipu/state";
import { Workspace } from "@quipu/store";
import { describe, expect, test, vi } from "vitest";
import { backUp, during, restoreInto, sourceOf } from "./memory-backup.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const dayMs = 24 * 3_600_000;

/** Resolves to the reply of the first shard. */
async function ask(cluster: TestCluster, node: ClusterNode, command: Command): Promise<string> {
  const caller = new RecordingCaller();
  node.handler.submit(caller, 1, { type: "write", command });
  await cluster.until(() => caller.replies.length > 0);
  return (caller.replies[0] as string).slice(2);
}

const once = (id: string, delta: number): Command => ({
  type: "once",
  id: bytes(id),
  retentionMs: dayMs,
  bornAtMs: null,
  forgetsRefusals: true,
  command: { type: "add", database: 0, key: bytes("stock"), delta },
});

describe("a backup", () => {
  test("has everything acknowledged before it began; a request repeated days later counts once", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    for (let i = 1; i <= 20; i++) await cluster.add(1, `key ${i % 5}`);
    expect(await ask(cluster, cluster.host(2).up, once("order 1", -3))).toBe("-3");
    const backup = await backUp(cluster, 3);
    expect(await ask(cluster, cluster.host(2).up, once("order 2", -4))).toBe("-7");

    const other = new TestCluster(3, {}, 1);
    other.clock.nowMs = cluster.clock.nowMs + 3 * dayMs;
    other.isAlone = true;
    const report = await restoreInto(other, backup);
    expect(report).toMatchObject({ shards: 1, keys: 6, skipped: [] });
    expect(await other.read(1, "key 1")).toBe("1:4");
    expect(await ask(other, other.host(1).up, once("order 1", -3))).toBe("-3");
    // After a minute, log time accepts that it is days later.
    await other.run(70_000);
    expect(await ask(other, other.host(1).up, once("order 1", -3))).toBe("-3");
    expect(await other.read(1, "stock")).toBe("1:-3");
    expect(other.host(1).fatal).toEqual([]);
  });
});

test("after a restore, a quota whose window has ended is refused until the clock is trusted, and then begins anew", async () => {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  const offsets = [{ fromMs: 0, offsetMs: 0 }];
  const window = { unit: "day", count: 1, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 0 } as const;
  const list = { version: 1, rules: [{ database: 0, prefix: bytes("stock"), maximum: 10, window }] };
  await ask(cluster, cluster.host(1).up, { type: "adoptRules", database: null, list });
  expect(await ask(cluster, cluster.host(1).up, once("first", 9))).toBe("9");
  const [backup, other] = [await backUp(cluster, 1), new TestCluster(1)];
  other.clock.nowMs = cluster.clock.nowMs + 3 * dayMs;
  other.isAlone = true;
  await restoreInto(other, backup);
  const { up } = other.host(1);
  expect(await other.read(1, "stock")).toBe("1:!OVERLOADED");
  expect(await ask(other, up, once("second", 7))).toBe("!OVERLOADED");
  expect(await ask(other, up, once("first", 9))).toBe("9");
  expect(await ask(other, up, { type: "add", database: 0, key: bytes("plain"), delta: 1 })).toBe("1");
  other.clock.advance(61_000);
  await other.run(2_000);
  expect(await ask(other, up, once("second", 7))).toBe("7");
  expect(await other.read(1, "stock")).toBe("1:7");
});

test("a restore issues no daily number and no version of the lost changes again", async () => {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  const offsets = [{ fromMs: 0, offsetMs: 0 }];
  const window = { unit: "day", count: 1, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 0 } as const;
  const list = { version: 1, rules: [{ database: 0, prefix: bytes("stock"), onlyUp: true, window }] };
  const versionIn = ({ machine }: ClusterNode): number =>
    machine.lastChangeOf({ database: 0, key: bytes("stock") }).position.lsn;
  await ask(cluster, cluster.host(1).up, { type: "adoptRules", database: null, list });
  await cluster.add(1, "stock");
  const [backup, other] = [await backUp(cluster, 1), new TestCluster(1)];
  for (let lost = 0; lost < 50; lost++) await cluster.add(1, "stock");
  other.clock.nowMs = cluster.clock.nowMs + dayMs;
  other.isAlone = true;
  await restoreInto(other, backup);
  other.clock.advance(61_000);
  await other.run(2_000);
  expect.soft(await ask(other, other.host(1).up, once("next", 1))).toBe("1001");
  expect(versionIn(other.host(1).up)).toBeGreaterThan(versionIn(cluster.host(1).up));
});

test("a restore with an ONLYUP rule has the shard in memory only once at a time", async () => {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  const list = { version: 1, rules: [{ database: 0, prefix: bytes("invoice"), onlyUp: true }] };
  await ask(cluster, cluster.host(1).up, { type: "adoptRules", database: null, list });
  await cluster.add(1, "invoice");
  const [backup, other] = [await backUp(cluster, 1), new TestCluster(1)];
  other.isAlone = true;
  const [load, drop] = [vi.spyOn(Workspace.prototype, "load"), vi.spyOn(Workspace.prototype, "drop")];
  const { skipped } = await restoreInto(other, backup);
  const [firstDrop = Infinity, secondLoad = 0] = [drop.mock.invocationCallOrder[0], load.mock.invocationCallOrder[1]];
  vi.restoreAllMocks();
  expect(skipped).toMatchObject([{ from: "1", to: "1001" }]);
  expect(firstDrop).toBeLessThan(secondLoad);
});

test("no counter jumps in a switchover that has every change", async () => {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  const list = { version: 1, rules: [{ database: 0, prefix: bytes("use"), onlyUp: true, maximum: 500 }] };
  await ask(cluster, cluster.host(1).up, { type: "adoptRules", database: null, list });
  await cluster.add(1, "use");
  const [backup, other] = [await backUp(cluster, 1), new TestCluster(1)];
  other.isAlone = true;
  await restoreInto(other, backup, { isComplete: true });
  expect(await other.read(1, "use")).toBe("1:1");
});

test("a disk that fails during a backup ends the node", async () => {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  await cluster.add(1, "a");
  const { store, fatal } = cluster.host(1);
  const broken = new DiskError("EIO", "write", "store");
  store.write = () => Promise.reject(broken);
  await expect(backUp(cluster, 1)).rejects.toBe(broken);
  expect(fatal).toEqual([broken]);
});

const accounts = Array.from({ length: 12 }, (_, i) => `account ${i}`);
const total = accounts.length * 100;

/** Transfers between accounts on four shards, several at a time, until it is stopped. */
class Bank {
  readonly #cluster: TestCluster;
  readonly #handlers: readonly ClusterHandler[];
  readonly #random: SeededRandom;
  transfers = 0;
  isStopped = false;

  constructor(cluster: TestCluster, numbers: readonly number[], seed: number) {
    this.#cluster = cluster;
    this.#random = new SeededRandom(seed);
    const { clock } = cluster;
    this.#handlers = numbers.map((number) => {
      return new ClusterHandler({
        node: cluster.host(number).up,
        clock,
        random: new SeededRandom(seed + number),
        protocol: "two",
      });
    });
  }

  async open(): Promise<void> {
    const adds = accounts.map((key): Operation => ({ type: "add", database: 0, key: bytes(key), delta: 100 }));
    for (const operation of adds) expect(await this.ask(operation)).toBe("100");
  }

  async ask(command: Command): Promise<string> {
    const caller = new RecordingCaller();
    this.#send(caller, command);
    await this.#cluster.until(() => caller.replies.length > 0);
    return (caller.replies[0] as string).slice(2);
  }

  async sum(): Promise<number> {
    const reply = await this.ask({ type: "getMany", database: 0, keys: accounts.map(bytes) } as unknown as Command);
    return reply
      .slice(1, -1)
      .split(" ")
      .reduce((sum, balance) => sum + Number(balance), 0);
  }

  /** Begins transfers, each as soon as the last one has ended. */
  run(clients: number): void {
    for (let client = 0; client < clients; client++) this.#next();
  }

  #next(): void {
    if (this.isStopped) return;
    const [from, to] = [this.#random.below(accounts.length), this.#random.below(accounts.length)];
    const add = (account: number, delta: number): Operation => {
      return { type: "add", database: 0, key: bytes(accounts[account] as string), delta };
    };
    const operations = [add(from, -1), add(to, 1)];
    const caller = new RecordingCaller();
    caller.flush = (): void => {
      this.transfers += 1;
      this.#cluster.clock.setTimer(this.#random.below(4), () => this.#next());
    };
    this.#send(caller, { type: "transaction", watches: [], conditions: [], atomicity: "all", operations });
  }

  #send(caller: RecordingCaller, command: Command): void {
    const { handler } = this.#handlers[this.#random.below(this.#handlers.length)] as ClusterHandler;
    handler.submit(caller, 1, { type: "write", command });
  }
}

/** The clocks of real machines differ, and so do the log times of shards. */
function withOffset(clock: Clock, offsetMs: number): Clock {
  return {
    monotonicMs: () => clock.monotonicMs(),
    wallMs: () => clock.wallMs() + offsetMs,
    setTimer: (delayMs, callback) => clock.setTimer(delayMs, callback),
    endOfTurn: (callback) => clock.endOfTurn(callback),
  };
}

describe("a backup of four shards", () => {
  const settings = { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } };

  test.each(sample([1, 2, 3, 4, 5, 6]))("never has half of a transaction (seed %i)", async (seed) => {
    const cluster = new TestCluster(3, { shards: 4, settings });
    for (const { number } of cluster.hosts)
      void cluster.start(number, false, { clock: withOffset(cluster.clock, 40 * number) });
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    const bank = new Bank(cluster, [1, 2, 3], seed);
    await bank.open();
    bank.run(6);
    await cluster.run(50 + 7 * seed);
    const before = bank.transfers;
    const backup = await backUp(cluster, 1 + (seed % 3));
    expect(bank.transfers).toBeGreaterThan(before);
    bank.isStopped = true;

    const other = new TestCluster(1, { settings });
    other.clock.nowMs = cluster.clock.nowMs + dayMs;
    other.isAlone = true;
    // Every other time, the new cluster has more shards.
    const shardCount = seed % 2 === 0 ? 4 : 7;
    const report = await restoreInto(other, backup, { shardCount });
    expect(report).toMatchObject({ shards: shardCount, keys: accounts.length });
    expect(await new Bank(other, [1], seed).sum()).toBe(total);
    expect(other.host(1).fatal).toEqual([]);
  });
});

test("a backup says so if a shard is far behind the time of the cut, and does not flood its log", async () => {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  await cluster.add(1, "key");
  const { machine } = cluster.host(1).up;
  const before = machine.appliedLsn;
  const reading = sourceOf(cluster, 1).readLog(0, before, machine.logTimeMs + 600_000);
  await expect(during(cluster, reading.next())).rejects.toThrow(/the log time of shard 0 is 59\d s behind/);
  expect(machine.appliedLsn - before).toBeLessThan(10);
});

test("a backup that meets a damaged file succeeds ten minutes later, as it advises", async () => {
  // Only the backup makes this node look at its files.
  const cluster = new TestCluster(1);
  await cluster.startAll();
  vi.spyOn(cluster.host(1).store, "scrubIntervalMs", "get").mockReturnValue(dayMs);
  await cluster.add(1, "key");
  await during(cluster, cluster.host(1).up.checkpoint());
  await cluster.run(120_000);
  const { disk } = cluster.host(1);
  disk.flipBit(disk.paths().find((path) => path.startsWith("store/") && path !== "store/shard-0") ?? "", 8 * 20);
  await expect(backUp(cluster, 1)).rejects.toThrow("Retry the backup in ten minutes");
  await cluster.run(600_000);
  const other = new TestCluster(1);
  other.isAlone = true;
  expect(await restoreInto(other, await backUp(cluster, 1))).toMatchObject({ keys: 1 });
});
