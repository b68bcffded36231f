/** What the planner is told of a cluster: its nodes, its shards, and what it wants. Plain data, with no clock in it. */
import type { SlotRange } from "@quipu/routing";

/** Slots `first` to `last`, inclusive. */
export type SlotSpan = Pick<SlotRange, "first" | "last">;

export interface PlannedNode {
  /** The number of the node in its cluster. */
  readonly node: number;
  readonly name: string;
  /** What its operator says of it. `zone`: what fails together; `size`: how much more than a node of size 1 it can do. */
  readonly labels: Readonly<Record<string, string>>;
  readonly isAlive: boolean;
  /** For how long it has been alive, or away. */
  readonly sinceMs: number;
  /** Its operator wants to switch it off: it is drained. */
  readonly isDraining: boolean;
  /** Of its processor time, 0 to 1, over the last minute or so. */
  readonly cpuShare: number;
  /** Memory that it has for shards; undefined: not known. */
  readonly bytesMax: number | undefined;
}

export interface PlannedReplica {
  readonly node: number;
  /** It has the state of the shard, and follows the log. */
  readonly isServing: boolean;
}

export interface PlannedShard {
  readonly shard: number;
  readonly slots: readonly SlotSpan[];
  readonly bytes: number;
  /** Over the last minute or so. */
  readonly commandsPerSecond: number;
  /** Numbers of the nodes that are to have a replica, the preferred leader first; undefined: all nodes of the cluster. */
  readonly placement: readonly number[] | undefined;
  /** Those that exist, also on nodes that are no longer to have one. */
  readonly replicas: readonly PlannedReplica[];
  readonly leader: number | undefined;
  /** Slots with the most commands, as far as they are known. */
  readonly busiestSlots: readonly { readonly slot: number; readonly commandsPerSecond: number }[];
  /** It is being split, or its log is moving to another engine. */
  readonly isBusy: boolean;
  /** Its size and load may still be those from before a split, so it is not split again yet. Default: false. */
  readonly isJustSplit?: boolean;
  /** Since a replica of it was last moved for the sake of balance; Infinity: never. */
  readonly movedAgoMs: number;
  /** The same of its leader. */
  readonly ledAgoMs: number;
}

export interface ClusterPicture {
  readonly nodes: readonly PlannedNode[];
  readonly shards: readonly PlannedShard[];
  /** How many replicas a shard is to have. */
  readonly replicas: number;
}

/** Has the system database, so it has a replica on every node; only its leader is planned, and its slots are given away. */
export const systemShard = 0;
