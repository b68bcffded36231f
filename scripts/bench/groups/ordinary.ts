/**
 * Groups `ordinary`, `ordinary-idle` and `ordinary-slow-disk`: what three nodes with one shard cost at the rates of an
 * ordinary day. The other groups run at full load, where batches hide the cost of a record.
 *
 * A system that waits for its turn stays idle, and isn't suspended. A cluster takes a suspension for trouble, and would
 * spend the next half minute watching for more.
 */
import { setTimeout as pause } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { TemporaryDirectory } from "@quipu/processes";
import { startBareCluster } from "../bare-cluster.ts";
import { checkoutsOf } from "../checkouts.ts";
import type { CountingClient } from "../clients/counting-client.ts";
import { chooser } from "../clients/key-choice.ts";
import { openPostgres } from "../clients/postgres.ts";
import { openQuipu } from "../clients/quipu.ts";
import { ConnectionPool, incrCommand } from "../fixed-rate.ts";
import { spread, type UndisturbedRounds, undisturbedRounds } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startEtcd, startPostgresWithReplica } from "../peers/services.ts";
import { ownCpuSecondsOf, residentMegabytes } from "../process-usage.ts";
import { type BenchOptions, print, verdict, withRange } from "../report.ts";
import { prepareSlowSyncs } from "../slow-syncs.ts";

const connections = 60;
const keyCount = 100_000;
const slowSyncMs = 2;
/** The interval of checkpoints, so that every run has one. */
const secondsPerRun = 5;
/** Linux counts processor time in hundredths of a second, of which a few additions take only some. */
const secondsPerQuietRun = 10;
/** The connections open, and the system that ran before comes to rest. */
const leadInSeconds = 1;
/** V8 collects the garbage of the load within two minutes. */
const idleLeadInSeconds = 120;
/** The interval at which a log of one segment is scrubbed. That is the rarest periodic work. */
const idleSeconds = 120;
const warmUpPerSecond = 3000;
/** Quipu has far more code for V8 to compile than the bare program, and is alert for half a minute after its start. */
const warmUpSeconds = { quipu: 60, bare: 5 };
/** A single caller needs `warmUpSeconds` for the few thousand calls after which V8 has compiled the client's code. */
const oneCaller = { keys: 1_000, warmUpSeconds: 8, secondsPerRun: 2 };

const columns = {
  cores: { title: "cores", digits: 3 },
  megabytes: { title: "memory, MB", digits: 0 },
  p50Ms: { title: "p50, ms", digits: 2 },
  p99Ms: { title: "p99, ms", digits: 2 },
} as const;

/** The figures of all processes of a system together. */
type Run = Readonly<Record<keyof typeof columns, number>>;

/** The figures to print, each with the highest ratio that is our goal, if there is one. */
type Targets = readonly (readonly [figure: keyof Run, ratioMax?: number])[];

/** A cluster of Quipu. PostgreSQL's own processes don't count toward its figures. */
interface Subject {
  readonly cluster: Peer;
  /** Follows the load in its rows. */
  readonly suffix: string;
  readonly isOnPostgres: boolean;
}

/** Waits for a system to start. It is stopped at the end of the group. */
type Keep = (starting: Promise<Peer>) => Promise<Peer>;

export function benchmarkOrdinary(options: BenchOptions): Promise<void> {
  return withSystems(async (keep) => {
    const { pairs, scale } = options;
    const postgres = await keep(startPostgresWithReplica());
    const onPostgres = await startOnPostgres(keep, postgres, options);
    const subjects = [...(await startBuiltIn(keep, options)), ...onPostgres];
    const bare = await keep(startBareCluster());
    await warmUp(subjects, warmUpSeconds.quipu * scale);
    await measure(bare, warmUpPerSecond, warmUpSeconds.bare * scale);

    printHead();
    const compare = async (perSecond: number, targetsOf: (subject: Subject) => Targets): Promise<void> => {
      const measured = await inTurns(subjects, bare, perSecond, options);
      printRows(loadOf(perSecond), subjects, bare.name, measured, targetsOf);
    };
    await compare(2000, () => [["cores", 1.6], ["p50Ms"], ["p99Ms"]]);
    await compare(200, ({ isOnPostgres }) => [
      ["cores", 1.7],
      isOnPostgres ? ["p50Ms"] : ["p50Ms", 1.4],
      isOnPostgres ? ["p99Ms"] : ["p99Ms", 2],
      ["megabytes", 2.5],
    ]);

    // At 5 a second, the floor uses so little processor time that its figure is rough. So the goal refers to 200.
    const quiet = await undisturbedRounds(pairs, [
      ...subjects.map((subject) => () => measure(subject.cluster, 5, secondsPerQuietRun * scale)),
      () => measure(bare, 5, secondsPerQuietRun * scale),
      () => measure(bare, 200, secondsPerRun * scale),
    ]);
    const atSameRate = { ...quiet, rounds: quiet.rounds.map((round) => round.slice(0, -1)) };
    printRows(loadOf(5), subjects, bare.name, atSameRate, () => [["cores"]]);
    printRows(loadOf(5), subjects, `${bare.name} at 200/s`, quiet, () => [["cores", 0.2]]);

    await compareOneCaller(onPostgres, postgres, options);
  });
}

