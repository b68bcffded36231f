/** What the page of a node shows first. The node sends each section when it has changed (`GET /v1/overview`). */

export interface Remedy {
  /** When it helps, and where to run it. */
  readonly when: string;
  readonly command: string;
  /** It asks a node, so it takes `--endpoint`. */
  readonly asksNode: boolean;
}

export interface HealthSection {
  /** `good`: nothing to do. `warning`: it works, but something is wrong. `bad`: some changes are refused, or wait. */
  readonly level: "good" | "warning" | "bad";
  readonly sentence: string;
  readonly remedies: readonly Remedy[];
}

export interface ClusterSection {
  /** The node that answers. */
  readonly name: string;
  readonly version: string;
  readonly engine: string;
  readonly keys: number;
  /** Port for Redis clients, for command lines. */
  readonly respPort: number;
  /** The address on which it listens; 0.0.0.0 or ::, if on all. */
  readonly respHost: string;
  readonly nodes: readonly NodeRow[];
  readonly shards: readonly ShardRow[];
}

/** What could be restored if all disks were gone. `off`: there is no archive. `unknown`: this node has not read it. */
export type BackupSection =
  | { readonly state: "off" | "unknown" }
  | {
      readonly state: "read";
      /** The last moment that can be restored, as read from the archive; null: there is none. */
      readonly restorableUntilMs: number | null;
      readonly lastBackupMs: number | null;
      readonly isBehind: boolean;
    };

export interface NodeRow {
  readonly name: string;
  readonly isLeader: boolean;
  readonly isReachable: boolean;
  readonly isReady: boolean;
  readonly standing: "voter" | "learner" | "none";
  /** It gets no leaders and no replicas any more, because somebody wants to switch it off. */
  readonly isDrained: boolean;
  /** Of the shards that it leads. */
  readonly commandsPerSecond: number;
  /** Log positions behind the newest commit. */
  readonly lag: number | null;
  readonly problem: string | null;
  readonly http: { readonly host: string; readonly port: number } | null;
}

export interface ShardRow {
  readonly shard: number;
  readonly leader: string | null;
  readonly replicas: readonly string[];
  readonly commandsPerSecond: number;
  readonly move: { readonly to: readonly string[]; readonly from: readonly string[]; readonly state: string } | null;
  readonly split: { readonly shard: number } | null;
  readonly disputed: boolean;
}

export interface BusyCounter {
  readonly database: number;
  readonly key: string;
  /** null: no integer. */
  readonly value: string | null;
  /** Of the changes that this node sees, 0 to 1. */
  readonly share: number;
}

export interface ScarceCounter {
  readonly database: number;
  readonly key: string;
  readonly value: string;
  /** Until `end`. */
  readonly left: string;
  /** `maximum`: it can still grow by `left`. */
  readonly end: "minimum" | "maximum";
}

export interface CountersSection {
  readonly busiest: readonly BusyCounter[];
  /** Those with the least left, the least first. null: the node is still looking through its counters. */
  readonly scarce: readonly ScarceCounter[] | null;
  /** Those with nothing left, the last change first. */
  readonly empty: readonly ScarceCounter[];
  /** Of all that the user may see. */
  readonly emptyCount: number;
}

export interface OpenHold {
  readonly database: number;
  readonly id: string;
  readonly owner: string | null;
  readonly openedAtMs: number;
  readonly endsAtMs: number;
  readonly amounts: readonly { readonly key: string; readonly delta: string }[];
}

export interface HoldsSection {
  /** Of all users. */
  readonly open: number;
  /** The oldest first: those of which the user may read the id and all counters. */
  readonly oldest: readonly OpenHold[];
  /** `oldest` has all that the user may see. */
  readonly isWhole: boolean;
}

/** A transaction over several shards that should have ended by itself. */
export interface StuckTransaction {
  readonly id: string;
  readonly state: "prepared" | "committed";
  /** Rounded down to 10 s. */
  readonly ageMs: number;
  readonly shards: readonly number[];
}

export interface UserSection {
  readonly name: string;
  readonly isAdmin: boolean;
  /** Prefixes of the keys that the user may read, besides those. */
  readonly read: readonly string[];
  /** Prefixes of the keys that the user may change. */
  readonly write: readonly string[];
}

export interface ClusterEvent {
  readonly atMs: number;
  /** Such as "n2 leads now". */
  readonly text: string;
}

export interface DaySection {
  /** Of the last point of the charts (`GET /v1/overview/day`); null: there is none yet. */
  readonly lastAtMs: number | null;
  /** The newest first. */
  readonly events: readonly ClusterEvent[];
}

export interface Overview {
  readonly user: UserSection;
  readonly health: HealthSection;
  readonly cluster: ClusterSection;
  readonly backup: BackupSection;
  readonly counters: CountersSection;
  readonly holds: HoldsSection;
  /** The oldest first. Only admins see them. */
  readonly transactions: readonly StuckTransaction[];
  readonly day: DaySection;
}
