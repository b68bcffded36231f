/** Types of queries and of the events that readers get: changes of keys, and gaps. */
import type { Lsn } from "@quipu/core";
import { type ChangedBy, type WatchedChange, warnedName, type WarnedName, type Warning } from "@quipu/state";
import type { ShardPositions } from "../requests/caller.ts";

export interface EventQuery {
  readonly database: number;
  /** The key, or the prefix of the keys. */
  readonly key: Uint8Array;
  readonly isPrefix: boolean;
  /** Set if the reader wants only warnings, and no changes. */
  readonly only?: "warnings" | undefined;
  /**
   * True if the reader wants to know which operations changed the keys. Costs a second pass over each record with such
   * changes.
   */
  readonly includesOperations?: boolean;
  /** True if a reader of one key that begins now wants only later changes. */
  readonly skipsPresentValue?: boolean;
  /** The reading user. An owner gets only its share of the readers of a node, and no more than its limit. */
  readonly user?: { readonly owner: string | undefined; readonly limits: { readonly readers?: number } } | undefined;
}

export interface ChangeEvent extends WatchedChange {
  readonly type: "change";
  /** The cause of the change. Set if some reader asked for it, and this one has not missed the record. */
  readonly changedBy?: ChangedBy;
  readonly shard: number;
  /** The LSN of the record. */
  readonly position: Lsn;
}

/** A counter, or a field of a hash, was beyond a limit of its rule after a record. Comes after the change. */
export interface WarningEvent extends WarnedName, Pick<Warning, "end" | "limit" | "value"> {
  readonly type: "warning";
  readonly shard: number;
  readonly position: Lsn;
}

export function warningEvent(shard: number, warning: Warning): WarningEvent {
  const { end, limit, value, position } = warning;
  return { type: "warning", shard, position: position.lsn, ...warnedName(warning), end, limit, value };
}

/**
 * "removals": keys may have been deleted without an event, longer ago than this node remembers. "changes": more keys
 * have changed than can wait for one reader, and events are missing. Either way the reader has to read the present
 * values again.
 */
export type GapReason = "removals" | "changes";

export interface GapEvent {
  readonly type: "gap";
  readonly reason: GapReason;
}

export type ReportedEvent = ChangeEvent | WarningEvent;

/** A shard that has taken over keys, and reports their changes after this position. Undefined means from now on. */
export interface ChildPosition {
  readonly child: number;
  readonly after: number | undefined;
}

/** What one shard has to tell a reader, from the reader's position up to `upTo`. */
export interface EventPage {
  readonly upTo: number;
  /** In the order of their positions. */
  readonly events: readonly ReportedEvent[];
  readonly gap: GapReason | undefined;
  /** The shards that were split off up to `upTo`, and may have keys of the reader. */
  readonly children: readonly ChildPosition[];
}

export interface ReadEvent {
  readonly event: ReportedEvent | GapEvent;
  /** The position from which to resume after this event. Undefined if the record has more events. */
  readonly resumeAt: string | undefined;
}

/** The position up to which a reader has read. */
export interface EventPosition {
  readonly shards: ShardPositions;
  /** The cluster that the positions belong to. Undefined for an external-log node, or if the client left it out. */
  readonly cluster: string | undefined;
}

/**
 * Formats a position: `shard:position` for each shard, then `@` and the cluster, because another cluster has other
 * records at the same positions.
 */
export function positionsText(positions: ReadonlyMap<number, number>, cluster: string | undefined): string {
  const text = [...positions].map(([shard, position]) => `${shard}:${position}`).join(",");
  return text === "" || cluster === undefined ? text : `${text}@${cluster}`;
}

/** Parses the result of {@link positionsText}. Returns undefined if the text is not valid. */
export function parsePositions(text: string): EventPosition | undefined {
  const [, parts = "", cluster] = /^([^@]*)(?:@([0-9a-f]{1,12}))?$/.exec(text) ?? [];
  const positions = new Map<number, Lsn>();
  for (const part of parts.split(",")) {
    const match = /^(\d{1,4}):(\d{1,15})$/.exec(part);
    if (match === null) return undefined;
    positions.set(Number(match[1]), Number(match[2]) as Lsn);
  }
  return { shards: positions, cluster };
}