/** Idle systems hardly disturb each other, so they are measured at the same time. */
export function benchmarkIdle(options: BenchOptions): Promise<void> {
  return withSystems(async (keep) => {
    const { pairs, scale } = options;
    const subjects = await startBuiltIn(keep, options);
    const etcd = await keep(startEtcd());
    await warmUp(subjects, warmUpSeconds.quipu * scale);
    await pause(idleLeadInSeconds * scale * 1000);

    const idle = (peer: Peer): Promise<Run> => usageDuring(peer, () => pause(idleSeconds * scale * 1000, []));
    const peers = [...subjects.map(({ cluster }) => cluster), etcd];
    const measured = await undisturbedRounds(pairs, [() => Promise.all(peers.map(idle))]);
    const rounds = measured.rounds.map((round) => round.flat());
    printHead("Three idle nodes");
    printRows("idle", subjects, etcd.name, { ...measured, rounds }, () => [["cores"]]);
  });
}

export async function benchmarkSlowDisk(options: BenchOptions): Promise<void> {
  const directory = new TemporaryDirectory("bench");
  const environment = prepareSlowSyncs(directory.path, slowSyncMs);
  try {
    await withSystems(async (keep) => {
      const subjects = await startBuiltIn(keep, options, environment);
      const bare = await keep(startBareCluster("pooled", environment));
      await warmUp(subjects, warmUpSeconds.quipu * options.scale);
      await measure(bare, warmUpPerSecond, warmUpSeconds.bare * options.scale);

      printHead(`Three nodes whose syncs are ${slowSyncMs} ms slower`);
      for (const perSecond of [2000, 200]) {
        const measured = await inTurns(subjects, bare, perSecond, options);
        printRows(loadOf(perSecond), subjects, bare.name, measured, () => [["cores"], ["p50Ms", 1.5], ["p99Ms", 2]]);
      }
    });
  } finally {
    directory.remove();
  }
}

async function withSystems(benchmark: (keep: Keep) => Promise<void>): Promise<void> {
  const peers: Peer[] = [];
  try {
    await benchmark(async (starting) => {
      const peer = await starting;
      peers.push(peer);
      return peer;
    });
  } finally {
    // A cluster stops before its datastore.
    for (const peer of peers.toReversed()) await peer.stop();
  }
}

async function startBuiltIn(
  keep: Keep,
  options: BenchOptions,
  environment: Readonly<Record<string, string>> = {},
): Promise<readonly Subject[]> {
  const subjects: Subject[] = [];
  for (const { suffix, launch } of checkoutsOf(options)) {
    const cluster = await keep(startCluster(3, undefined, 1, [], { ...launch, environment }));
    subjects.push({ cluster, suffix, isOnPostgres: false });
  }
  return subjects;
}

async function startOnPostgres(keep: Keep, { ports }: Peer, options: BenchOptions): Promise<readonly Subject[]> {
  const subjects: Subject[] = [];
  for (const { suffix, launch } of checkoutsOf(options)) {
    const engine = { name: "postgresql", ports, schema: `quipu${subjects.length}` } as const;
    const cluster = await keep(startCluster(3, engine, 1, [], launch));
    subjects.push({ cluster, suffix: `, on PostgreSQL${suffix}`, isOnPostgres: true });
  }
  return subjects;
}

/** Two clusters at this rate fill two cores. With more, nodes would starve, and be taken for sick. */
async function warmUp(subjects: readonly Subject[], seconds: number): Promise<void> {
  for (let first = 0; first < subjects.length; first += 2)
    await Promise.all(
      subjects.slice(first, first + 2).map(({ cluster }) => measure(cluster, warmUpPerSecond, seconds)),
    );
}

