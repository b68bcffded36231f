/**
 * Group `groups`: the cost of consensus groups. CPU time of three nodes with many idle groups, and appends to twelve
 * groups beside appends to one.
 */
import type { GroupEngine } from "@quipu/protocol";
import { GroupsCluster } from "../groups-cluster.ts";
import { spread } from "../pairs.ts";
import { type BenchOptions, print, thousands, withRange } from "../report.ts";

const engines: readonly GroupEngine[] = ["raft", "multi-paxos"];
const idleGroups = 1000;
/** The wait before measuring idle groups, which quiesce a few seconds after their last work. */
const settleMs = 12_000;
const idleMs = 5_000;
const busyGroups = 12;
const busyCallers = 96;
const busyMs = 3_000;

export async function benchmarkGroups(options: BenchOptions): Promise<void> {
  for (const engine of engines) {
    await idle(engine, options);
    await busy(engine, options);
  }
}

async function idle(engine: GroupEngine, { pairs, scale }: BenchOptions): Promise<void> {
  const cluster = await GroupsCluster.start(idleGroups, engine);
  const ms = idleMs * scale;
  const percents = async (): Promise<readonly number[]> =>
    (await cluster.ask({ type: "idle", ms })).map((answer) => (answer.type === "cpu" ? (100 * answer.cpuMs) / ms : 0));
  try {
    print(`${engine}, ${idleGroups} groups, awake: ${withRange(spread(await percents()), 1)} % of a core per node`);
    await cluster.ask({ type: "idle", ms: settleMs });
    const all: number[] = [];
    for (let round = 0; round < pairs; round++) all.push(...(await percents()));
    print(`${engine}, ${idleGroups} groups, idle: ${withRange(spread(all), 1)} % of a core per node`);
  } finally {
    await cluster.stop();
  }
}

async function busy(engine: GroupEngine, { pairs, scale }: BenchOptions): Promise<void> {
  const cluster = await GroupsCluster.start(busyGroups, engine);
  const rates = new Map<number, number[]>([
    [1, []],
    [busyGroups, []],
  ]);
  const perCpu = new Map<number, number[]>([
    [1, []],
    [busyGroups, []],
  ]);
  const ms = busyMs * scale;
  try {
    for (let round = 0; round <= pairs; round++) {
      for (const groups of [1, busyGroups]) {
        const answers = await cluster.ask({ type: "load", groups, callers: busyCallers, ms });
        let appends = 0;
        let cpuMs = 0;
        for (const answer of answers) {
          if (answer.type !== "load") continue;
          appends += answer.appends;
          cpuMs += answer.cpuMs;
        }
        // The first run is a warm-up.
        if (round === 0) continue;
        rates.get(groups)?.push((appends * 1000) / ms);
        perCpu.get(groups)?.push((appends * 1000) / cpuMs);
      }
    }
    for (const [groups, each] of rates) {
      const cpu = thousands(spread(perCpu.get(groups) ?? []));
      print(`${engine}, ${groups} busy groups: ${thousands(spread(each))} appends/s, ${cpu} per CPU second`);
    }
  } finally {
    await cluster.stop();
  }
}
