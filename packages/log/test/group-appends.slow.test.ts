/** Appends and tails of a consensus group on any member: forwarding, changes of the leader, isolation. */
import type { LogIndex, Term } from "@quipu/consensus";
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import type { GroupEngine } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { Appends } from "../src/engines/group/appends.ts";
import type { Delivery } from "../src/engines/group/delivery.ts";
import type { Answer, GroupHost } from "../src/engines/group/group-host.ts";
import { groupSettings } from "../src/engines/group/settings.ts";
import { at, bothEngines, bytesOf, type ClusterOptions, Reading, TestCluster } from "./group-harness.ts";

const outcome = (append: Promise<unknown>): Promise<string> =>
  append.then(
    () => "ok",
    (error: unknown) => (error instanceof QuipuError ? `${error.code} ${error.outcome}` : String(error)),
  );

/** Checks that every acknowledged text is in the log once, in call order, and no refused one is. */
function check(texts: readonly string[], outcomes: ReadonlyMap<string, string>): void {
  for (const [text, end] of outcomes) {
    const times = texts.filter((one) => one === text).length;
    if (end === "ok") expect(times, `${text} was acknowledged`).toBe(1);
    else if (end.endsWith("definite")) expect(times, `${text}: ${end}`).toBe(0);
    else expect(times, `${text}: ${end}`).toBeLessThanOrEqual(1);
  }
  const order = [...outcomes.keys()].filter((text) => texts.includes(text));
  expect(texts.filter((text) => outcomes.has(text))).toEqual(order);
}

async function openAt(options: ClusterOptions): Promise<TestCluster> {
  const cluster = await TestCluster.open(options);
  await cluster.untilLeader();
  return cluster;
}

/** Appends `count` records at `member` as fast as it takes them, with time passing between. */
async function appendMany(
  cluster: TestCluster,
  member: number,
  count: number,
  between: (i: number) => Promise<void>,
): Promise<Map<string, string>> {
  const { log } = cluster.node(member as never);
  const ends: [string, Promise<string>][] = [];
  for (let i = 0; i < count; i++) {
    const text = `${member}-${i}`;
    ends.push([text, outcome(log.append([bytesOf(text)]))]);
    await between(i);
  }
  const outcomes = new Map<string, string>();
  for (const [text, end] of ends) outcomes.set(text, await cluster.until(end));
  return outcomes;
}

