/** The settings of a Raft core: times in ticks, and limits for everything that could grow. */
import { invariant } from "@quipu/core";

export interface RaftSettings {
  /**
   * A member that hears nothing for [n, 2n) ticks, chosen at random each time, campaigns (Raft §5.2). Also how long a
   * leader continues without a quorum before it steps down, and the maximum duration of a leadership transfer.
   */
  readonly electionTicks: number;
  /**
   * Interval between heartbeats. Several must fit into an election timeout, so that one lost heartbeat does not cause
   * an election.
   */
  readonly heartbeatTicks: number;
  readonly messageEntriesMax: number;
  /** The maximum size of the entries in one message. A message holds at least one entry, however large. */
  readonly messageBytesMax: number;
  /** The maximum number of unanswered AppendEntries to one member. */
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
  /**
   * The maximum size of uncommitted entries. Further proposals are refused as `overloaded`; a single one is always
   * accepted, however large.
   */
  readonly uncommittedBytesMax: number;
  /**
   * The whole log is kept in memory: beyond this size, proposals are refused until it is trimmed. A follower, which may
   * trim later than its leader, accepts nothing beyond twice this size.
   */
  readonly retainedBytesMax: number;
  /**
   * The number of entries by which a new voter may be behind. One further behind would delay commits while it catches
   * up (thesis §4.2.1).
   */
  readonly promotionLagEntriesMax: number;
  /** The maximum number of read barriers that wait for a quorum. */
  readonly barriersWaitingMax: number;
}

export const defaultRaftSettings: RaftSettings = {
  electionTicks: 10,
  heartbeatTicks: 1,
  messageEntriesMax: 4096, // Keeps one message's work well under a millisecond.
  messageBytesMax: 1024 * 1024, // Large enough to fill a link, small enough not to delay heartbeats.
  inflightMessagesMax: 64, // Hides a round trip of up to 64 messages; more only fills buffers.
  inflightBytesMax: 8 * 1024 * 1024, // Per member; limits the memory for a member that stopped reading.
  uncommittedBytesMax: 32 * 1024 * 1024, // Limits what accumulates while there is no quorum.
  retainedBytesMax: 256 * 1024 * 1024, // As much of the write-ahead log as a member may pin.
  promotionLagEntriesMax: 4096, // One message.
  barriersWaitingMax: 65_536, // The engine above combines many readers into one request; more indicates a runaway caller.
};

export function checkSettings(settings: RaftSettings): void {
  for (const [name, value] of Object.entries(settings)) {
    invariant(Number.isSafeInteger(value) && value >= 1, `Raft setting ${name} is ${value}`);
  }
  invariant(
    settings.heartbeatTicks < settings.electionTicks,
    `heartbeat ${settings.heartbeatTicks} ticks, election ${settings.electionTicks}`,
  );
}
