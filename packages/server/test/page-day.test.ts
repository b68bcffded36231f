/** Tests the data that a node records for its web page: curves in bounded memory, and events. */
import type { NodeStatus } from "@quipu/cluster";
import { type Replica, submit, type WatchedShards, WriteTimes } from "@quipu/shard";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { expect, test } from "vitest";
import type { HistoryDocument } from "../src/history/history-document.ts";
import type { HistoryQuestion } from "../src/history/history-reader.ts";
import { Curve } from "../src/page/curve.ts";
import { Day, eventsBetween } from "../src/page/day.ts";

const hourMs = 3_600_000;
const beginMs = 1_800_000_000_000;

interface HandClock {
  ms: number;
  readonly wallMs: () => number;
  readonly monotonicMs: () => number;
}

function clockAt(ms: number): HandClock {
  const clock = { ms, wallMs: () => clock.ms, monotonicMs: () => clock.ms };
  return clock;
}

function watchedOf(replica: Replica, busy: readonly Uint8Array[] = []): WatchedShards {
  return {
    map: { shardOf: () => 0 },
    machineOf: () => replica.machine,
    busiestKeys: () => busy.map((key) => ({ database: 0, key, share: 1 })),
  } as unknown as WatchedShards;
}

function run(day: Day, clock: HandClock, seconds: number): void {
  for (let second = 0; second < seconds; second++) {
    day.sample(statusOf({}));
    clock.ms += 1_000;
  }
}

const keyOf = (text: string): Uint8Array => new TextEncoder().encode(text);

test("a curve has means of each 10 s for half an hour, of 4 min for a day, and nothing older", () => {
  const curve = new Curve();
  expect(curve.lastAtMs).toBeNull();
  for (let atMs = beginMs; atMs < beginMs + 30 * hourMs; atMs += 5_000)
    curve.add(atMs, [
      [atMs - beginMs, 1],
      [7, 1],
    ]);
  const { points } = curve;
  const lastMs = points.at(-1)?.[0] ?? 0;
  expect(curve.lastAtMs).toBe(lastMs);
  expect(points.length).toBeLessThanOrEqual(540);
  expect(lastMs).toBeGreaterThan(beginMs + 30 * hourMs - 20_000);
  expect(lastMs - (points[0]?.[0] ?? 0)).toBeGreaterThan(23.9 * hourMs);
  expect(lastMs - (points[0]?.[0] ?? 0)).toBeLessThan(24.1 * hourMs);
  const gapsMs = new Set(points.slice(1).map(([atMs], index) => atMs - (points[index]?.[0] ?? 0)));
  // Where the two meet, the gap is shorter.
  expect([...gapsMs].filter((gapMs) => gapMs === 240_000 || gapMs === 10_000)).toHaveLength(2);
  expect(gapsMs.size).toBeLessThanOrEqual(3);
  // Two samples in each step: at its beginning, and 5 s later.
  expect(points.at(-1)).toEqual([lastMs, lastMs - beginMs - 7_500, 7]);
});

test("the time of a write is the mean of all writes, not of seconds; without writes there is none", async () => {
  const writeTimes = new WriteTimes();
  const clock = clockAt(beginMs);
  const day = new Day({ handler: await memoryReplica(), watched: () => undefined, writeTimes, clock });
  for (let second = 0; second < 30; second++) {
    // One write of 8 ms in ten seconds, and ten of 2 ms; none in the last ten.
    const [commands, tookMs] = second === 3 ? [1, 8] : second === 5 ? [10, 2] : [0, 0];
    writeTimes.committed({ openedMs: 0, submittedMs: 0, committedMs: tookMs }, commands);
    day.sample({ ...statusOf({}), shards: [] });
    clock.ms += 1_000;
  }
  const commits = day.load.points.map(([, , , commitMs]) => commitMs);
  expect(commits).toEqual([28 / 11, null]);
});