describe.each(bothEngines)("%s:", (engine) => {
  describe("forwarding", () => {
    test.each(sample([2, 3, 4, 5]))(
      "loss, repetition and reordering change neither order nor number (seed %i)",
      async (seed) => {
        const cluster = await openAt({ engine, seed, lossPercent: 10, repeatPercent: 20, delayMsMax: 40 });
        const member = cluster.follower();
        const reading = new Reading(cluster.node(member).log);
        // The losses may cause an election, which leaves a whole window of appends in doubt.
        const outcomes = await appendMany(cluster, member, 300, () => cluster.step());
        check(reading.all, outcomes);
        expect([...outcomes.values()].filter((end) => end === "ok").length).toBeGreaterThan(200);
      },
    );

    test("without loss every append of every member is acknowledged, and all read the same", async () => {
      const cluster = await openAt({ engine, seed: 5, delayMsMax: 10, repeatPercent: 30 });
      const readings = [...cluster.nodes.values()].map(({ log }) => new Reading(log));
      const all = await Promise.all(
        [...cluster.nodes.keys()]
          .map((member) =>
            Promise.all(
              Array.from({ length: 100 }, (_, i) =>
                outcome(cluster.node(member).log.append([bytesOf(`${member}-${i}`)])),
              ),
            ),
          )
          .map((ends) => cluster.until(ends)),
      );
      expect(new Set(all.flat())).toEqual(new Set(["ok"]));
      await cluster.forMs(500);
      for (const { all: texts } of readings) {
        expect(texts).toEqual(readings[0]?.all);
        expect(texts.length).toBe(300);
      }
    });

    test("no leader: appends wait a bounded time, then are surely not taken", async () => {
      const cluster = await openAt({ engine, seed: 6 });
      const member = cluster.follower();
      for (const other of [...cluster.nodes.keys()]) if (other !== member) cluster.crash(other);
      // Let messages in flight arrive: a leader may be heard once more.
      await cluster.forMs(100);
      await cluster.until(() => cluster.group(member).inspect().leader === undefined);
      const end = outcome(cluster.node(member).log.append([bytesOf("x")]));
      expect(await cluster.until(end)).toBe("NOQUORUM definite");
    });

    test("what is beyond the limits is refused at once", async () => {
      const cluster = await openAt({ engine, seed: 7, settings: { appendsMax: 3 } });
      const { log } = cluster.node(cluster.follower());
      const ends = [1, 2, 3, 4].map((i) => outcome(log.append([bytesOf(`${i}`)])));
      expect(await cluster.until(Promise.all(ends))).toEqual(["ok", "ok", "ok", "OVERLOADED definite"]);
      expect(await outcome(log.append([new Uint8Array(70_000)]))).toBe("VALUE_TOO_LARGE definite");
    });
  });

  describe("changes of the leader with appends in progress", () => {
    test.each(sample([11, 12, 13, 14, 15, 16]))("isolation and crashes (seed %i)", async (seed) => {
      const cluster = await openAt({ engine, seed, lossPercent: 3, repeatPercent: 10, delayMsMax: 15 });
      const { member } = cluster.node(cluster.follower());
      const outcomes = await appendMany(cluster, member, 120, async (i) => {
        await cluster.step();
        const leader = cluster.leader();
        if (i === 40 && leader !== undefined && leader !== member) cluster.isolate(leader);
        if (i === 70) {
          await cluster.untilLeader();
          cluster.heal();
        }
        if (i === 90 && leader !== undefined) cluster.group(leader).transferLeadership(member);
      });
      cluster.heal();
      await cluster.untilLeader();
      const tail = await cluster.until(cluster.node(member).log.tail());
      const reading = new Reading(cluster.node(member).log);
      await cluster.until(() => Math.max(0, ...reading.texts.keys()) >= tail.tail - 1);
      check(reading.all, outcomes);
      await cluster.forMs(3000);
      for (const { log, fatal } of cluster.nodes.values()) {
        const other = new Reading(log);
        await cluster.forMs(50);
        expect(other.all).toEqual(reading.all);
        expect(fatal).toEqual([]);
      }
    });

    test("leadership that is handed over loses nothing, and the old leader's appends go on", async () => {
      const cluster = await openAt({ engine, seed: 17, delayMsMax: 5 });
      const old = await cluster.untilLeader();
      const next = cluster.follower();
      const outcomes = await appendMany(cluster, old, 60, async (i) => {
        if (i % 4 === 0) await cluster.step();
        if (i === 20) cluster.group(old).transferLeadership(next);
      });
      await cluster.until(() => cluster.leader() === next);
      const reading = new Reading(cluster.node(old).log);
      await cluster.forMs(1000);
      check(reading.all, outcomes);
      const ends = [...outcomes.values()];
      expect(ends.filter((end) => end === "ok").length).toBeGreaterThanOrEqual(50);
    });

    test("every member names a leader throughout a hand-over, but not for long if it fails", async () => {
      const cluster = await openAt({ engine, seed: 17, delayMsMax: 30 });
      const old = await cluster.untilLeader();
      const next = cluster.follower();
      const groups = [...cluster.nodes.keys()].map((member) => cluster.group(member));
      await cluster.until(() => groups.every(({ leadership }) => leadership.leader === old));
      const named = new Set<number | undefined>();
      cluster.group(old).transferLeadership(next);
      await cluster.until(() => {
        for (const { namedLeadership } of groups) named.add(namedLeadership.leader);
        return groups.every(({ leadership }) => leadership.leader === next);
      });
      expect(named).toEqual(new Set([old, next]));

      cluster.group(next).transferLeadership(old);
      await cluster.until(() => cluster.group(old).leadership.leader === undefined);
      cluster.isolate(old);
      expect(cluster.group(old).namedLeadership.leader).toBe(next);
      await cluster.forMs(600);
      expect(cluster.group(old).namedLeadership.leader).toBeUndefined();
    });

    test("a leader that learns of its successor from a third member still names a leader", async () => {
      const cluster = await openAt({ engine, seed: 17 });
      const old = await cluster.untilLeader();
      const next = cluster.follower();
      await cluster.forMs(100);
      cluster.cut(next, old);
      cluster.group(old).transferLeadership(next);
      await cluster.until(() => cluster.group(old).leadership.role === "follower");
      expect(cluster.group(old).leadership.leader).toBeUndefined();
      expect(cluster.group(old).namedLeadership.leader).toBe(old);
    });

    test("an append of a leader that was deposed is not acknowledged, and not in the log", async () => {
      const cluster = await openAt({ engine, seed: 18 });
      const old = await cluster.untilLeader();
      cluster.isolate(old);
      const end = outcome(cluster.node(old).log.append([bytesOf("lost")]));
      await cluster.until(() => cluster.leader() !== undefined && cluster.leader() !== old);
      const leader = await cluster.untilLeader();
      expect(await cluster.until(outcome(cluster.node(leader).log.append([bytesOf("kept")])))).toBe("ok");
      cluster.heal();
      expect(await cluster.until(end)).toBe("LOG_APPEND_UNKNOWN unknown");
      const reading = new Reading(cluster.node(old).log);
      await cluster.until(() => reading.all.length > 0);
      expect(reading.all).toEqual(["kept"]);
    });
  });

  describe("tail", () => {
    test("on an isolated member it never answers, and ends as a refusal", async () => {
      const cluster = await openAt({ engine, seed: 21 });
      for (const member of [await cluster.untilLeader(), cluster.follower()]) {
        cluster.isolate(member);
        expect(await cluster.until(outcome(cluster.node(member).log.tail()))).toBe("NOQUORUM definite");
        cluster.heal();
        await cluster.untilLeader();
        expect(await cluster.until(outcome(cluster.node(member).log.tail()))).toBe("ok");
      }
    });

    test.each(sample([22, 23, 24]))(
      "covers every acknowledged append of any member, also with message loss (seed %i)",
      async (seed) => {
        const cluster = await openAt({ engine, seed, lossPercent: 5, repeatPercent: 10, delayMsMax: 20 });
        const members = [...cluster.nodes.keys()];
        for (let i = 0; i < 30; i++) {
          const writer = members[i % 3] as (typeof members)[0];
          const reader = members[(i + 1) % 3] as (typeof members)[0];
          const { last } = await cluster.until(cluster.node(writer).log.append([bytesOf(`${i}`)]));
          const reading = new Reading(cluster.node(reader).log);
          const { tail } = await cluster.until(cluster.node(reader).log.tail());
          expect(tail).toBeGreaterThan(last);
          await cluster.step();
          expect(Math.max(...reading.texts.keys())).toBe(tail - 1);
        }
      },
    );

    test("many callers are served by few barriers", async () => {
      const cluster = await openAt({ engine, seed: 25 });
      const { log, hub } = cluster.node(cluster.follower());
      let barriers = 0;
      const send = hub.send.bind(hub);
      hub.send = (to, message) => {
        if (message.type === "barrier") barriers++;
        send(to, message);
      };
      await cluster.until(Promise.all(Array.from({ length: 1000 }, () => log.tail())));
      expect(barriers).toBeLessThan(10);
    });
  });

  test("seal: on any member, beside appends, also with the leader gone; the tail is the same everywhere", async () => {
    const cluster = await openAt({ engine, seed: 31, lossPercent: 5 });
    const old = await cluster.untilLeader();
    const member = cluster.follower();
    await cluster.until(cluster.node(member).log.append([bytesOf("a"), bytesOf("b")]));
    cluster.isolate(old);
    await cluster.until(cluster.node(member).log.seal());
    cluster.heal();
    const tails = [];
    for (const { log } of cluster.nodes.values()) tails.push(await cluster.until(log.tail()));
    expect(new Set(tails.map(({ tail }) => tail)).size).toBe(1);
    expect(tails.every(({ sealed }) => sealed)).toBe(true);
    expect(await cluster.until(outcome(cluster.node(old).log.append([bytesOf("c")])))).toBe("LOG_SEALED definite");
    expect(await cluster.until(cluster.node(old).log.tail())).toEqual({
      tail: lsn((tails[0]?.tail ?? 0) as number),
      sealed: true,
    });
  });
});