function inTurns(
  subjects: readonly Subject[],
  floor: Peer,
  perSecond: number,
  { pairs, scale }: BenchOptions,
): Promise<UndisturbedRounds<Run>> {
  const peers = [...subjects.map(({ cluster }) => cluster), floor];
  return undisturbedRounds(
    pairs,
    peers.map((peer) => () => measure(peer, perSecond, secondsPerRun * scale)),
  );
}

const random = new SeededRandom(7);

async function measure(peer: Peer, perSecond: number, seconds: number): Promise<Run> {
  const pool = new ConnectionPool(peer.ports, connections, () => incrCommand(`c:${random.below(keyCount)}`));
  try {
    await pool.run(perSecond, leadInSeconds);
    return await usageDuring(peer, () => pool.run(perSecond, seconds));
  } finally {
    pool.close();
  }
}

/** Compares the SDK with one statement on the same database. */
async function compareOneCaller(subjects: readonly Subject[], postgres: Peer, options: BenchOptions): Promise<void> {
  const { pairs, scale } = options;
  const callers: { readonly peer: Peer; readonly client: CountingClient }[] = [];
  try {
    for (const { cluster } of subjects) callers.push({ peer: cluster, client: await openQuipu(cluster.ports) });
    callers.push({ peer: postgres, client: await openPostgres(postgres.ports) });
    for (const { client } of callers) await callInSequence(client, oneCaller.warmUpSeconds * scale);
    const runs = callers.map(
      ({ peer, client }) =>
        () =>
          usageDuring(peer, () => callInSequence(client, oneCaller.secondsPerRun * scale)),
    );
    printRows("one caller", subjects, "one UPDATE", await undisturbedRounds(pairs, runs), () => [["p50Ms", 1.8]]);
  } finally {
    for (const { client } of callers) await client.close();
  }
}

/** Resolves to the sorted latencies. */
async function callInSequence(client: CountingClient, seconds: number): Promise<readonly number[]> {
  const choose = chooser("zipf", oneCaller.keys, random);
  const latenciesMs: number[] = [];
  const endMs = performance.now() + seconds * 1000;
  while (performance.now() < endMs) {
    const startMs = performance.now();
    await client.increment(`alone:${choose()}`);
    latenciesMs.push(performance.now() - startMs);
  }
  return latenciesMs.sort((left, right) => left - right);
}

/** `load` resolves to the sorted latencies of its requests. */
async function usageDuring(peer: Peer, load: () => Promise<ArrayLike<number>>): Promise<Run> {
  const cpuSecondsBefore = ownCpuSecondsOf(peer.pids());
  const startMs = performance.now();
  const latenciesMs = await load();
  const cores = (1000 * (ownCpuSecondsOf(peer.pids()) - cpuSecondsBefore)) / (performance.now() - startMs);
  const megabytes = (await Promise.all(peer.pids().map(residentMegabytes))).reduce((sum, each) => sum + each);
  const quantile = (share: number): number => latenciesMs[Math.floor(latenciesMs.length * share)] ?? Number.NaN;
  return { cores, megabytes, p50Ms: quantile(0.5), p99Ms: quantile(0.99) };
}

function loadOf(perSecond: number): string {
  return `${perSecond.toLocaleString("en")} increments/s`;
}

function printHead(title = "Three nodes"): void {
  print(`\n### ${title}\n`);
  print(
    "| load | metric | Quipu | compared with | baseline | ratio | target | max. CPU steal, cores | rounds repeated |",
  );
  print("|---|---|--:|---|--:|--:|--:|--:|--:|");
}

/** Each round has a run of each subject, and then one of the baseline. */
function printRows(
  load: string,
  subjects: readonly Subject[],
  baseline: string,
  { rounds, stolenCores, repeated }: UndisturbedRounds<Run>,
  targetsOf: (subject: Subject) => Targets,
): void {
  for (const [at, subject] of subjects.entries()) {
    for (const [figure, ratioMax] of targetsOf(subject)) {
      const { title, digits } = columns[figure];
      const ours = (round: readonly Run[]): number => round[at]?.[figure] ?? Number.NaN;
      const theirs = (round: readonly Run[]): number => round.at(-1)?.[figure] ?? Number.NaN;
      const ratio = spread(rounds.map((round) => ours(round) / theirs(round)));
      const cells = [
        `${load}${subject.suffix}`,
        title,
        withRange(spread(rounds.map(ours)), digits),
        baseline,
        withRange(spread(rounds.map(theirs)), digits),
        withRange(ratio, 2),
        ratioMax === undefined ? "–" : verdict(ratio.median, ratioMax),
        stolenCores.toFixed(2),
        repeated,
      ];
      print(`| ${cells.join(" | ")} |`);
    }
  }
}
