/**
 * Limits and intervals of consensus groups, each with its reason. Times are in ticks, except the length of a tick
 * itself.
 */
import {
  defaultMultiPaxosSettings,
  defaultRaftSettings,
  type MemberId,
  type MultiPaxosSettings,
  type RaftSettings,
} from "@quipu/consensus";
import { invariant } from "@quipu/core";
import { groupStateBytesMax } from "@quipu/protocol";
import type { GroupPlacement } from "./next-members.ts";

export interface GroupSettings {
  /** The core's unit of time, in which elections and heartbeats are measured. */
  readonly tickMs: number;
  /** A tick that is later than this is skipped: the process was suspended. */
  readonly pauseMs: number;
  /** Maximum size of one append, which must fit one Forward, one AppendEntries and one frame of the write-ahead log. */
  readonly appendBytesMax: number;
  /**
   * The maximum number of this member's appends and seals without an outcome; `appendsBytesMax` limits their total
   * size.
   */
  readonly appendsMax: number;
  readonly appendsBytesMax: number;
  /**
   * An append without an outcome after this time fails: as unknown, or with NOQUORUM or OVERLOADED if it never reached
   * a leader.
   */
  readonly appendDeadlineTicks: number;
  /** The maximum number of unanswered forwards of one stream. The leader remembers as many answers for each stream. */
  readonly forwardWindow: number;
  /** Unanswered forwards are sent again after this time. */
  readonly forwardRetryTicks: number;
  /** Maximum size of the forwards sent again in one tick; one forward is always sent. */
  readonly forwardRetryBytesMax: number;
  /** For one stream: maximum size of the unanswered forwards, and so of those that reach the leader out of order. */
  readonly forwardEarlyBytesMax: number;
  /** Number of members whose streams a leader tracks. */
  readonly forwardSendersMax: number;
  /** The maximum number of waiting callers of `tail()`. */
  readonly tailsMax: number;
  readonly tailDeadlineTicks: number;
  /** Appends, seals and tails wait at most this long once the log has a successor. */
  readonly supersededDeadlineTicks: number;
  /** The maximum number of read barriers in flight; later callers wait for the next one. */
  readonly barriersMax: number;
  readonly barrierRetryTicks: number;
  /** The maximum number of barriers that a leader runs at once for other members. */
  readonly peerBarriersMax: number;
  /** The amount of log that a leader keeps for a member that is behind; beyond this the member gets a snapshot. */
  readonly followerPinBytesMax: number;
  /** The interval at which a member repeats to the others how far its snapshots reach. */
  readonly checkpointRepeatTicks: number;
  /** Pause before a write that the write-ahead log refused is retried. */
  readonly persistRetryTicks: number;
  /** Persists that wait for the current write are merged into the next one, up to this size. */
  readonly persistBytesMax: number;
  /** The maximum number of waiting persists. Beyond it, messages that only wait for the disk are dropped. */
  readonly persistsWaitingMax: number;
  /** A log up to this size that keeps an old segment alive is rewritten into the newest one. */
  readonly rewriteBytesMax: number;
  /**
   * The maximum number of inputs that wait while effects are carried out. Further messages are dropped, as a network
   * may do.
   */
  readonly waitingInputsMax: number;
  /** Size of one chunk for a reader that is catching up. */
  readonly readBytesMax: number;
  /** A group that has had little to do for this long is quiesced. At least an election timeout. */
  readonly quiesceAfterTicks: number;
  /** The number of groups that wake per tick after the node of their leader has failed. */
  readonly wakesPerTick: number;
  /** A member that was heard from within this time counts as alive. */
  readonly aliveTicks: number;
  /** The interval at which a member that is in no configuration asks to join. */
  readonly joinTicks: number;
  /** A learner that is at most this many entries behind becomes a voter. */
  readonly promoteLagMax: number;
  /** Learners are not promoted once there are this many voters, and zones then lose their second votes. */
  readonly votersMax: () => number;
  /** True if a new node, which has no member in the configuration yet, becomes a learner when it asks. */
  readonly admitNewNodes: boolean;
  /**
   * True if the node with this number may join at all. The layer above the log may know which nodes belong to the
   * cluster.
   */
  readonly admits: (node: number, group: number) => boolean;
  /** True if the leader must remove the member from the group because it has left the cluster. */
  readonly expels: (member: MemberId, group: number) => boolean;
  /**
   * True if this node belongs to the group, as far as it knows. It then asks to join again if it hears no leader.
   * `wasMember` is true if it has seen itself among the members since the process started.
   */
  readonly belongs: (group: number, wasMember: boolean) => boolean;
  /**
   * True if the member's node is about to be switched off, so that it should give its vote to a member that can take
   * it.
   */
  readonly yields: (member: MemberId) => boolean;
  /** Returns a name for the members that may fail together with this one, if it is known. */
  readonly zoneOf: (member: MemberId) => string | undefined;
  /**
   * A voter that is silent for this long loses its vote to a learner, if there is one. It may come back as a learner.
   */
  readonly lostTicks: number;
  /**
   * Returns the placement of a group, or undefined if it should have a replica on every node that is admitted and not
   * expelled.
   */
  readonly placementOf: (group: number) => GroupPlacement | undefined;
  readonly promoteLearners: boolean;
  /** A membership change that is not complete after this time fails as unknown. */
  readonly changeDeadlineTicks: number;
  /** The interval at which a new group is announced to its other members. */
  readonly announceTicks: number;
  /** A new group without a leader after this time is dropped. */
  readonly prepareDeadlineTicks: number;
  /** Settings of Raft, and of Multi-Paxos where it has a setting of the same name. */
  readonly core: Partial<RaftSettings>;
  /** Settings of Multi-Paxos only. */
  readonly multiPaxosCore: Partial<MultiPaxosSettings>;
}