describe("an append that another leader did not keep as it was", () => {
  const termOf = (value: number): Term => value as Term;

  /**
   * Returns the outcome of an append of three records, placed at 5..7 in term 3, if the final entries there have these
   * `terms`. With `sealIn`, there is a seal of that term at 4.
   */
  async function settled(engine: GroupEngine, terms: readonly number[], sealIn?: number): Promise<string> {
    const view = { role: "leader", term: termOf(3), leader: undefined } as const;
    const delivery = { delivered: 4, sealedAt: undefined as LogIndex | undefined };
    const host = {
      engine,
      settings: groupSettings,
      nowTicks: 0,
      leadership: view,
      random: new SeededRandom(1),
      run: (job: () => void) => job(),
      ask: (_input: unknown, onAnswer: (answer: Answer) => void) =>
        onAnswer({ type: "proposed", request: 1, term: view.term, first: at(5), last: at(7) }),
      entry: (index: number) => ({ index, term: termOf((index === 4 ? sealIn : terms[index - 5]) ?? 0), kind: "noop" }),
    };
    const appends = new Appends(host as unknown as GroupHost, delivery as unknown as Delivery);
    const end = outcome(appends.append([bytesOf("a"), bytesOf("b"), bytesOf("c")]));
    if (sealIn === undefined) delivery.delivered = 7;
    else delivery.sealedAt = at(4);
    appends.onDelivered();
    return end;
  }

  test("is not acknowledged: in Multi-Paxos each slot is chosen by itself", async () => {
    for (const terms of [
      [4, 3, 3],
      [3, 4, 3],
      [3, 3, 4],
    ] as const) {
      expect(await settled("multi-paxos", terms)).toBe("LOG_APPEND_UNKNOWN unknown");
    }
    expect(await settled("multi-paxos", [3, 3, 3])).toBe("ok");
    expect(await settled("raft", [3, 3, 4])).toBe("LOG_APPEND_UNKNOWN unknown");
    expect(await settled("raft", [3, 3, 3])).toBe("ok");
  });

  test.each(bothEngines)("goes to the next segment only if the same leader sealed this one: %s", async (engine) => {
    expect(await settled(engine, [], 3)).toBe("LOG_SEALED definite");
    // That leader may have put later appends before its seal; this one would come after them.
    expect(await settled(engine, [], 4)).toBe("LOG_APPEND_UNKNOWN unknown");
  });
});

test.each(bothEngines)("%s: records that reach the leader together share one sync", async (engine) => {
  const cluster = await openAt({ engine });
  const { log, wal } = cluster.node(await cluster.untilLeader());
  await cluster.until(log.append([bytesOf("first")]));
  const before = wal.durableFrames;
  await cluster.until(Promise.all(["a", "b", "c"].map((text) => log.append([bytesOf(text)]))));
  expect(wal.durableFrames - before).toBe(1);
  cluster.stop();
});
