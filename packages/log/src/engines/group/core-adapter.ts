/**
 * The adapters of Raft and Multi-Paxos. They hide the differences between the consensus cores from a group, including
 * features that only one core has.
 */
import {
  type ConsensusCore,
  type Entry,
  type LogIndex,
  type MemberId,
  MultiPaxos,
  type PaxosMessage,
  Raft,
  type RaftMessage,
  type RestoredState,
} from "@quipu/consensus";
import type { Random } from "@quipu/core";
import { encodedEntry, type GroupEngine, type PaxosPeerMessage, type RaftPeerMessage } from "@quipu/protocol";
import type { GroupFailpoints } from "./failpoint.ts";
import { JournalLayout } from "./journal.ts";
import { DenseLayout, type LogLayout } from "./log-layout.ts";
import type { RestoredGroup } from "./restore.ts";
import { type GroupSettings, multiPaxosSettings, raftSettings } from "./settings.ts";

export type CoreMessage = RaftMessage | PaxosMessage;
export type CorePeerMessage = RaftPeerMessage | PaxosPeerMessage;

export interface CoreAdapter<Message extends CoreMessage> {
  readonly engine: GroupEngine;
  /**
   * True if the core supports learners, joining, promotion and changes of the voters. Otherwise the initial members
   * stay.
   */
  readonly membersChange: boolean;
  /** True if the core's log may have empty slots above the commit position. */
  readonly hasHoles: boolean;
  makeCore(
    member: MemberId,
    random: Random,
    settings: GroupSettings,
    restored: RestoredState,
    failpoints: GroupFailpoints,
  ): ConsensusCore<Message>;
  /** Returns the layout of the core's log in the write-ahead log. */
  layoutOf(restored: RestoredGroup): LogLayout;
  /** The maximum total size of the records that a leader sends at once. A single append may be larger. */
  messageBytesMax(settings: GroupSettings): number;
  toPeer(group: number, message: Message): CorePeerMessage;
  /** Returns undefined if the message belongs to another core. */
  fromPeer(message: CorePeerMessage): Message | undefined;
  /** Total size of the records in the message. */
  dataBytes(message: Message): number;
  /** Returns the commit position in the message, or undefined if it carries none. */
  commitOf(message: Message): LogIndex | undefined;
  /** True if the message carries a commit position and nothing else. */
  carriesOnlyCommit(message: Message): boolean;
  /**
   * True if the message tells the leader what this member has stored durably. False for other messages, and for those
   * that must not be delayed.
   */
  isAcknowledgement(message: Message): boolean;
  /** True if both are acknowledgements, and the first tells a member no more than the other. */
  repeats(message: Message, other: Message): boolean;
}

/** The adapter of the Raft core: a log without gaps, and members that can change. */
export const raftAdapter: CoreAdapter<RaftMessage> = {
  engine: "raft",
  membersChange: true,
  hasHoles: false,
  makeCore: (member, random, settings, restored, { core: failpoint }) =>
    new Raft({ member, random, settings: raftSettings(settings), restored, entryOf: encodedEntry, failpoint }),
  layoutOf: (restored) => new DenseLayout(restored),
  messageBytesMax: (settings) => raftSettings(settings).messageBytesMax,
  toPeer: (group, message) => ({ type: "raft", group, message }),
  fromPeer: (message) => (message.type === "raft" ? message.message : undefined),
  dataBytes: (message) => (message.type === "appendEntries" ? recordBytes(message.entries) : 0),
  commitOf: (message): LogIndex | undefined => (message.type === "appendEntries" ? message.commit : undefined),
  carriesOnlyCommit: (message) => message.type === "appendEntries" && message.entries.length === 0,
  isAcknowledgement: (message) => message.type === "appendAccepted",
  repeats: (message, other) =>
    message.type === "appendAccepted" &&
    other.type === "appendAccepted" &&
    message.term === other.term &&
    message.barrier === other.barrier &&
    message.match <= other.match,
};

function recordBytes(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) if (entry.kind === "record") bytes += entry.data.length;
  return bytes;
}

/** The adapter of the Multi-Paxos core: slots are accepted in any order, and the members are fixed. */
export const multiPaxosAdapter: CoreAdapter<PaxosMessage> = {
  engine: "multi-paxos",
  membersChange: false,
  hasHoles: true,
  makeCore: (member, random, settings, restored, { multiPaxos: failpoint }) =>
    new MultiPaxos({
      member,
      random,
      settings: multiPaxosSettings(settings),
      restored,
      entryOf: encodedEntry,
      failpoint,
    }),
  layoutOf: (restored) => new JournalLayout(restored),
  messageBytesMax: (settings) => multiPaxosSettings(settings).messageBytesMax,
  toPeer: (group, message) => ({ type: "paxos", group, message }),
  fromPeer: (message) => (message.type === "paxos" ? message.message : undefined),
  dataBytes: (message) => (message.type === "accept" || message.type === "promised" ? recordBytes(message.entries) : 0),
  commitOf: (message): LogIndex | undefined =>
    message.type === "accept" || message.type === "chosen" ? message.chosen : undefined,
  carriesOnlyCommit: (message) => message.type === "chosen",
  // Members do not answer Chosen.
  isAcknowledgement: () => false,
  repeats: () => false,
};
