/**
 * Group `locks`: callers take a lock and release it, with 1,000 locks that are nearly always free, and with a single
 * one that is handed from one waiting caller to the next. A cluster beside etcd's lock service and ZooKeeper's recipe,
 * three processes each.
 */
import type { ClientKind } from "../clients/open-client.ts";
import { runLoad } from "../load-report.ts";
import { interleaved } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startEtcd, startZooKeeper } from "../peers/services.ts";
import { type BenchOptions, heading, row } from "../report.ts";

const callers = 64;
const secondsPerRun = 4;

export async function benchmarkLocks(options: BenchOptions): Promise<void> {
  const cluster = await startCluster(options.nodes);
  try {
    await beside(cluster, await startEtcd(), "etcd-locks", options);
    await beside(cluster, await startZooKeeper(), "zookeeper-locks", options);
  } finally {
    await cluster.stop();
  }
}

async function beside(cluster: Peer, peer: Peer, client: ClientKind, { pairs, scale }: BenchOptions): Promise<void> {
  const perSecond = async (kind: ClientKind, { ports }: Peer, keys: number): Promise<number> =>
    (await runLoad({ client: kind, ports, callers, keys, seconds: secondsPerRun * scale })).requestsPerSecond;
  try {
    heading(`Lock and unlock, ${callers} callers, pairs of requests, ${cluster.name}`, peer.name);
    for (const [keys, text] of [
      [1_000, "1,000 locks"],
      [1, "one lock, from one waiting caller to the next"],
    ] as const) {
      const summary = await interleaved(
        pairs,
        () => perSecond("locks", cluster, keys),
        () => perSecond(client, peer, keys),
      );
      row(text, summary, "≥ 1.0");
    }
  } finally {
    await peer.stop();
  }
}
