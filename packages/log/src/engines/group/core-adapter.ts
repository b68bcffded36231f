/**
 * What the shell needs to know about a consensus core beyond the contract, and the features that only one of the cores
 * has.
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
  /** Supports learners, joining, promotion and changes of the voters; otherwise the bootstrap members stay. */
  readonly membersChange: boolean;
  /** Its log may have empty slots above the commit position. */
  readonly hasHoles: boolean;
  makeCore(
    member: MemberId,
    random: Random,
    settings: GroupSettings,
    restored: RestoredState,
    failpoints: CoreFailpoints,
  ): ConsensusCore<Message>;
  /** How its log is stored in the write-ahead log. */
  layoutOf(restored: RestoredGroup, keepsHardState: boolean): LogLayout;
  /** Most entries that a leader sends at once, by the size of their records; a single append may be larger. */
  messageBytesMax(settings: GroupSettings): number;
  toPeer(group: number, message: Message): CorePeerMessage;
  /** Undefined: the message belongs to another core. */
  fromPeer(message: CorePeerMessage): Message | undefined;
  /** Total size of the records in the message. */
  dataBytes(message: Message): number;
  /** The commit position in the message; undefined: it carries none. */
  commitSaid(message: Message): LogIndex | undefined;
  /** True if the message carries a commit position and nothing else. */
  saysOnlyCommit(message: Message): boolean;
  /**
   * True if the message tells the leader what this member has stored durably. False: another message, or one that must
   * not be held back.
   */
  isAcknowledgement(message: Message): boolean;
  /** True if the later of two acknowledgements to the same member tells no more than the earlier one. */
  repeats(later: Message, earlier: Message): boolean;
}
