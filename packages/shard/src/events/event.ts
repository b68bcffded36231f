/** Types of queries and of the events that readers get: changes of keys, messages, and gaps. */
import type { Lsn } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import {
  type ChangedBy,
  channelDatabases,
  systemDatabase,
  type WatchedChange,
  type WatchedMessage,
  warnedName,
  type WarnedName,
  type Warning,
} from "@quipu/state";
import { SlotPositions, type SlotRun } from "./slot-positions.ts";

/** The database of a query for all keys of all databases that clients can select. Its prefix must be empty. */
export const allDatabases = 253;

export function isInAllDatabases(database: number): boolean {
  return database < systemDatabase;
}

export interface EventQuery {
  /** One of the {@link channelDatabases} for a reader of messages. May be {@link allDatabases}. */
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
  readonly user?: EventUser | undefined;
}

interface EventUser {
  readonly owner: string | undefined;
  readonly limits: { readonly readers?: number; readonly subscriptions?: number };
}

/** A channel, or all channels with a prefix. */
export type ChannelRange = Pick<EventQuery, "key" | "isPrefix">;

export function isOnChannels({ database }: Pick<EventQuery, "database">): boolean {
  return database === channelDatabases.plain || database === channelDatabases.sharded;
}

/** True if the events can come from any shard. Those of one channel can, because a script publishes where its keys are. */
export function coversAllSlots(query: EventQuery): boolean {
  return query.isPrefix || isOnChannels(query);
}

export interface ChannelMessage extends WatchedMessage {
  readonly type: "message";
  readonly shard: number;
  readonly position: Lsn;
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
  const { end, limit, value, position, raisedAt = position } = warning;
  return { type: "warning", shard, position: raisedAt.lsn, ...warnedName(warning), end, limit, value };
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

export type ReportedEvent = ChangeEvent | WarningEvent | ChannelMessage;

/** A shard during one of its epochs, in which its slots do not change. */
export interface Leg {
  readonly shard: number;
  readonly epoch: number;
  /** All slots for a reader of one key, which has only one position. */
  readonly slots: SlotSet;
}

/** Slots that have left a shard. They do not change again up to `upTo`, a position in the log of their next shard. */
export interface Departure {
  readonly slots: SlotSet;
  readonly upTo: number;
}

/** What one shard has to tell a reader, from the reader's position up to `upTo`. */
export interface EventPage {
  /** 0 in a last page if the replica knows nothing about the leg any more. */
  readonly upTo: number;
  /** In the order of their positions. */
  readonly events: readonly ReportedEvent[];
  /** The channels whose messages are missing, in this page or in the next ones. */
  readonly lost?: readonly ChannelRange[] | undefined;
  readonly gap: GapReason | undefined;
  /** Set in the last page of a leg. */
  readonly end?: { readonly departure: Departure | undefined } | undefined;
}

export interface ReadEvent {
  readonly event: ChangeEvent | WarningEvent | GapEvent;
  /** The position from which to resume after this event. Undefined if the record has more events. */
  readonly resumeAt: string | undefined;
}

/** The position up to which a reader has read. */
export interface EventPosition {
  readonly slots: SlotPositions;
  /** The cluster that the positions belong to. Undefined if the client left it out. */
  readonly cluster: string | undefined;
}

/** Formats a position. It names the cluster, because another cluster has other records at the same positions. */
export function positionsText({ text }: SlotPositions, cluster: string | undefined): string {
  return cluster === undefined ? text : `${text}@${cluster}`;
}

/** Parses the result of {@link positionsText}. Returns undefined if the text is not valid. */
export function parsePositions(text: string): EventPosition | undefined {
  const [, parts = "", cluster] = /^([^@]*)(?:@([0-9a-f]{1,12}))?$/.exec(text) ?? [];
  const runs: SlotRun[] = [];
  for (const part of parts.split(",")) {
    const match = /^(\d{1,5}):([1-8]?\d{1,15})$/.exec(part);
    if (match === null) return undefined;
    runs.push({ first: Number(match[1]), position: Number(match[2]) });
  }
  const slots = SlotPositions.of(runs);
  return slots && { slots, cluster };
}
