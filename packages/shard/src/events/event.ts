/** Types of queries and of the events that readers get: changes of keys, and gaps. */
import type { Lsn } from "@quipu/core";
import { type ChangedBy, type WatchedChange, warnedName, type WarnedName, type Warning } from "@quipu/state";
import type { ShardPositions } from "../requests/caller.ts";

export interface EventQuery {
  readonly database: number;
  /** The key, or what the keys begin with. */
  readonly key: Uint8Array;
  readonly isPrefix: boolean;
  /** Wants no changes. */
  readonly only?: "warnings" | undefined;
  /** Wants to know what has changed the keys. Costs a second look at each record with such changes. */
  readonly tellsOperations?: boolean;
  /** Who reads. An owner gets only its share of the readers of a node, and no more than its limit. */
  readonly user?: { readonly owner: string | undefined; readonly limits: { readonly readers?: number } } | undefined;
}

export interface ToldChange extends WatchedChange {
  /** Only if the reader wants it, and has not missed the record. */
  readonly changedBy?: ChangedBy;
}

export interface ChangeEvent extends ToldChange {
  readonly type: "change";
  readonly shard: number;
  /** The record. */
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
 * "removals": keys may have been deleted without an event, longer ago than this node remembers. "changes": more keys have changed than can
 * wait for one reader, and events are missing. Either way the reader has to read the present values again.
 */
export type GapReason = "removals" | "changes";

export interface GapEvent {
  readonly type: "gap";
  readonly reason: GapReason;
}

export interface ReadEvent {
  readonly event: ChangeEvent | WarningEvent | GapEvent;
  /** Where to go on after this event. Undefined: the record has more events. */
  readonly resumeAt: string | undefined;
}

/** Where a reader has been. */
export interface EventPosition {
  readonly shards: ShardPositions;
  /** The cluster whose logs they are. Undefined: nodes in front of a service have none, and a client may leave it out. */
  readonly cluster: string | undefined;
}

/** `shard:position` for each shard, then `@` and the cluster: another cluster has other records at the same positions. */
export function positionsText(positions: ReadonlyMap<number, number>, cluster: string | undefined): string {
  const text = [...positions].map(([shard, position]) => `${shard}:${position}`).join(",");
  return text === "" || cluster === undefined ? text : `${text}@${cluster}`;
}

/** Undefined: the text is no position of events. */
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
