/** The planner's thresholds: when it acts, and how much it does at once. */
export interface PlannerSettings {
  /** A node that is down this long counts as lost, and its replicas are recreated on other nodes. */
  readonly lostMs: number;
  /** The time for which a node must be alive before it gets replicas or leaderships. */
  readonly healthyMs: number;
  /** The minimum time between two moves of a shard for balance, except to a node that has joined or restarted since. */
  readonly moveCooldownMs: number;
  /** The minimum time between two changes of a shard's leader for balance. Each costs its clients an election. */
  readonly leaderCooldownMs: number;
  /** Under load, the minimum time between two rounds of steps for balance. The nodes' reports then show its effect. */
  readonly roundMs: number;
  /** The time for which a cluster must have had its number of nodes before shards are merged. */
  readonly mergeCalmMs: number;
  /** The maximum number of replicas that are copied to one node at the same time. */
  readonly copiesPerNodeMax: number;
  /** A node above this CPU utilization (0 to 1) gets no replicas for balance, because copying would slow down its clients. */
  readonly cpuShareMax: number;
  /** Above this share of its memory for shards, a node gives shards away, and gets none for the sake of even work. */
  readonly memoryShareMax: number;
  /** Above this share, a cluster in which every node has all data divides it, to be ready for more nodes. */
  readonly growthShare: number;
  /** It does not for less data, which is copied within seconds. A burst of requests can make such a node look full. */
  readonly growthBytesMin: number;
  /** A shard below both this size and `splitCommandsMin` (per second) is not split, however uneven the load is. */
  readonly splitBytesMin: number;
  readonly splitCommandsMin: number;
  /** A shard above this size is split, because it would take too long to copy. */
  readonly shardBytesMax: number;
  /**
   * The limit on the number of shards, per node of the cluster. Each shard is overhead for every node with a replica.
   */
  readonly shardsPerNodeMax: number;
}

export const defaultPlannerSettings: PlannerSettings = {
  // A machine takes a few minutes to restart. Waiting does less harm than copying all its data only to delete it again.
  lostMs: 600_000,
  healthyMs: 5_000,
  // Load changes within minutes, and a move pays off only if it lasts.
  moveCooldownMs: 300_000,
  leaderCooldownMs: 60_000,
  roundMs: 3_000,
  // Longer than the step from one node that leaves to the next.
  mergeCalmMs: 30_000,
  copiesPerNodeMax: 2,
  cpuShareMax: 0.9,
  memoryShareMax: 0.8,
  // A merge fills at most `memoryShareMax`, so it does not cause the next split.
  growthShare: 0.9,
  growthBytesMin: 64 * 1024 * 1024,
  splitBytesMin: 16 * 1024 * 1024,
  splitCommandsMin: 2_000,
  // About 50 million counters, which a new replica has after two minutes.
  shardBytesMax: 4 * 1024 ** 3,
  shardsPerNodeMax: 32,
};
