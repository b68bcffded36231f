/**
 * The engines of a node as a whole: creating and discarding groups, their clock, a damaged disk, a reader that throws.
 */
import { bootstrapConfiguration, type LogIndex, type MemberId, term } from "@quipu/consensus";
import { lsn } from "@quipu/core";
import { encodeGroupState } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { startTicks } from "../src/engines/group/ticks.ts";
import { decodeGroupParameters, encodeGroupParameters, type GroupWrite, type Loglet } from "../src/mod.ts";
import { bytesOf, Reading, TestCluster } from "./group-harness.ts";

const first = (cluster: TestCluster): string => encodeGroupParameters({ group: 1, members: cluster.initialMembers });

describe("groups", () => {
  test("several, of both engines, on one write-ahead log and one hub go on beside each other, and come back after a restart", async () => {
    const cluster = await TestCluster.open({ seed: 1 });
    await cluster.untilLeader();
    const parameters = encodeGroupParameters({ group: 2, members: cluster.initialMembers });
    const second = new Map<MemberId, Loglet>();
    for (const member of cluster.initialMembers)
      second.set(member, await cluster.openGroup(member, "multi-paxos", parameters));
    const member = cluster.follower();
    for (let i = 0; i < 5; i++) {
      await cluster.until(cluster.node(member).log.append([bytesOf(`first ${i}`)]));
      await cluster.until((second.get(member) as Loglet).append([bytesOf(`second ${i}`)]));
    }
    expect(
      cluster
        .node(member)
        .engines.groups()
        .map(({ group }) => group),
    ).toEqual([1, 2]);
    const { engines } = await cluster.restart(member);
    expect(engines.made()).toEqual([1, 2]);
    const again = await cluster.openGroup(member, "multi-paxos", parameters);
    const readings = [new Reading(cluster.node(member).log), new Reading(again)];
    await cluster.until(() => readings.every(({ all }) => all.length === 5));
    expect(readings.map(({ all }) => all.at(-1))).toEqual(["first 4", "second 4"]);
  });

  test("opened twice it is one loglet; closed and opened again it has what was there", async () => {
    const cluster = await TestCluster.open({ seed: 2 });
    const member = await cluster.untilLeader();
    const { log } = cluster.node(member);
    expect(await cluster.openGroup(member, "raft", first(cluster))).toBe(log);
    await cluster.until(log.append([bytesOf("a")]));
    const inProgress = log.append([bytesOf("b")]).catch(() => undefined);
    await log.close();
    await inProgress;
    const again = await cluster.openGroup(member, "raft", first(cluster));
    expect(again).not.toBe(log);
    const reading = new Reading(again);
    await cluster.until(() => reading.all.includes("a"));
  });

  test("a group that is given back is gone; its number is not opened again", async () => {
    const cluster = await TestCluster.open({ seed: 2 });
    const member = await cluster.untilLeader();
    const { engines } = cluster.node(member);
    const parameters = encodeGroupParameters({ group: 2, members: cluster.initialMembers });
    await cluster.openGroup(member, "raft", parameters);
    expect(engines.made()).toEqual([1, 2]);
    await cluster.until(engines.raft.discard(parameters));
    await cluster.until(engines.raft.discard(parameters));
    await cluster.until(engines.discardGroup(2));
    expect(engines.made()).toEqual([1]);
    await expect(engines.raft.open(parameters)).rejects.toThrow("was discarded");
  });

  test("parameters that do not decode are refused with LOG_CORRUPT", async () => {
    const cluster = await TestCluster.open({ seed: 2 });
    const { engines } = cluster.node(cluster.follower());
    const texts = [
      "",
      "7",
      "null",
      "{}",
      '{"group":0,"members":[1]}',
      '{"group":1.5,"members":[1]}',
      '{"group":9007199254740992,"members":[1]}',
      '{"group":7}',
      '{"group":7,"members":{}}',
      '{"group":7,"members":[0]}',
      '{"group":7,"members":["1"]}',
      '{"group":7,"members":[2,1]}',
      '{"group":7,"members":[1,1]}',
      '{"group":7,"members":[1],"after":-1}',
      JSON.stringify({ group: 7, members: Array.from({ length: 33 }, (_, i) => i + 1) }),
    ];
    for (const text of texts) {
      expect(() => decodeGroupParameters(text), text).toThrow(
        expect.objectContaining({ code: "LOG_CORRUPT" }) as Error,
      );
      await expect(engines.raft.open(text)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    }
    const full = { group: 7, members: cluster.initialMembers, after: 9 as LogIndex };
    expect(decodeGroupParameters(encodeGroupParameters(full))).toEqual(full);
    expect(encodeGroupParameters({ group: 7, members: cluster.initialMembers })).toBe('{"group":7,"members":[1,2,3]}');
  });

  test("closed: nothing is taken any more, what was in progress ends, a start later finds everything", async () => {
    const cluster = await TestCluster.open({ seed: 3 });
    const { member, engines, log } = cluster.node(cluster.follower());
    await cluster.until(log.append([bytesOf("a")]));
    const reading = new Reading(log);
    const inProgress = log.append([bytesOf("b")]).catch((error: unknown) => error);
    await engines.close();
    expect(await inProgress).toMatchObject({ code: "SHUTTING_DOWN" });
    for (const refused of [log.append([bytesOf("c")]), log.tail(), log.seal()]) {
      await expect(refused).rejects.toMatchObject({ code: "SHUTTING_DOWN", outcome: "definite" });
    }
    await cluster.forMs(500);
    expect(reading.all).toEqual([]);
    expect(engines.groups()).toEqual([]);
    await cluster.restart(member);
    const again = new Reading(cluster.node(member).log);
    await cluster.until(() => again.all.includes("a"));
  });

  test("a reader that throws stops the group, and onFatal is called", async () => {
    const cluster = await TestCluster.open({ seed: 4 });
    const { log, fatal } = cluster.node(cluster.follower());
    log.read(lsn(1), () => {
      throw new Error("a bug above");
    });
    const append = log.append([bytesOf("x")]).catch((error: unknown) => error);
    await cluster.until(() => fatal.length > 0);
    expect(String(fatal[0])).toContain("a bug above");
    expect(await cluster.until(append)).toMatchObject({ code: "SHUTTING_DOWN" });
    expect(fatal.length).toBe(1);
  });
});

test("bytes that are not of this engine are refused with LOG_CORRUPT", async () => {
  const corrupt = { code: "LOG_CORRUPT" };
  const cluster = await TestCluster.open({ seed: 5 });
  const { engines, wal } = cluster.node(cluster.follower());
  const written = (group: number, write: GroupWrite): Promise<void> =>
    cluster.until(new Promise((resolve) => wal.write(group, write, () => resolve())));
  const opened = (group: number): Promise<unknown> =>
    cluster.until(engines.raft.open(encodeGroupParameters({ group, members: cluster.initialMembers })));
  const good = wal.hardState(1) as Uint8Array;
  await written(3, { hardState: Uint8Array.of(1, 9, 9) });
  await expect(opened(3)).rejects.toMatchObject(corrupt);
  await written(4, { hardState: good, records: [Uint8Array.of(77)] });
  await expect(opened(4)).rejects.toMatchObject(corrupt);
  await written(5, { hardState: good, restartAt: 8 });
  await expect(opened(5)).rejects.toMatchObject(corrupt);
  const start = { index: 0 as LogIndex, term: term(0), configuration: bootstrapConfiguration(cluster.initialMembers) };
  const others = encodeGroupState({ engine: "multi-paxos", hardState: { term: term(0), vote: undefined }, start });
  await written(6, { hardState: others });
  await expect(opened(6)).rejects.toMatchObject(corrupt);
  await written(7, { hardState: others, records: [Uint8Array.of(77)] });
  const paxos = engines.multiPaxos.open(encodeGroupParameters({ group: 7, members: cluster.initialMembers }));
  await expect(cluster.until(paxos)).rejects.toMatchObject(corrupt);
});

describe("ticks", () => {
  /** A clock whose timers and turns are run by hand. */
  class HandClock {
    nowMs = 0;
    timer: (() => void) | undefined;
    turn: (() => void) | undefined;
    readonly monotonicMs = (): number => this.nowMs;
    readonly wallMs = (): number => this.nowMs;
    readonly setTimer = (_delayMs: number, callback: () => void): (() => void) => {
      this.timer = callback;
      return () => {
        this.timer = undefined;
      };
    };
    readonly endOfTurn = (callback: () => void): void => {
      this.turn = callback;
    };

    fire(afterMs: number): void {
      this.nowMs += afterMs;
      this.timer?.();
    }

    endTurn(): void {
      const { turn } = this;
      this.turn = undefined;
      turn?.();
    }
  }

  test("one for each timer, behind the input that waits; a late one counts once, a very late one not at all", () => {
    const clock = new HandClock();
    let ticks = 0;
    const running = startTicks(clock, { tickMs: 50, pauseMs: 250 }, () => ticks++);
    clock.fire(50);
    expect(ticks).toBe(0);
    clock.endTurn();
    expect(ticks).toBe(1);
    clock.fire(250);
    clock.endTurn();
    expect(ticks).toBe(2);
    clock.fire(5_000);
    clock.endTurn();
    expect(ticks).toBe(2);
    clock.fire(50);
    clock.endTurn();
    expect(ticks).toBe(3);
    clock.fire(50);
    running.stop();
    clock.endTurn();
    expect([ticks, clock.timer]).toEqual([3, undefined]);
  });
});

test("what a group takes has to fit the frames of the write-ahead log: else the engine does not open", async () => {
  for (const settings of [{ appendBytesMax: 192 * 1024 }, { persistBytesMax: 192 * 1024 }]) {
    await expect(TestCluster.open({ seed: 4, settings })).rejects.toThrow(
      /196608 needs frames of \d+, the log's are 196608/,
    );
  }
  const core = { messageBytesMax: 192 * 1024 };
  await expect(TestCluster.open({ seed: 4, core })).rejects.toThrow(/messageBytesMax 196608 needs frames/);
});
