/**
 * The interface that hides the differences between the consensus cores from a group, including features that only one
 * core has.
 */
import type {
  ConsensusCore,
  LogIndex,
  MemberId,
  MultiPaxosFailpoint,
  PaxosMessage,
  RaftMessage,
  RestoredState,
} from "@quipu/consensus";
import type { Random } from "@quipu/core";
import type { GroupEngine, PaxosPeerMessage, RaftPeerMessage } from "@quipu/protocol";
import type { RaftFailpoint } from "@quipu/consensus";
import type { LogLayout } from "./log-layout.ts";
import type { RestoredGroup } from "./restore.ts";
import type { GroupSettings } from "./settings.ts";

export type CoreMessage = RaftMessage | PaxosMessage;
export type CorePeerMessage = RaftPeerMessage | PaxosPeerMessage;

export interface CoreFailpoints {
  readonly raft: RaftFailpoint | undefined;
  readonly multiPaxos: MultiPaxosFailpoint | undefined;
}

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
    failpoints: CoreFailpoints,
  ): ConsensusCore<Message>;
  /** Returns the layout of the core's log in the write-ahead log. */
  layoutOf(restored: RestoredGroup, keepsHardState: boolean): LogLayout;
  /** The maximum total size of the records that a leader sends at once. A single append may be larger. */
  messageBytesMax(settings: GroupSettings): number;
  toPeer(group: number, message: Message): CorePeerMessage;
  /** Returns undefined if the message belongs to another core. */
  fromPeer(message: CorePeerMessage): Message | undefined;
  /** Total size of the records in the message. */
  dataBytes(message: Message): number;
  /** Returns the commit position in the message, or undefined if it carries none. */
  commitSaid(message: Message): LogIndex | undefined;
  /** True if the message carries a commit position and nothing else. */
  saysOnlyCommit(message: Message): boolean;
  /**
   * True if the message tells the leader what this member has stored durably. False for other messages, and for those
   * that must not be delayed.
   */
  isAcknowledgement(message: Message): boolean;
  /** True if the later of two acknowledgements to the same member tells no more than the earlier one. */
  repeats(later: Message, earlier: Message): boolean;
}