test("p50 and p99 are those of all writes of a step, and errors are counted per second", async () => {
  const [writeTimes, clock] = [new WriteTimes(), clockAt(beginMs)];
  const errorCount = (): number => (3 * (clock.ms - beginMs)) / 1_000;
  const day = new Day({ handler: await memoryReplica(), watched: () => undefined, writeTimes, errorCount, clock });
  for (const [commands, committedMs] of [
    [980, 2],
    [15, 80],
    [5, 900],
  ] as const) {
    writeTimes.committed({ openedMs: 0, submittedMs: 1, committedMs }, commands);
    run(day, clock, 1);
  }
  run(day, clock, 20);
  const [busy, idle] = day.load.points.map((point) => point.slice(6));
  expect(Math.abs(Number(busy?.[1]) / 2 - 1)).toBeLessThan(0.25);
  expect(Math.abs(Number(busy?.[2]) / 80 - 1)).toBeLessThan(0.25);
  expect(idle).toEqual([3, null, null]);
});

test("the chart of a busy counter begins before somebody looks for it", async () => {
  const replica = await memoryReplica();
  const key = keyOf("mug");
  await submit(replica, { type: "add", database: 0, key, delta: 7 });
  const clock = clockAt(beginMs);
  const day = new Day({ handler: replica, watched: () => watchedOf(replica, [key]), writeTimes: undefined, clock });
  run(day, clock, 25);
  expect(day.counters.curveOf({ database: 0, key }).points.map(([, value]) => value)).toEqual([7, 7]);
});

test("so do the charts of the ten counters with the least left, and of those that have run out, also of new ones", async () => {
  const replica = await memoryReplica();
  const stock = async (name: string, left: number): Promise<void> => {
    const of = { database: 0, key: keyOf(name) };
    await submit(replica, { type: "add", ...of, delta: left });
    await submit(replica, { type: "setKeyRule", ...of, change: { minimum: 0, maximum: null } });
  };
  for (let left = 0; left <= 30; left++) await stock(`stock:${left}`, left);
  const clock = clockAt(beginMs);
  const day = new Day({ handler: replica, watched: () => watchedOf(replica), writeTimes: undefined, clock });
  run(day, clock, 25);
  const pointsOf = (name: string): number => day.counters.curveOf({ database: 0, key: keyOf(name) }).points.length;
  expect(["stock:0", "stock:1", "stock:10", "stock:11", "stock:30"].map(pointsOf)).toEqual([2, 2, 2, 0, 0]);
  await stock("tickets", 3);
  run(day, clock, 90);
  expect(pointsOf("tickets")).toBeGreaterThan(2);
});

/** Answers when the test wants it. */
class HandHistory {
  readonly questions: HistoryQuestion[] = [];
  #answer: (document: HistoryDocument | Error) => void = () => undefined;

  read(question: HistoryQuestion): Promise<HistoryDocument> {
    this.questions.push(question);
    return new Promise((resolve, reject) => {
      this.#answer = (document) => (document instanceof Error ? reject(document) : resolve(document));
    });
  }

  async answer(
    from: number,
    before: string | null,
    changes: readonly (readonly [atMs: number, value: string, operation?: string])[],
  ): Promise<void> {
    const time = (ms: number): string => new Date(ms).toISOString();
    const listed = changes.map(([atMs, value, operation = "add"]) => ({ at: time(atMs), value, operation }));
    this.#answer({ from: time(from), before, changes: listed, omitted: 0 } as unknown as HistoryDocument);
    await new Promise(setImmediate);
  }

  async fail(): Promise<void> {
    this.#answer(new Error("the archive is away"));
    await new Promise(setImmediate);
  }
}

async function archivedDay(): Promise<{ readonly day: Day; readonly clock: HandClock; readonly history: HandHistory }> {
  const replica = await memoryReplica();
  await submit(replica, { type: "add", database: 0, key: keyOf("mug"), delta: 7 });
  const [clock, history] = [clockAt(beginMs), new HandHistory()];
  const day = new Day({ handler: replica, watched: () => watchedOf(replica), writeTimes: undefined, clock, history });
  return { day, clock, history };
}

const mug = { database: 0, key: keyOf("mug") };

