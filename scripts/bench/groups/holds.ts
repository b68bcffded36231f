/**
 * Group `holds`: 64 callers each hold one unit and settle it, on one counter and on 10,000. Compares a single process
 * with Lua scripts in Redis, and a cluster with two statements in PostgreSQL with a synchronous replica. Every counter
 * is read back.
 */
import type { ClientKind } from "../clients/open-client.ts";
import { runLoad } from "../load-report.ts";
import { interleaved } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startRedisWithReplicas, startPostgresWithReplica } from "../peers/services.ts";
import { type BenchOptions, heading, row } from "../report.ts";

const callers = 64;
const secondsPerRun = 3;

export async function benchmarkHolds(options: BenchOptions): Promise<void> {
  heading("Hold and settle, 64 callers, pairs of requests", "other system");
  await beside(await startCluster(1), await startRedisWithReplicas(0), "redis-holds", ["≥ 1.0", "≥ 1.0"], options);
  await beside(await startCluster(3), await startPostgresWithReplica(), "postgres-holds", ["≥ 5", "–"], options);
}

async function beside(
  quipu: Peer,
  peer: Peer,
  client: ClientKind,
  targets: readonly [string, string],
  { pairs, scale }: BenchOptions,
): Promise<void> {
  const perSecond = async (kind: ClientKind, { ports }: Peer, keys: number): Promise<number> =>
    (await runLoad({ client: kind, ports, callers, keys, seconds: secondsPerRun * scale })).requestsPerSecond;
  try {
    for (const [index, keys] of [1, 10_000].entries()) {
      const summary = await interleaved(
        pairs,
        () => perSecond("holds", quipu, keys),
        () => perSecond(client, peer, keys),
      );
      const counters = keys === 1 ? "one counter" : `${keys.toLocaleString("en")} counters`;
      row(`${quipu.name} beside ${peer.name}, ${counters}`, summary, targets[index] as string);
    }
  } finally {
    await quipu.stop();
    await peer.stop();
  }
}
