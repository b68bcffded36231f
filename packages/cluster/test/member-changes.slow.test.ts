/** A removed node can be stopped as soon as the removal returns, whatever happened in the cell just before. */
import { nodeOf } from "@quipu/consensus";
import { decodePeerFrame } from "@quipu/protocol";
import { shardsMax } from "@quipu/routing";
import { TestCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { MemberChanges } from "../src/mod.ts";

/** Runs the change on the leader of the cell. */
function changesOf(cell: TestCell): MemberChanges {
  const host = cell.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader");
  if (host === undefined) throw new Error("the cell has no leader");
  return new MemberChanges({
    node: host.up,
    clock: cell.clock,
    reachedBy: (member) => cell.host(nodeOf(member)).node?.chainVersionsReached,
    nameOf: (node) => `n${node}`,
  });
}

const votersOf = (cell: TestCell, number: number): number =>
  cell.host(number).node?.metadataGroup?.inspect().configuration.voters.length ?? 0;

/** Runs the cell until `action` has ended, and returns its result. */
async function ended(cell: TestCell, action: Promise<unknown>): Promise<string> {
  let outcome: string | undefined;
  action.then(
    () => (outcome = "done"),
    (error: unknown) => (outcome = String(error)),
  );
  await cell.until(() => outcome !== undefined);
  return outcome ?? "";
}

const takeOut = (cell: TestCell, node: number, patienceMs = 30_000): Promise<string> =>
  ended(cell, changesOf(cell).takeOut(node, cell.clock.nowMs + patienceMs));

async function lead(cell: TestCell, number: number): Promise<void> {
  await cell.until(() => {
    const host = cell.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader");
    if (host === undefined || host.number === number) return host !== undefined;
    host.up.metadataGroup?.transferLeadership(cell.host(number).up.member);
    return false;
  });
}

/** Part of the state of a shard. The metadata of the cell uses a number that no shard has. */
function isChunk(frame: Uint8Array): boolean {
  const message = decodePeerFrame(frame)?.message;
  return message?.type === "snapshotChunk" && message.shard < shardsMax;
}

async function foundThree(engine: string): Promise<TestCell> {
  // Nodes that join later need a snapshot.
  const settings = { raft: { followerPinBytesMax: 0 }, checkpoints: { intervalMs: 500 } };
  const cell = new TestCell(5, { initialEngine: engine, shards: 2, settings }, 3);
  for (const number of [1, 2, 3]) void cell.start(number);
  await cell.until(() => [1, 2, 3].every((number) => cell.host(number).node?.isServing === true));
  await cell.add(1, "a");
  await cell.run(3_000);
  return cell;
}

describe("a removed node can be stopped at once", () => {
  for (const engine of ["raft", "multi-paxos"]) {
    test(`although two others had just joined (${engine})`, async () => {
      const cell = await foundThree(engine);
      cell.passes = (_, to, frame) => to <= 3 || !isChunk(frame);
      for (const number of [4, 5]) void cell.start(number, true);
      await cell.until(() => votersOf(cell, 1) === 5);
      await lead(cell, 1);
      expect(await takeOut(cell, 3, 5_000)).toContain("n3 is still in the cell");
      cell.passes = () => true;
      expect(await takeOut(cell, 3)).toBe("done");
      cell.crash(3);
      // Four nodes remain, and any one of them may fail.
      cell.crash(2);
      expect(await cell.add(1, "a")).toBe("1:2");
    });
  }

  test("although the log was only on its disk a moment ago", async () => {
    const cell = new TestCell(3, { initialEngine: "local", shards: 2 }, 1);
    void cell.start(1);
    await cell.until(() => cell.host(1).node?.isServing === true);
    await cell.add(1, "a");
    for (const number of [2, 3]) void cell.start(number, true);
    await cell.until(() => votersOf(cell, 1) === 3);
    await lead(cell, 2);
    expect(await takeOut(cell, 1)).toBe("done");
    cell.crash(1);
    expect(await cell.add(3, "a")).toBe("1:2");
  });
});

describe("a dead node", () => {
  test("can be removed although another node died while joining", async () => {
    const cell = await foundThree("raft");
    cell.passes = (_, to, frame) => to <= 3 || !isChunk(frame);
    void cell.start(4, true);
    await cell.until(() => cell.host(1).up.metadataGroup?.inspect().configuration.learners.length === 1);
    cell.crash(4);
    const dead = [3, 2].find((number) => cell.host(number).up.metadataGroup?.inspect().role !== "leader") as number;
    await cell.run(2_000);
    cell.crash(dead);
    expect(await takeOut(cell, dead)).toBe("done");
    const [remaining] = [1, 2, 3].filter((number) => number !== dead) as [number];
    expect(await cell.add(remaining, "a")).toBe("1:2");
    expect(await takeOut(cell, 4)).toBe("done");
  });
});

test("a node is not removed if the others need one that died while the cell was idle", async () => {
  const cell = await foundThree("raft");
  await lead(cell, 1);
  await cell.run(30_000);
  cell.crash(3);
  await cell.run(2_000);
  expect(await takeOut(cell, 2, 1_000)).toContain("only 1 of the 2 voters that would remain in the cell are running");
  expect(await cell.add(2, "a")).toBe("1:2");
});

test("a removal that takes too long reports what it waits for, and continues if it is repeated", async () => {
  const cell = await foundThree("multi-paxos");
  await lead(cell, 1);
  expect(await takeOut(cell, 3, 50)).toBe(
    "QuipuError: n3 is out of the cell, but do not stop it yet: the log of shard 0 still needs n3. Run the command again to go on waiting",
  );
  expect(await takeOut(cell, 3)).toBe("done");
  cell.crash(3);
  expect(await cell.add(1, "a")).toBe("1:2");
});

describe.each(["raft", "multi-paxos"])("a cell of three shrinks to one node (%s)", (engine) => {
  test("and back to three, without a lost change", async () => {
    const cell = await foundThree(engine);
    await lead(cell, 1);
    expect(await takeOut(cell, 3)).toBe("done");
    cell.crash(3);
    await cell.run(3_000);
    // Both that are left go on voting: what is on two disks stays on two.
    expect(votersOf(cell, 1)).toBe(2);
    expect(await cell.add(2, "a")).toBe("1:2");
    expect(await takeOut(cell, 2)).toBe("done");
    cell.crash(2);
    expect(await cell.add(1, "a")).toBe("1:3");
    for (const number of [4, 5]) void cell.start(number, true);
    await cell.until(() => votersOf(cell, 1) === 3);
    await cell.until(() => [4, 5].every((number) => cell.host(number).node?.isServing === true));
    await lead(cell, 4);
    expect(await takeOut(cell, 1)).toBe("done");
    cell.crash(1);
    expect(await cell.add(5, "a")).toBe("1:4");
  });
});