test("with an archive, the chart of any counter has the whole last day, and goes on", async () => {
  const { day, clock, history } = await archivedDay();
  expect(day.counters.curveOf(mug)).toMatchObject({ points: [], isReading: true });
  // It is not read twice.
  expect(day.counters.curveOf(mug).isReading).toBe(true);
  run(day, clock, 25);
  await history.answer(beginMs - 100 * hourMs, "50", [
    [beginMs - 12 * hourMs, "20"],
    [beginMs - hourMs / 4, "7"],
  ]);
  run(day, clock, 25);
  const { points, sinceMs, isReading } = day.counters.curveOf(mug);
  expect([sinceMs, isReading, history.questions.length]).toEqual([beginMs - 24 * hourMs, false, 1]);
  const valueAt = (atMs: number): number | null | undefined => points.findLast(([endMs]) => endMs <= atMs)?.[1];
  const hours = [-23.5, -12.5, -11.5, -0.3, -0.2, 0].map((hour) => valueAt(beginMs + hour * hourMs));
  expect(hours).toEqual([50, 50, 20, 20, 7, 7]);
  expect(points.length).toBeLessThanOrEqual(540);
  expect(points.at(-1)?.[0]).toBe(beginMs + 40_000);
  // Without a hole while the archive was read.
  expect(points.slice(-8).map(([atMs]) => atMs - beginMs)).toEqual(
    [-3, -2, -1, 0, 1, 2, 3, 4].map((step) => step * 10_000),
  );
});

test("the chart begins after the last gap in the archive, and says so", async () => {
  const { day, history } = await archivedDay();
  day.counters.curveOf(mug);
  const gapMs = beginMs - 2 * hourMs;
  await history.answer(beginMs - 100 * hourMs, "50", [
    [beginMs - 12 * hourMs, "20"],
    [gapMs, "9", "unknown"],
    [beginMs - hourMs, "7"],
  ]);
  const { points, sinceMs } = day.counters.curveOf(mug);
  expect(sinceMs).toBe(gapMs);
  expect([points[0]?.[1], points.at(-1)?.[1]]).toEqual([9, 7]);
  expect(points[0]?.[0]).toBeGreaterThan(gapMs);
});

test("an archive that cannot be read is asked again a minute later, and the chart has what the node has seen", async () => {
  const { day, clock, history } = await archivedDay();
  day.counters.curveOf(mug);
  await history.fail();
  run(day, clock, 25);
  expect(day.counters.curveOf(mug)).toMatchObject({
    points: [
      [beginMs + 10_000, 7],
      [beginMs + 20_000, 7],
    ],
    sinceMs: beginMs,
    isReading: false,
  });
  expect(history.questions).toHaveLength(1);
  run(day, clock, 60);
  expect(day.counters.curveOf(mug).isReading).toBe(true);
});

interface Cluster {
  readonly engine?: string;
  readonly away?: readonly string[];
  readonly names?: readonly string[];
  readonly leaders?: readonly (string | null)[];
}

function statusOf({ engine = "raft", away = [], names = ["n1", "n2", "n3"], leaders = ["n1"] }: Cluster): NodeStatus {
  const nodes = names.map((name) => {
    return {
      name,
      isReachable: !away.includes(name),
      isReady: !away.includes(name),
      membership: "voter",
      through: null,
    };
  });
  const shards = leaders.map((leader, shard) => ({ shard, leader, replicas: [], move: null }));
  return { ready: true, engine, shards: [], cluster: { name: "n1", nodes, shards } } as unknown as NodeStatus;
}

test.each<[what: string, before: Cluster, after: Cluster, events: readonly string[]]>([
  ["nothing", {}, {}, []],
  ["a leader dies", {}, { away: ["n1"], leaders: ["n2"] }, ["n1 is unreachable", "n2 now leads"]],
  [
    "an election is in progress",
    {},
    { away: ["n1"], leaders: [null] },
    ["n1 is unreachable", "writes are not accepted"],
  ],
  ["a node comes back", { away: ["n3"] }, {}, ["n3 is back"]],
  ["nodes join and leave", {}, { names: ["n1", "n2", "n4"] }, ["n4 joined", "n3 left"]],
  ["a shard is split", { leaders: ["n1", "n2"] }, { leaders: ["n1", "n2", "n2"] }, ["shard 2 was created"]],
  [
    "shards get other leaders",
    { leaders: ["n1", "n1", "n2"] },
    { leaders: ["n3", "n3", "n2"] },
    ["n3 now leads 2 more shards"],
  ],
  ["the engine is switched", {}, { engine: "multi-paxos" }, ["the log moved from raft to multi-paxos"]],
])("events: %s", (_what, before, after, events) => {
  expect(eventsBetween(statusOf(before), statusOf(after))).toEqual(events);
});
