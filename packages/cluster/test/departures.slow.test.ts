/** Nodes that leave a cell for good: nothing depends on them any more when their departure is reported as done. */
import { nodeOf } from "@quipu/consensus";
import { decodePeerFrame } from "@quipu/protocol";
import { PlacedCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { Departures, MemberChanges, ShardMoves } from "../src/mod.ts";
import { place } from "../src/placement/placement.ts";

interface Operator {
  readonly departures: Departures;
  readonly moves: ShardMoves;
}

class ShrinkingCell extends PlacedCell {
  readonly struckOff: number[] = [];

  override get leader(): number {
    return this.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader")?.number ?? 0;
  }

  get members(): readonly number[] {
    const { configuration } = this.host(this.leader).up.metadataGroup ?? {};
    return configuration?.voters.map(nodeOf).toSorted((left, right) => left - right) ?? [];
  }

  /** What the node that leads the cell is asked. */
  operator(): Operator {
    const node = this.host(this.leader).up;
    const { clock } = this;
    const nameOf = (number: number): string => `n${number}`;
    const reachedBy = (member: Parameters<typeof nodeOf>[0]): number | undefined =>
      this.host(nodeOf(member)).node?.chainVersionsReached;
    const members = new MemberChanges({ node, clock, nameOf, reachedBy });
    const moves = new ShardMoves({ node, clock, nameOf, behind: (number) => members.behind(number) });
    const strikeOff = (number: number): Promise<void> => Promise.resolve(void this.struckOff.push(number));
    return { departures: new Departures({ node, clock, nameOf, members, moves, strikeOff }), moves };
  }

  /** Runs the cell until the request has ended. */
  async ended(request: Promise<unknown>): Promise<string> {
    let outcome: string | undefined;
    request.then(
      (result) => (outcome = String(result)),
      (error: unknown) => (outcome = String(error)),
    );
    await this.until(() => outcome !== undefined);
    return outcome ?? "";
  }

  async ask(what: "drain" | "remove", node: number): Promise<string> {
    return await this.ended(this.operator().departures[what](node, this.clock.monotonicMs() + 30_000));
  }
}

function isOfMetadata(frame: Uint8Array): boolean {
  const message = decodePeerFrame(frame)?.message;
  return message !== undefined && "group" in message && message.group === 1;
}

async function cellOfFour(): Promise<ShrinkingCell> {
  const cell = new ShrinkingCell(4);
  await cell.startAll();
  await cell.place(1, [4, 2, 3]);
  await cell.place(2, [1, 4, 2]);
  await cell.untilMoved(1, [2, 3, 4]);
  await cell.untilMoved(2, [1, 2, 4]);
  return cell;
}

describe("a node that leaves", () => {
  test("may be switched off at once, also if it led the cell and has led a shard", async () => {
    const cell = await cellOfFour();
    const key = cell.keyOf(1);
    expect(await cell.count(1, key)).toBe("1:1");
    await cell.until(() => {
      const { metadataGroup } = cell.host(cell.leader).up;
      if (cell.leader !== 4) metadataGroup?.transferLeadership(cell.host(4).up.member);
      return cell.leader === 4;
    });
    expect(await cell.ask("drain", 4)).toBe("false");
    await cell.until(() => cell.leader !== 0);
    expect(cell.leader).not.toBe(4);
    expect(await cell.ask("drain", 4)).toBe("true");
    expect(await cell.ask("remove", 4)).toBe("true");
    expect(cell.struckOff).toEqual([4]);
    cell.crash(4);
    expect(cell.members).toEqual([1, 2, 3]);
    expect([cell.placement(1)?.nodes, cell.placement(2)?.nodes].flat()).not.toContain(4);
    expect(cell.host(cell.leader).up.placements?.draining).toEqual([]);
    expect(await cell.count(1, key)).toBe("1:2");
    cell.allFine();
  });

  test.each(["remove", "drain"] as const)(
    "does not go on leading a log, though it is told nothing any more: %s",
    async (what) => {
      const cell = new ShrinkingCell(4, { shards: 1 });
      await cell.startAll();
      const leaving = [1, 2, 3].find((number) => number !== cell.leader) as number;
      const { metadataGroup } = cell.host(cell.leader).up;
      const voters = metadataGroup?.configuration.voters ?? [];
      const others = voters.filter((member) => nodeOf(member) !== leaving);
      // Taken out of the cell at a moment at which it leads the log, or is about to.
      cell.host(leaving).up.logGroup?.transferLeadership(cell.host(leaving).up.member);
      await cell.until(() => cell.host(leaving).up.logGroup?.leadership.role === "leader");
      cell.passes = (_, to, frame) => to !== leaving || !isOfMetadata(frame);
      await cell.ended(metadataGroup?.changeMembers(others, []) ?? Promise.resolve());
      expect(cell.host(leaving).up.logGroup?.leadership.role).toBe("leader");
      expect(await cell.ask(what, leaving)).toBe("true");
      expect(cell.host(cell.leader).up.logGroup?.configuration.voters.map(nodeOf)).not.toContain(leaving);
    },
  );

  test("gives up the only log, also if another node leads the cell, as after a switch of the engine", async () => {
    const cell = new ShrinkingCell(3, { shards: 1 });
    await cell.startAll();
    await cell.run(3_000);
    const { leader } = cell;
    const leaving = [1, 2, 3].find((number) => number !== leader) as number;
    const leadsLog = (): boolean => cell.host(leaving).up.logGroup?.leadership.role === "leader";
    cell.host(leader).up.logGroup?.transferLeadership(cell.host(leaving).up.member);
    await cell.until(leadsLog);
    expect(cell.leader).toBe(leader);
    expect(await cell.ask("drain", leaving)).toBe("true");
    await cell.run(5_000);
    expect(leadsLog()).toBe(false);
    expect(cell.leader).not.toBe(leaving);
  });

  test("gives its votes away before it counts as empty", async () => {
    const cell = new ShrinkingCell(4, { shards: 1 }, 3);
    for (const number of [1, 2, 3]) void cell.start(number);
    await cell.until(() => cell.leader !== 0);
    void cell.start(4, true);
    await cell.until(() => cell.host(cell.leader).up.metadataGroup?.configuration.learners.length === 1);
    const leaving = cell.members.find((number) => number !== cell.leader) as number;
    expect(await cell.ask("drain", leaving)).toBe("true");
    const staying = [1, 2, 3, 4].filter((number) => number !== leaving);
    expect(cell.members).toEqual(staying);
    const votersOfLog = cell.host(cell.leader).up.logGroup?.configuration.voters.map(nodeOf);
    expect(votersOfLog?.toSorted((left, right) => left - right)).toEqual(staying);
    // So the others survive another failure.
    cell.crash(leaving);
    cell.crash(staying.find((number) => number !== cell.leader) as number);
    expect(await cell.count(cell.leader, cell.keyOf(0))).toBe("1:1");
  });

  test("gets no vote back when another one joins", async () => {
    const cell = new ShrinkingCell(3, { shards: 1 }, 1);
    void cell.start(1);
    await cell.until(() => cell.leader === 1);
    void cell.start(2, true);
    await cell.until(() => cell.host(1).up.metadataGroup?.configuration.learners.length === 1);
    expect(await cell.ask("drain", 2)).toBe("true");
    void cell.start(3, true);
    await cell.until(() => cell.host(1).up.metadataGroup?.configuration.learners.length === 2);
    await cell.run(10_000);
    expect(cell.members).toEqual([1]);
    expect(await cell.ended(cell.operator().moves.endDrain(2))).toBe("undefined");
    await cell.until(() => cell.members.length === 3);
  });

  test("has to be emptied first", async () => {
    const cell = await cellOfFour();
    const leaving = cell.leader === 4 ? 2 : 4;
    expect(await cell.ask("remove", leaving)).toContain(
      `n${leaving} has a replica of 2 shards; first: quipu cell drain`,
    );
    expect(cell.members).toEqual([1, 2, 3, 4]);
  });

  test("is not the last one: some node has to lead", async () => {
    const cell = new ShrinkingCell(3, { shards: 1 });
    await cell.startAll();
    /** As an operator does, who is sent on when another node leads. */
    const drain = async (node: number): Promise<string> => {
      for (;;) {
        const answer = await cell.ask("drain", node);
        if (!/^false|does not lead/.test(answer)) return answer;
        await cell.until(() => cell.leader !== 0);
      }
    };
    expect(await drain(1)).toBe("true");
    expect(await drain(2)).toBe("true");
    expect(await drain(3)).toContain("n1 and n2 are drained, so no node is left to lead");
    expect(await cell.ended(cell.operator().moves.endDrain(1))).toBe("undefined");
    expect(await drain(3)).toBe("true");
  });

  test("stays if it is given a shard in the same moment", async () => {
    const cell = await cellOfFour();
    const leaving = [1, 3].find((number) => number !== cell.leader) as number;
    await cell.ask("drain", leaving);
    const { departures, moves } = cell.operator();
    await cell.ended(moves.endDrain(leaving));
    const untilMs = cell.clock.monotonicMs() + 30_000;
    const move = moves.move(1, [leaving], untilMs);
    const removal = departures.remove(leaving, untilMs);
    expect(await cell.ended(removal)).toContain(`n${leaving} has a replica of shard 1; first: quipu cell drain`);
    expect(await cell.ended(move)).toBe("undefined");
    expect(cell.members).toContain(leaving);
  });
});

test("a move says that it waits for a node that has died, and the shard can be moved elsewhere", async () => {
  const cell = await cellOfFour();
  const [shard, target, before] = cell.leader === 1 ? [2, 3, [1, 2, 4]] : [1, 1, [2, 3, 4]];
  const move = (nodes: readonly number[]): Promise<string> =>
    cell.ended(cell.operator().moves.move(shard, nodes, cell.clock.monotonicMs() + 20_000));
  cell.crash(target);
  // The cell has not noticed yet.
  expect(await move([target, 2, 4])).toContain(`n${target} cannot be reached; start it, or move the shard`);
  expect(await move(before)).toBe("undefined");
});

test("no shard moves to a node that is marked to leave, whoever has placed it there", async () => {
  const cell = await cellOfFour();
  const key = cell.keyOf(1);
  await cell.count(1, key);
  const marked = cell.operator().moves.beginDrain(1);
  expect(await cell.ended(marked)).toBe("undefined");
  const cellNodes = [1, 2, 3, 4];
  const request = { nodes: [1], cellNodes, reason: "a planner that has not heard of it", nowMs: 1 };
  const placements = cell.host(2).up.placements;
  await cell.ended(placements?.change(1, (present) => place(present, request)) ?? Promise.resolve());
  await cell.run(20_000);
  expect(cell.placement(1)).toMatchObject({ nodes: [1], isCopied: false, leaving: [2, 3, 4] });
  cell.crash(1);
  expect(await cell.count(2, key)).toBe("1:2");
});
