/** The data of a node's overview page. The node sends each section when it has changed (`GET /v1/overview`). */

export interface Remedy {
  /** The situation in which the command helps, and where to run it. */
  readonly when: string;
  readonly command: string;
  /** True if the command contacts a node, and so takes `--endpoint`. */
  readonly asksNode: boolean;
}

export interface HealthSection {
  /**
   * `good`: nothing to do. `warning`: the cluster works, but something is wrong. `bad`: some changes are refused, or
   * wait.
   */
  readonly level: "good" | "warning" | "bad";
  readonly sentence: string;
  readonly remedies: readonly Remedy[];
}

export interface ClusterSection {
  /** The name of the node that answers. */
  readonly name: string;
  readonly version: string;
  readonly engine: string;
  /** The URL of the cluster's datastore, if it has one. */
  readonly datastore?: string | undefined;
  /** The keys of all shards, of all users. */
  readonly keys: number;
  /** The databases that have keys. */
  readonly databases: readonly number[];
  /** Port for Redis clients, for command lines. */
  readonly respPort: number;
  /** The address on which the node listens for Redis clients; 0.0.0.0 or :: for all addresses. */
  readonly respHost: string;
  /** The memory and the disk of the node that answers. At the limit, it refuses new keys. */
  readonly capacity: readonly {
    readonly resource: "memory" | "disk" | "datastore";
    readonly usedBytes: number;
    readonly limitBytes: number;
    /** At the growth of the last hour. Null without growth. */
    readonly fullInSeconds: number | null;
  }[];
  readonly nodes: readonly NodeRow[];
  readonly shards: readonly ShardRow[];
}

/**
 * The state that could be restored if all disks were lost. `off`: there is no archive. `unknown`: this node has not
 * read it.
 */
export type BackupSection =
  | { readonly state: "off" | "unknown" }
  | {
      readonly state: "read";
      /** The last moment that can be restored, as read from the archive. Null if there is none. */
      readonly restorableUntilMs: number | null;
      readonly lastBackupMs: number | null;
      readonly isBehind: boolean;
      /** What is missing in the archive, or why it could not be read. */
      readonly problem: string | null;
    };

interface NodeUsage {
  readonly memoryMebibytes: number;
  readonly memoryMebibytesMax: number;
  /** What the disk takes before new keys are refused. */
  readonly diskRoomMebibytes?: number | undefined;
}

export interface NodeRow {
  readonly name: string;
  readonly isLeader: boolean;
  readonly isReachable: boolean;
  readonly isReady: boolean;
  readonly membership: "voter" | "learner" | "member" | "none";
  /** In a datastore: true if the node is about to be evicted. */
  readonly isSuspected?: boolean | undefined;
  /** True if an operator wants to switch the node off, and it has given up its leaders and replicas. */
  readonly isDrained: boolean;
  /** While the node is draining or being removed: why it cannot be switched off yet. */
  readonly drainWaitsFor?: string | undefined;
  /** The load of the shards that the node leads. */
  readonly commandsPerSecond: number;
  /** The number of log positions by which the node is behind the newest commit. */
  readonly lag: number | null;
  readonly problem: string | null;
  readonly usage?: NodeUsage | undefined;
  readonly http: { readonly host: string; readonly port: number } | null;
}

export interface ShardRow {
  readonly shard: number;
  readonly leader: string | null;
  readonly replicas: readonly string[];
  readonly commandsPerSecond: number;
  readonly move: {
    readonly phase: string;
    readonly to: readonly string[];
    readonly from: readonly string[];
    readonly state: string;
  } | null;
  readonly merge: { readonly phase: string; readonly into: number } | null;
  readonly split: { readonly phase: string } | null;
  readonly disputed: boolean;
}

export interface BusyCounter {
  readonly database: number;
  readonly key: string;
  /** The value in decimal. Null if it is not an integer. */
  readonly value: string | null;
  /** The counter's share of the changes that this node has seen in the last minute, from 0 to 1. */
  readonly share: number;
  /** Set if the key names a customer with a plan, such as `api:{acme}`. Each of its decisions counts as one change. */
  readonly isCustomer?: true;
}

export interface ScarceCounter {
  readonly database: number;
  readonly key: string;
  readonly value: string;
  /** As in Q.AVAILABLE. */
  readonly left: string;
  /** The share of a quota's limit that is left, or of a stock with two bounds, from 0 to 1. */
  readonly leftShare?: number | undefined;
}

export interface CountersSection {
  readonly busiest: readonly BusyCounter[];
  /** The counters with something left, the scarcest first. Null while the node is still scanning its counters. */
  readonly scarce: readonly ScarceCounter[] | null;
  /** The counters with nothing left, the most recently changed first. */
  readonly empty: readonly ScarceCounter[];
  /** The number of all counters with nothing left that the user may see. */
  readonly emptyCount: number;
  /** The same for each database that has some. */
  readonly emptyByDatabase: readonly (readonly [database: number, count: number])[];
}

export interface OpenHold {
  readonly database: number;
  readonly id: string;
  readonly owner: string | null;
  readonly openedAtMs: number;
  readonly expiresAtMs: number;
  readonly amounts: readonly { readonly key: string; readonly delta: string }[];
  /** The number of further amounts, which are left out because they are many, have long keys, or may not be read. */
  readonly omitted?: number;
}

export interface HoldsSection {
  /** The number of open holds that the user may see, on this node's shards. 0 until the node has counted them. */
  readonly open: number;
  /** The holds on counters that the user may read, oldest first. */
  readonly oldest: readonly OpenHold[];
  /** True if `oldest` has all holds that the user may see. */
  readonly isWhole: boolean;
}

/** A transaction over several shards that should have ended by itself. */
export interface StuckTransaction {
  readonly id: string;
  readonly state: "prepared" | "committed";
  /** The age, rounded down to 10 s. */
  readonly ageMs: number;
  readonly shards: readonly number[];
}

export interface UserSection {
  readonly name: string;
  readonly isAdmin: boolean;
  /** Prefixes of the keys that the user may read, in addition to those in `write`. */
  readonly read: readonly string[];
  /** Prefixes of the keys that the user may change. */
  readonly write: readonly string[];
  readonly rules: readonly string[];
}

export interface ClusterEvent {
  readonly atMs: number;
  /** A description, such as "n2 leads now". */
  readonly text: string;
}

export interface DaySection {
  /** The time of the charts' last point (`GET /v1/overview/day`). Null if there is none yet. */
  readonly lastAtMs: number | null;
  /** The cluster's events, newest first. */
  readonly events: readonly ClusterEvent[];
}

export interface Overview {
  readonly user: UserSection;
  readonly health: HealthSection;
  readonly cluster: ClusterSection;
  readonly backup: BackupSection;
  readonly counters: CountersSection;
  readonly holds: HoldsSection;
  /** The stuck transactions, oldest first. Only admins see them. */
  readonly transactions: readonly StuckTransaction[];
  readonly day: DaySection;
}

/** Returns the number of shards of which the node has a replica. The counters and holds of its overview are theirs. */
export function ownShards({ name, shards }: ClusterSection): number {
  return shards.filter(({ replicas }) => replicas.length === 0 || replicas.includes(name)).length;
}
