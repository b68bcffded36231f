/** Groups that have nothing to do sleep together, wake for whatever is asked of them, and miss nothing. */
import { memberOf } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { encodeGroupParameters } from "../src/mod.ts";
import type { AnyGroup } from "../src/engines/group/group.ts";
import { bothEngines, bytesOf, type CellOptions, Reading, TestCell } from "./group-harness.ts";

/** 0.5 s above the shortest election timeout. */
const settings = { sleepAfterTicks: 20 };

function sleeps(cell: TestCell, member: number): boolean {
  return (cell.group(member as never) as AnyGroup).sleep.isAsleep;
}

const sleeping = (cell: TestCell): readonly boolean[] => [...cell.nodes.keys()].map((member) => sleeps(cell, member));

async function sleepingCell(options: CellOptions): Promise<TestCell> {
  const cell = await TestCell.open({ settings, ...options });
  const leader = await cell.untilLeader();
  await cell.until(cell.node(leader).log.append([bytesOf("before")]));
  await cell.until(() => sleeping(cell).every(Boolean));
  return cell;
}

const ends = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "ok",
    (error: { readonly code: string }) => error.code,
  );

describe.each(bothEngines)("%s:", (engine) => {
  test("all members fall asleep, and stay so: same leader, same term, nothing but pulses on the network", async () => {
    const cell = await sleepingCell({ engine });
    const before = cell.group(cell.follower()).inspect();
    const sent = cell.framesSent;
    await cell.forMs(60_000);
    expect(sleeping(cell)).toEqual([true, true, true]);
    expect(cell.group(cell.follower()).inspect()).toEqual(before);
    // Three nodes, two others each; in two ticks of 50 ms a pulse, and a word about whom each hears.
    expect(cell.framesSent - sent).toBeLessThanOrEqual(2 * 3 * 2 * 10 * 60 + 6);
  });

  test("an append on any member is as fast as in a group that is awake, and reaches all members", async () => {
    for (const place of [0, 1, 2]) {
      const cell = await sleepingCell({ engine, seed: place + 1 });
      const { log } = cell.node(cell.founders[place] as never);
      const readings = [...cell.nodes.values()].map((node) => new Reading(node.log));
      const sinceMs = cell.nowMs;
      await cell.until(log.append([bytesOf("x")]));
      expect(cell.nowMs - sinceMs).toBeLessThan(50);
      await cell.until(() => readings.every(({ all }) => all.includes("x")), 500);
      await cell.until(() => sleeping(cell).every(Boolean), 10_000);
    }
  });

  test("a tail on any member covers what was appended", async () => {
    const cell = await sleepingCell({ engine });
    for (const { log } of cell.nodes.values()) {
      const { last } = await cell.until(cell.node(cell.follower()).log.append([bytesOf("y")]));
      await cell.until(() => sleeping(cell).every(Boolean));
      expect((await cell.until(log.tail())).tail).toBe(Number(last) + 1);
    }
  });

  test("a leader that was cut off in its sleep answers no read, whatever the others have written since", async () => {
    const cell = await sleepingCell({ engine });
    const leader = await cell.untilLeader();
    cell.isolate(leader);
    const others = [...cell.nodes.keys()].filter((member) => member !== leader);
    const stale = ends(cell.node(leader).log.tail());
    await cell.until(() => cell.leader() !== leader && cell.leader() !== undefined);
    await cell.until(cell.node(others[0] as never).log.append([bytesOf("since")]));
    expect(await cell.until(stale)).toBe("NOQUORUM");
  });

  test("a leader's death is noticed in sleep, and the others elect another within seconds", async () => {
    const cell = await sleepingCell({ engine });
    const leader = await cell.untilLeader();
    cell.crash(leader);
    await cell.until(() => cell.leader() !== undefined && cell.leader() !== leader, 5_000);
  });

  test("a leader that returns before its absence is noticed finds the others awake", async () => {
    const cell = await sleepingCell({ engine });
    await cell.restart(await cell.untilLeader());
    await cell.until(() => cell.leader() !== undefined, 5_000);
    await cell.until(ends(cell.node(cell.follower()).log.append([bytesOf("z")])));
    await cell.until(() => sleeping(cell).every(Boolean), 10_000);
  });

  test("a sleeping leader reports that a member has failed, so that no operator relies on it", async () => {
    const cell = await sleepingCell({ engine });
    const leader = await cell.untilLeader();
    const dead = cell.follower();
    const isActive = (): boolean | undefined =>
      cell
        .group(leader)
        .inspect()
        .progress.find(({ member }) => member === dead)?.active;
    expect(isActive()).toBe(true);
    cell.crash(dead);
    await cell.until(() => isActive() === false, 2_000);
    expect(sleeps(cell, leader)).toBe(true);
  });

  test("with one member dead the others sleep; it gets what it missed when it is back", async () => {
    const cell = await sleepingCell({ engine });
    const follower = cell.follower();
    const leader = await cell.untilLeader();
    cell.isolate(follower);
    await cell.forMs(2_000);
    await cell.until(cell.node(leader).log.append([bytesOf("missed")]));
    await cell.until(() => sleeps(cell, leader), 10_000);
    cell.heal();
    const reading = new Reading(cell.node(follower).log);
    await cell.until(() => reading.all.includes("missed"), 5_000);
    await cell.until(() => sleeping(cell).every(Boolean), 20_000);
  });

  test("no member sleeps while one lacks entries", async () => {
    const cell = await sleepingCell({ engine });
    const follower = cell.follower();
    // Its disk answers no more.
    cell.node(follower).wal.write = () => undefined;
    await cell.until(cell.node(await cell.untilLeader()).log.append([bytesOf("x")]));
    await cell.forMs(20_000);
    expect(sleeping(cell)).toEqual([false, false, false]);
  });
});

test("the groups of a node that is gone wake one after another", async () => {
  const cell = await TestCell.open({ settings: { ...settings, wakesPerTick: 1 } });
  for (let group = 2; group <= 12; group++) {
    const parameters = encodeGroupParameters({ group, members: cell.founders });
    for (const member of cell.founders) await cell.openGroup(member, "raft", parameters);
  }
  const groupsOf = (member: number): readonly AnyGroup[] =>
    cell.node(member as never).engines.groups() as readonly AnyGroup[];
  const all = (): readonly AnyGroup[] => cell.founders.flatMap((member) => groupsOf(member));
  await cell.until(() => all().every(({ sleep }) => sleep.isAsleep));
  const leader = memberOf(1, 0);
  const elsewhere = (): readonly AnyGroup[] =>
    all().filter(({ leadership: { role, leader: known } }) => role === "leader" && known !== leader);
  while (elsewhere().length > 0) {
    for (const group of elsewhere()) group.transferLeadership(leader);
    await cell.forMs(1000);
  }
  await cell.until(() => all().every(({ sleep, leadership }) => sleep.isAsleep && leadership.leader === leader));
  cell.crash(leader);
  const [left] = [...cell.nodes.keys()];
  const awake = (): number => groupsOf(left as number).filter(({ sleep }) => !sleep.isAsleep).length;
  await cell.until(() => awake() > 0);
  expect(awake()).toBeLessThanOrEqual(2);
  await cell.until(() => groupsOf(left as number).every(({ leadership }) => leadership.leader !== leader), 10_000);
  expect(cell.node(left as never).fatal).toEqual([]);
});
