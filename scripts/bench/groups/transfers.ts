/**
 * Groups `transfers`, `payments` and `transfers-others`: 64 callers move money between two of 1,000 accounts. Three shards
 * beside etcd's transactions and PostgreSQL with a synchronous replica; a single process beside redis' MULTI.
 */
import { interleaved } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { startEtcd, startRedisWithReplicas, startPostgresWithReplica } from "../peers/services.ts";
import { type BenchOptions, heading, row } from "../report.ts";
import { runTransfers, type TransferLoad } from "../transfers/run-transfers.ts";

const secondsPerRun = 4;
const shards = 3;
/** The scale of the warm-up run, which sets its duration. */
const warmUpScale = 8;

async function perSecond(load: TransferLoad, { scale }: Pick<BenchOptions, "scale">): Promise<number> {
  return (await runTransfers(load, secondsPerRun * scale)).perSecond;
}

/** A row of the table, with what its load changes of the usual one. */
type Variant = readonly [what: string, load: Partial<TransferLoad>, target: string];

export async function benchmarkTransfers(options: BenchOptions): Promise<void> {
  await compare({ client: "postgres", peer: await startPostgresWithReplica() }, options, [
    ["accounts on all shards", {}, "≥ 1.5"],
    ["accounts on all shards, with ioredis and MULTI", { client: "redis" }, "≥ 1.2"],
    ["all accounts on one shard", { tag: "{one}" }, "≥ 30k/s"],
  ]);
}

export async function benchmarkPayments(options: BenchOptions): Promise<void> {
  await compare({ client: "postgres", peer: await startPostgresWithReplica(), arePayments: true }, options, [
    ["own idempotency keys, a tenth refused, zipfian accounts", {}, "≥ 1.5"],
  ]);
}

export async function benchmarkOtherTransfers(options: BenchOptions): Promise<void> {
  await compare({ client: "etcd", peer: await startEtcd() }, options, [["accounts on all shards", {}, "≥ 5"]]);
  await besideMulti(options);
}

/** Stops the other store afterwards. */
async function compare(theirs: TransferLoad, options: BenchOptions, variants: readonly Variant[]): Promise<void> {
  let cluster: QuipuCluster | undefined;
  try {
    cluster = await startCluster(options.nodes, undefined, shards);
    const ours: TransferLoad = { ...theirs, client: "sdk", peer: cluster };
    // Only Quipu needs this warm-up: a cross-shard transfer runs much code on three nodes, which Node.js has to compile
    // first.
    await perSecond(ours, { scale: warmUpScale });
    heading(
      `Transfers between two of 1,000 accounts on ${cluster.name}, ${shards} shards, 64 callers`,
      theirs.peer.name,
    );
    for (const [what, load, target] of variants) {
      const summary = await interleaved(
        options.pairs,
        () => perSecond({ ...ours, ...load }, options),
        () => perSecond(theirs, options),
      );
      row(what, summary, target);
    }
  } finally {
    await cluster?.stop();
    await theirs.peer.stop();
  }
}

async function besideMulti(options: BenchOptions): Promise<void> {
  const single = await startCluster(1);
  const redis = await startRedisWithReplicas(0);
  try {
    heading("Transfers on a single process, 64 callers", "redis MULTI, AOF always");
    const summary = await interleaved(
      options.pairs,
      () => perSecond({ client: "sdk", peer: single }, options),
      () => perSecond({ client: "redis", peer: redis }, options),
    );
    row("1,000 accounts", summary, "≥ 1");
  } finally {
    await single.stop();
    await redis.stop();
  }
}
