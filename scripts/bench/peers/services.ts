/** The services that benchmarks compare with, as their users would run them. */
import * as processes from "@quipu/processes";

/** The servers of one service under test. */
export interface Peer {
  readonly name: string;
  /** The client ports. A client may use any of them. */
  readonly ports: readonly number[];
  /** Returns the process ids of all running servers. */
  pids(): readonly number[];
  /** Ends every process and removes their data. */
  stop(): Promise<void>;
}

export function startEtcd(): Promise<Peer> {
  return processes.startEtcd({ members: 3 });
}

/** Starts ZooKeeper with enough memory that garbage collections do not matter with 100,000 nodes. */
export function startZooKeeper(): Promise<Peer> {
  return processes.startZooKeeper({ members: 3, java: ["-Xms512m", "-Xmx512m"], tickMs: 2000 });
}

export function startPostgresWithReplica(): Promise<Peer> {
  return processes.startPostgres({ hasReplica: true });
}

export function startRedisWithReplicas(replicas: number): Promise<Peer> {
  return processes.startRedis({ replicas, isDurable: true });
}
