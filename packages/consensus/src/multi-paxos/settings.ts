/** The settings of a Multi-Paxos core: times in ticks, quorums, and limits for everything that could grow. */
import { invariant } from "@quipu/core";
import { prioritiesMax } from "./ballot.ts";

export interface MultiPaxosSettings {
  /**
   * Two rounds of ballot leader election: a failed leader is replaced after one to one and a half times this. Also how
   * long a leader continues without a quorum before it steps down, and the maximum duration of a leadership transfer.
   */
  readonly electionTicks: number;
  /** Interval between a leader's heartbeats, and the delay before lost messages are sent again. */
  readonly heartbeatTicks: number;
  /** If two members could lead, the one with the higher priority wins: 0 .. 7. */
  readonly priority: number;
  /**
   * The number of voters that must promise a leader's ballot, or 0 for a majority. The sum of both quorums must exceed
   * the number of voters.
   */
  readonly phase1Quorum: number;
  /** The number of voters that must accept a value, or 0 for a majority. */
  readonly phase2Quorum: number;
  readonly messageEntriesMax: number;
  /** The maximum size of the entries in one message. A message holds at least one entry, however large. */
  readonly messageBytesMax: number;
  /** The maximum number of unanswered accepts to one member. */
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
  /**
   * The maximum number of slots after the chosen prefix; further proposals are refused as `overloaded`. A single one is
   * always accepted.
   */
  readonly windowSlotsMax: number;
  /** The maximum size of the entries after the chosen prefix; see `windowSlotsMax`. */
  readonly windowBytesMax: number;
  /**
   * The whole log is kept in memory: beyond this size, proposals are refused until it is trimmed. An acceptor, which
   * may trim later than its leader, accepts nothing beyond twice this size.
   */
  readonly retainedBytesMax: number;
  /** The maximum number of read barriers that wait for a quorum. */
  readonly barriersWaitingMax: number;
  /**
   * The chosen prefix is saved to disk, with the next persist, after this many new slots: a restart then has less to
   * rediscover.
   */
  readonly chosenNotedSlots: number;
}

export const defaultMultiPaxosSettings: MultiPaxosSettings = {
  electionTicks: 10,
  heartbeatTicks: 1,
  priority: 0,
  phase1Quorum: 0,
  phase2Quorum: 0,
  messageEntriesMax: 4096, // Keeps one message's work well under a millisecond.
  messageBytesMax: 1024 * 1024, // Large enough to fill a link, small enough not to delay heartbeats.
  inflightMessagesMax: 64, // Hides a round trip of up to 64 messages; more only fills buffers.
  inflightBytesMax: 8 * 1024 * 1024, // Per member; limits the memory for a member that stopped reading.
  windowSlotsMax: 65_536, // Half a second of a fast group; a new leader proposes them all again.
  windowBytesMax: 32 * 1024 * 1024, // Limits what accumulates while there is no quorum.
  retainedBytesMax: 256 * 1024 * 1024, // As much of the write-ahead log as a member may pin.
  barriersWaitingMax: 65_536, // The engine above combines many readers into one request; more indicates a runaway caller.
  chosenNotedSlots: 1024, // This many are quickly proposed again after a restart, and saving costs nothing extra.
};

const mayBeZero: readonly string[] = ["priority", "phase1Quorum", "phase2Quorum"];

export function checkSettings(settings: MultiPaxosSettings): void {
  for (const [name, value] of Object.entries(settings)) {
    const least = mayBeZero.includes(name) ? 0 : 1;
    invariant(Number.isSafeInteger(value) && value >= least, `Multi-Paxos setting ${name} is ${value}`);
  }
  const { heartbeatTicks, electionTicks, priority } = settings;
  invariant(heartbeatTicks < electionTicks, `heartbeat ${heartbeatTicks} ticks, election ${electionTicks}`);
  invariant(priority < prioritiesMax, `priority ${priority}`);
}
