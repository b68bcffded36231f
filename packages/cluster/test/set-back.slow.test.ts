/** Disks that were set back: a machine was reset to a snapshot, or a data directory was replaced by an older copy. */
import { nodeOf } from "@quipu/consensus";
import { memoryEngine } from "@quipu/log";
import type { SimulatedDisk, SimulatedKeyValueStore } from "@quipu/simulator";
import { TestCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

interface Image {
  readonly disk: SimulatedDisk;
  readonly store: SimulatedKeyValueStore;
}

/** Returns the disk as a power failure would leave it now, while the node continues to run. */
function imageOf(cell: TestCell, number: number): Image {
  const { disk, store } = cell.host(number);
  return { disk: disk.clone().crash("none"), store: store.clone().crash("none") };
}

function setBack(cell: TestCell, number: number, { disk, store }: Image): void {
  cell.crash(number);
  Object.assign(cell.host(number), { disk: disk.clone(), store: store.clone() });
}

async function restart(cell: TestCell, number: number): Promise<void> {
  cell.crash(number);
  await serves(cell, number);
}

async function serves(cell: TestCell, number: number): Promise<void> {
  void cell.start(number);
  await cell.until(() => cell.host(number).node?.isServing === true);
}

async function count(cell: TestCell, number: number, times: number): Promise<void> {
  for (let i = 0; i < times; i++) await cell.add(number, "a");
}

const isVoter = (cell: TestCell, at: number, number: number): boolean =>
  cell.host(at).up.metadataGroup?.configuration.voters.some((voter) => voter === cell.host(number).member) === true;

const allFine = (cell: TestCell): void => {
  for (const { fatal } of cell.hosts) expect(fatal).toEqual([]);
};

describe.each(["raft", "multi-paxos"])("of a cell on %s, a node whose disk was set back", (initialEngine) => {
  test("returns as a new member, catches up, and votes again", async () => {
    const cell = new TestCell(3, { initialEngine });
    await cell.startAll();
    await count(cell, 1, 3);
    const image = imageOf(cell, 3);
    const before = cell.host(3).member;
    await restart(cell, 3);
    await count(cell, 1, 20);
    setBack(cell, 3, image);
    const told: string[] = [];
    void cell.start(3, false, { onDamage: (text) => told.push(text) });
    await cell.until(() => cell.host(3).up.isServing);
    expect(told).toEqual([expect.stringMatching(/set back to an earlier state/u)]);
    expect(cell.host(3).member).not.toBe(before);
    expect(nodeOf(cell.host(3).member as never)).toBe(3);
    expect(await cell.read(3, "a")).toBe("1:23");
    await cell.until(() => isVoter(cell, 1, 3));
    expect(await cell.add(3, "a")).toBe("1:24");
    expect(new Set(await cell.hashes()).size).toBe(1);
    allFine(cell);
  });

  test("causes no loss if the only other node with all data is away", async () => {
    const cell = new TestCell(3, { initialEngine });
    await cell.startAll();
    const image = imageOf(cell, 2);
    await restart(cell, 2);
    await cell.run(100);
    cell.crash(3);
    await count(cell, 1, 50);
    cell.crash(1);
    setBack(cell, 2, image);
    void cell.start(2);
    void cell.start(3);
    await cell.run(10_000);
    // They are two of three nodes, but lack acknowledged changes.
    expect([2, 3].map((number) => cell.host(number).up.isServing)).toEqual([false, false]);
    void cell.start(1);
    await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
    for (const number of [1, 2, 3]) expect(await cell.read(number, "a")).toBe("1:50");
    expect(new Set(await cell.hashes()).size).toBe(1);
    allFine(cell);
  });

  test("is also detected by the length of its log, if the copy was made after the last start", async () => {
    const cell = new TestCell(3, { initialEngine });
    await cell.startAll();
    await count(cell, 1, 3);
    const image = imageOf(cell, 3);
    const before = cell.host(3).member;
    await count(cell, 1, 20);
    await cell.run(2_000);
    setBack(cell, 3, image);
    await serves(cell, 3);
    expect(cell.host(3).member).not.toBe(before);
    expect(await cell.read(3, "a")).toBe("1:23");
    allFine(cell);
  });
});

describe("a disk that was set back", () => {
  test("is detected even if its node has started and written more often since then than before", async () => {
    const cell = new TestCell(3);
    await cell.startAll();
    const image = imageOf(cell, 3);
    const before = cell.host(3).member;
    await restart(cell, 3);
    await count(cell, 1, 3);
    await cell.run(2_000);
    for (const { number } of cell.hosts) cell.crash(number);
    setBack(cell, 3, image);
    // Alone, it holds elections that it cannot win.
    for (let lives = 0; lives < 4; lives++) {
      void cell.start(3);
      await cell.run(5_000);
      cell.crash(3);
    }
    await cell.startAll();
    expect(cell.host(3).member).not.toBe(before);
    expect(await cell.read(3, "a")).toBe("1:3");
    allFine(cell);
  });

  test("causes no loss in any shard of its node", async () => {
    const cell = new TestCell(3, { shards: 3 });
    await cell.startAll();
    const image = imageOf(cell, 3);
    await restart(cell, 3);
    setBack(cell, 3, image);
    await serves(cell, 3);
    await cell.until(() => isVoter(cell, 1, 3));
    const { member } = cell.host(3);
    await cell.until(() =>
      cell.host(1).up.groups.every(({ configuration }) => configuration.voters.some((voter) => voter === member)),
    );
    allFine(cell);
  });

  test("from a time when its node was the whole cell does not make it a cell again", async () => {
    const cell = new TestCell(3, {}, 1);
    await serves(cell, 1);
    await count(cell, 1, 2);
    const image = imageOf(cell, 1);
    for (const joiner of [2, 3]) void cell.start(joiner, true);
    await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
    await cell.until(() => [2, 3].every((number) => isVoter(cell, 1, number)));
    await count(cell, 2, 10);
    await cell.run(2_000);
    setBack(cell, 1, image);
    await serves(cell, 1);
    expect(await cell.read(1, "a")).toBe("1:12");
    allFine(cell);
  });

  test("from a time when a service stored the log does not wait for that service", async () => {
    const service = memoryEngine();
    let isDown = false;
    const never = new Promise<never>(() => undefined);
    const open = (parameters: string): ReturnType<typeof service.open> => (isDown ? never : service.open(parameters));
    const cell = new TestCell(3, { engines: { service: { ...service, open } } });
    await cell.startAll();
    const switched = async (engine: string): Promise<void> => {
      void cell.host(1).up.log.reconfigure(engine);
      await cell.until(() => cell.hosts.every(({ up }) => up.log.chain().segments.at(-1)?.engine === engine));
    };
    await switched("service");
    const image = imageOf(cell, 3);
    const before = cell.host(3).member;
    // Stop it gracefully: a killed process would continue to read its memory.
    await cell.stop(3);
    await serves(cell, 3);
    await switched("raft");
    await count(cell, 1, 3);
    await cell.run(2_000);
    for (const number of [1, 2]) void cell.host(number).up.checkpoint();
    await cell.until(() =>
      cell
        .host(1)
        .up.log.chain()
        .segments.every(({ engine }) => engine === "raft"),
    );
    isDown = true;
    setBack(cell, 3, image);
    await serves(cell, 3);
    expect(cell.host(3).member).not.toBe(before);
    expect(await cell.read(3, "a")).toBe("1:3");
    allFine(cell);
  });

  test("of the only voter is refused, because no other node has the lost data", async () => {
    const raft = { promoteLearners: false };
    const cell = new TestCell(2, { settings: { raft } }, 1);
    await serves(cell, 1);
    const image = imageOf(cell, 1);
    void cell.start(2, true);
    await cell.until(() => cell.host(2).node?.isServing === true);
    await count(cell, 1, 10);
    await cell.run(2_000);
    setBack(cell, 1, image);
    let failure: unknown;
    cell.start(1).catch((error: unknown) => (failure = error));
    await cell.until(() => failure !== undefined);
    const message = expect.stringMatching(/set back to an earlier state.*quipu cell recover/u) as unknown;
    expect(failure).toMatchObject({ code: "LOG_CORRUPT", message });
  });

  test("is accepted as a restore if all nodes were set back: the cell continues from there", async () => {
    const cell = new TestCell(3);
    await cell.startAll();
    await count(cell, 1, 3);
    await cell.run(2_000);
    const images = cell.hosts.map(({ number }) => imageOf(cell, number));
    await count(cell, 1, 10);
    await cell.run(2_000);
    images.forEach((image, i) => setBack(cell, i + 1, image));
    const members = cell.hosts.map(({ member }) => member);
    await cell.startAll();
    expect(await cell.add(2, "a")).toBe("1:4");
    expect(cell.hosts.map(({ member }) => member)).toEqual(members);
    expect(new Set(await cell.hashes()).size).toBe(1);
    allFine(cell);
  });

  test("ends the process if it is detected while the node serves, and the next start repairs it", async () => {
    const cell = new TestCell(3);
    await cell.startAll();
    const image = imageOf(cell, 2);
    const before = cell.host(2).member;
    // Only node 1 learns of the next start, and forgets it when its disk is set back.
    cell.host(1).isCut = true;
    await restart(cell, 2);
    await count(cell, 2, 5);
    cell.host(3).isCut = true;
    cell.host(1).isCut = false;
    setBack(cell, 2, image);
    await serves(cell, 2);
    expect(cell.host(2).member).toBe(before);
    cell.host(3).isCut = false;
    await cell.until(() => cell.host(2).fatal.length > 0);
    const message = expect.stringMatching(/set back to an earlier state.*next start/u) as unknown;
    expect(cell.host(2).fatal).toEqual([expect.objectContaining({ message })]);
  });
});
