/**
 * The planner's input: the cluster's nodes, its shards, and the wanted number of replicas. It is plain data, with
 * durations instead of clock times.
 */
import type { SlotRange } from "@quipu/routing";

/** Slots `first` to `last`, inclusive. */
export type SlotSpan = Pick<SlotRange, "first" | "last">;

/** A node as the planner sees it. */
export interface PlannedNode {
  /** The number of the node in its cluster. */
  readonly node: number;
  readonly name: string;
  /**
   * The labels set by the operator. `zone` names a failure domain; `size` is the node's capacity relative to a node of
   * size 1.
   */
  readonly labels: Readonly<Record<string, string>>;
  /** False if it is down, sick or full, or has not begun to serve. */
  readonly isAlive: boolean;
  /** True if it sends reports. Default: `isAlive`. */
  readonly isReachable?: boolean;
  /** The time since `isAlive` last changed. */
  readonly sinceMs: number;
  /** True if the node is being drained, so that it can be shut down. */
  readonly isDraining: boolean;
  /** True if it has dropped out because it is full, and then is not alive, or if its shards refuse keys for its disk. */
  readonly isFull?: boolean;
  /** The share of its processor time in use over about the last minute, from 0 to 1. */
  readonly cpuShare: number;
  /** The size of its shards at which the node refuses new keys. Undefined if unknown. */
  readonly bytesMax: number | undefined;
  /** The most that splits may copy on it. Default: Infinity. */
  readonly splitBytesMax?: number;
  /** The part of that which earlier splits and moves have not freed yet. Default: 0. */
  readonly unfreedBytes?: number;
  /** What its disk takes before new entries are refused. Infinity if unknown. */
  readonly diskRoomBytes: number;
}

export interface PlannedReplica {
  readonly node: number;
  /** True if the replica has the state of the shard and follows the log. */
  readonly isServing: boolean;
}

/** A shard as the planner sees it. */
export interface PlannedShard {
  readonly shard: number;
  readonly slots: readonly SlotSpan[];
  /** Who has made the shard. If absent, the planner does not end it. */
  readonly origin?: "bootstrap" | "operator" | "planner";
  readonly bytes: number;
  /** Slots that stand for equal shares of `bytes`. If there are none, the keys count as evenly spread. */
  readonly sampledSlots?: readonly number[];
  /** The size of its files. With idempotency keys, it can be many times its memory. */
  readonly diskBytes: number;
  /** The shard's command rate over about the last minute. */
  readonly commandsPerSecond: number;
  /**
   * The numbers of the nodes that should have a replica, the preferred leader first. Undefined means all nodes of the
   * cluster.
   */
  readonly placement: readonly number[] | undefined;
  /** The existing replicas, including those on nodes that should no longer have one. */
  readonly replicas: readonly PlannedReplica[];
  readonly leader: number | undefined;
  /** The slots with the most commands, as far as they are known. */
  readonly busiestSlots: readonly { readonly slot: number; readonly commandsPerSecond: number }[];
  /** True if the shard must be left alone, for example because it is being split or its log is switching engines. */
  readonly isBusy: boolean;
  /**
   * True if the size and load may still date from before a split, so that the shard must not be split again yet.
   * Default: false.
   */
  readonly isJustSplit?: boolean;
  /** The time since a replica was last moved for balance. Infinity if none ever was. */
  readonly movedAgoMs: number;
  /** The time since the planner last changed the shard's leader. Infinity if it never has. */
  readonly ledAgoMs: number;
}

/** The state of a cluster from which the planner makes one plan. */
export interface PlannerInput {
  readonly nodes: readonly PlannedNode[];
  readonly shards: readonly PlannedShard[];
  /** The number of replicas that a shard should have. */
  readonly replicas: number;
  /** True if nodes enter without an admission. Default: false. */
  readonly isInDatastore?: boolean;
  /** The time since the number of nodes last changed. Default: 0, so that no shards are merged. */
  readonly calmMs?: number;
  /** The most moves and leader changes that may only serve to balance the load. Default: Infinity. */
  readonly balanceStepsMax?: number;
}

/**
 * The shard with the system database. It has a replica on every node, so the planner never moves it, but may split
 * slots off it.
 */
export const systemShard = 0;
