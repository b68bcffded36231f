/**
 * Group `transfers`: 64 callers move money between two of 1,000 accounts. Three shards beside etcd's transactions and
 * PostgreSQL with a synchronous replica; a single process beside redis' MULTI.
 */
import { interleaved } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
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

export async function benchmarkTransfers(options: BenchOptions): Promise<void> {
  const cluster = await startCluster(options.nodes, undefined, shards);
  const ours: TransferLoad = { client: "sdk", peer: cluster };
  try {
    // Only Quipu needs this warm-up: a cross-shard transfer runs much code on three nodes, which Node.js has to compile
    // first.
    await perSecond(ours, { scale: warmUpScale });
    heading(`Transfers between two of 1,000 accounts on ${cluster.name}, ${shards} shards, 64 callers`, "the other");
    const peers = [
      { client: "etcd", start: startEtcd, target: "≥ 5" },
      { client: "postgres", start: startPostgresWithReplica, target: "≥ 1.5" },
    ] as const;
    for (const { client, start, target } of peers) {
      const peer = await start();
      try {
        const theirs = { client, peer };
        const summary = await interleaved(
          options.pairs,
          () => perSecond(ours, options),
          () => perSecond(theirs, options),
        );
        row(`beside ${peer.name}`, summary, target);
      } finally {
        await peer.stop();
      }
    }
    const summary = await interleaved(
      options.pairs,
      () => perSecond({ ...ours, tag: "{one}" }, options),
      () => perSecond(ours, options),
    );
    row("all accounts on one shard, beside all shards", summary, "≥ 30k/s");
  } finally {
    await cluster.stop();
  }
  await besideMulti(options);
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