const mebibyte = 1024 * 1024;

export const groupSettings: GroupSettings = {
  // Elections take ten ticks or more, so at least 0.5 s: with less, a garbage collection would look like a failure.
  tickMs: 50,
  // Ten ticks without a heartbeat start an election; a delay of half that is more than timer jitter.
  pauseMs: 250,
  // Half of the write-ahead log's largest frame, so that two fit, and a third of the largest peer frame.
  appendBytesMax: 4 * mebibyte,
  // A replica has about 64 records in flight, and several shards may share a member.
  appendsMax: 4096,
  // One second of a fast network.
  appendsBytesMax: 64 * mebibyte,
  // 9 s: several elections in a row. Shorter than the 10 s after which a replica gives up on its callers, so that they
  // get a definite error.
  appendDeadlineTicks: 180,
  // A round trip of 1 ms at 64,000 appends per second.
  forwardWindow: 64,
  // 0.2 s: far above a round trip, far below an election.
  forwardRetryTicks: 4,
  // 5 MB/s: on a slow link, large forwards take longer than the retry interval, and repeats must not fill it.
  forwardRetryBytesMax: 256 * 1024,
  // Two appends of maximum size.
  forwardEarlyBytesMax: 8 * mebibyte,
  // Twice the number of members in a configuration.
  forwardSendersMax: 256,
  // One per connection that waits for a read.
  tailsMax: 16_384,
  // As for appends.
  tailDeadlineTicks: 180,
  // 0.5 s: enough to repeat a forward twice, if its leader is still there.
  supersededDeadlineTicks: 10,
  // More would not help: with four in flight, a caller waits at most a quarter of a round trip for the next one.
  barriersMax: 4,
  barrierRetryTicks: 4,
  // Four for each of many members.
  peerBarriersMax: 256,
  // Half of what the core keeps in memory; the other half is for the entries between two checkpoints.
  followerPinBytesMax: 128 * mebibyte,
  // 1 s.
  checkpointRepeatTicks: 20,
  persistRetryTicks: 2,
  persistBytesMax: 4 * mebibyte,
  // More than all messages in flight from a leader.
  persistsWaitingMax: 1024,
  // 10 ms of disk time, once per segment.
  rewriteBytesMax: mebibyte,
  waitingInputsMax: 4096,
  readBytesMax: mebibyte,
  // 2 s: every member has repeated how far its snapshots reach by then. To quiesce and to wake takes far fewer messages
  // than the heartbeats of that time.
  quiesceAfterTicks: 40,
  // 300 elections per second: those of a thousand groups take about three seconds, and a small part of a node's time.
  wakesPerTick: 16,
  // 2 s: several elections and a pause.
  aliveTicks: 40,
  // 1 s.
  joinTicks: 20,
  // Less than a group commits between two heartbeats.
  promoteLagMax: 1024,
  // Two nodes may fail at once. More voters do not help against failures that come one at a time, and each one slows
  // down appends.
  votersMax: () => 5,
  admitNewNodes: true,
  admits: () => true,
  expels: () => false,
  belongs: () => false,
  yields: () => false,
  zoneOf: () => undefined,
  // 10 min, as in the planner: time to restart a machine.
  lostTicks: 12_000,
  placementOf: () => undefined,
  promoteLearners: true,
  // 20 s: a joint configuration needs two commits, with elections possible in between.
  changeDeadlineTicks: 400,
  // 0.2 s: far above a round trip, below an election.
  announceTicks: 4,
  // 10 s: several elections in a row.
  prepareDeadlineTicks: 200,
  // Five heartbeats in the shortest election timeout. Each wakes two processes for every follower.
  core: { heartbeatTicks: 2 },
  multiPaxosCore: {},
};

