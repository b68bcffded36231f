/** When the planner acts, and how much at once. */
export interface PlannerSettings {
  /** A node that is away for so long does not come back: its replicas are made anew on others. */
  readonly lostMs: number;
  /** A node has to be alive for so long before it is given anything. */
  readonly wellMs: number;
  /** For the sake of balance alone, the same shard is not moved again before this time, except to a node that has come since. */
  readonly restMs: number;
  /** The same for its leader, which costs its clients an election. */
  readonly leaderRestMs: number;
  /** Replicas that are being copied to one node at the same time. */
  readonly copiesPerNodeMax: number;
  /** A node that is busier takes nothing for the sake of balance: copying would slow down its clients. */
  readonly cpuShareMax: number;
  /** Share of its memory that a node fills with shards. */
  readonly memoryShareMax: number;
  /** Below both, a shard is not worth a log of its own, however uneven the nodes are. */
  readonly splitBytesMin: number;
  readonly splitCommandsMin: number;
  /** A larger shard takes too long to copy. */
  readonly shardBytesMax: number;
  /** Each shard costs every node that has a replica some work. */
  readonly shardsPerNodeMax: number;
}

export const defaultPlannerSettings: PlannerSettings = {
  // A machine takes a few minutes to restart; to copy everything that it has, only to delete it again, is the larger harm.
  lostMs: 600_000,
  wellMs: 5_000,
  // Loads change within minutes, and a move pays only if it lasts.
  restMs: 300_000,
  leaderRestMs: 60_000,
  copiesPerNodeMax: 2,
  cpuShareMax: 0.9,
  memoryShareMax: 0.8,
  splitBytesMin: 16 * 1024 * 1024,
  splitCommandsMin: 2_000,
  shardBytesMax: 512 * 1024 * 1024,
  shardsPerNodeMax: 32,
};
