/** The settings that both cores have: times in ticks, and limits for everything that could grow. */
import { invariant } from "@quipu/core";

export interface CoreSettings {
  /**
   * In Raft, a member that hears nothing for [n, 2n) ticks, chosen at random each time, campaigns (§5.2). In
   * Multi-Paxos these are two rounds of ballot leader election: a failed leader is replaced after n to 1.5n. Also how
   * long a leader continues without a quorum before it steps down, and the maximum duration of a leadership transfer.
   */
  readonly electionTicks: number;
  /**
   * Interval between heartbeats, and the delay before lost messages are sent again. Several must fit into an election
   * timeout, so that one lost heartbeat does not cause an election.
   */
  readonly heartbeatTicks: number;
  readonly messageEntriesMax: number;
  /** The maximum size of the entries in one message. A message holds at least one entry, however large. */
  readonly messageBytesMax: number;
  /** The maximum number of unanswered messages with entries to one member. */
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
  /**
   * The whole log is kept in memory: beyond this size, proposals are refused until it is trimmed. A follower, which may
   * trim later than its leader, accepts nothing beyond twice this size.
   */
  readonly retainedBytesMax: number;
  /** The maximum number of read barriers that wait for a quorum. */
  readonly barriersWaitingMax: number;
}

export const defaultCoreSettings: CoreSettings = {
  electionTicks: 10,
  heartbeatTicks: 1,
  messageEntriesMax: 4096, // Keeps one message's work well under a millisecond.
  messageBytesMax: 1024 * 1024, // Large enough to fill a link, small enough not to delay heartbeats.
  inflightMessagesMax: 64, // Hides a round trip of up to 64 messages; more only fills buffers.
  inflightBytesMax: 8 * 1024 * 1024, // Per member; limits the memory for a member that stopped reading.
  retainedBytesMax: 256 * 1024 * 1024, // As much of the write-ahead log as a member may pin.
  barriersWaitingMax: 65_536, // The engine above combines many readers into one request; more indicates a runaway caller.
};

export function checkSettings(core: string, settings: CoreSettings, mayBeZero: readonly string[] = []): void {
  for (const [name, value] of Object.entries(settings)) {
    const least = mayBeZero.includes(name) ? 0 : 1;
    invariant(Number.isSafeInteger(value) && value >= least, `${core} setting ${name} is ${value}`);
  }
  const { heartbeatTicks, electionTicks } = settings;
  invariant(heartbeatTicks < electionTicks, `heartbeat ${heartbeatTicks} ticks, election ${electionTicks}`);
}