type RuntimeSettings = Pick<GroupSettings, "core" | "multiPaxosCore">;

export function raftSettings({ core }: RuntimeSettings): RaftSettings {
  return { ...defaultRaftSettings, ...core };
}

export function multiPaxosSettings({ core, multiPaxosCore }: RuntimeSettings): MultiPaxosSettings {
  const common = Object.entries(core).filter(([name]) => name in defaultMultiPaxosSettings);
  return { ...defaultMultiPaxosSettings, ...Object.fromEntries(common), ...multiPaxosCore };
}

/**
 * The overhead of a write in addition to its entries: the group's state, its headers, and the padding of the last
 * sector.
 */
const writeOverheadBytes = groupStateBytesMax + 1024;

/**
 * Applies the defaults and checks the settings; contradictory ones are a bug of the caller. Whatever a group accepts,
 * from a caller or a leader, must fit one frame of the write-ahead log: otherwise the group would retry the write
 * forever.
 */
export function checkedSettings(given: Partial<GroupSettings> | undefined, frameBytesMax: number): GroupSettings {
  const settings = { ...groupSettings, ...given };
  const { followerPinBytesMax, appendBytesMax, appendsBytesMax, persistBytesMax } = settings;
  const cores = [raftSettings(settings), multiPaxosSettings(settings)];
  for (const { retainedBytesMax } of cores) {
    invariant(
      followerPinBytesMax < retainedBytesMax,
      `followerPinBytesMax ${followerPinBytesMax} is not below retainedBytesMax ${retainedBytesMax}`,
    );
  }
  invariant(
    appendBytesMax <= appendsBytesMax,
    `appendBytesMax ${appendBytesMax} is above appendsBytesMax ${appendsBytesMax}`,
  );
  const messages = cores.map(({ messageBytesMax }) => ["messageBytesMax", messageBytesMax] as const);
  for (const [name, bytes] of [...Object.entries({ appendBytesMax, persistBytesMax }), ...messages]) {
    const needed = bytes + writeOverheadBytes;
    invariant(needed <= frameBytesMax, `${name} ${bytes} needs frames of ${needed}, the log's are ${frameBytesMax}`);
  }
  return settings;
}
