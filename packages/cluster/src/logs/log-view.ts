/**
 * A node's view of one shard's log: the members that store the current segment, their group, and the committed
 * position.
 */
import { isJoint, type MemberId, membersOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { type ConsensusGroup, type GroupEngines, positionInLog, type VirtualLog } from "@quipu/log";
import {
  groupOf,
  isClusterEngine,
  onlyMemberOf,
  staticLearnersOf,
  staticMembersOf,
} from "../metadata/group-numbers.ts";

type Segment = ReturnType<VirtualLog["chain"]>["segments"][number];

/** The members of the cluster that store a segment. */
export interface SegmentMembers {
  readonly voters: readonly MemberId[];
  /** The voters and learners. During a change, this includes the members that are about to leave. */
  readonly members: readonly MemberId[];
  /** True if the last change of members is committed. */
  readonly isCommitted: boolean;
}

export class LogView {
  #log: VirtualLog;
  readonly #engines: Pick<GroupEngines, "group">;
  /** Caches the group number of the current segment, so that its name is not parsed at each access. */
  #known: { readonly segment: Segment; readonly number: number | undefined } | undefined;

  constructor(log: VirtualLog, engines: Pick<GroupEngines, "group">) {
    this.#log = log;
    this.#engines = engines;
  }

  get log(): VirtualLog {
    return this.#log;
  }

  /** Replaces the log after it was reopened, because this node has gained or given up its replica. */
  reopened(log: VirtualLog): void {
    this.#log = log;
  }

  /**
   * The group that stores the current segment. Undefined if this node is not in it, or if no consensus group stores the
   * segment.
   */
  get group(): ConsensusGroup | undefined {
    const segment = this.segment;
    if (segment === undefined) return undefined;
    if (this.#known?.segment !== segment) this.#known = { segment, number: groupOf(segment) };
    const { number } = this.#known;
    return number === undefined ? undefined : this.#engines.group(number);
  }

  /** The current segment: the last one of the chain. */
  get segment(): Segment | undefined {
    return this.log.chain().segments.at(-1);
  }

  /**
   * The ids of the members of the current segment's Raft or Multi-Paxos group. Undefined if no consensus group stores it, or if this node does not
   * know them.
   */
  get members(): readonly MemberId[] | undefined {
    const { segment, group } = this;
    if (segment === undefined) return undefined;
    return staticMembersOf(segment) ?? (group === undefined ? undefined : membersOf(group.configuration));
  }

  /**
   * The voters and learners of the current segment on any engine, or "datastore" if no node stores it. Undefined if
   * this node does not know yet.
   */
  get segmentMembers(): SegmentMembers | "datastore" | undefined {
    const { segment, group } = this;
    if (segment === undefined) return undefined;
    if (!isClusterEngine(segment.engine)) return "datastore";
    // The engines `local` and Multi-Paxos have fixed members, which the chain names.
    const only = onlyMemberOf(segment);
    const fixed = only === undefined ? staticMembersOf(segment) : [only];
    if (fixed !== undefined) {
      return { voters: fixed, members: [...fixed, ...staticLearnersOf(segment)], isCommitted: true };
    }
    if (group === undefined) return undefined;
    const { configuration, configurationIndex, committed } = group.inspect();
    const isCommitted = !isJoint(configuration) && configurationIndex <= committed;
    return { voters: configuration.voters, members: membersOf(configuration), isCommitted };
  }

  /** The last committed position of the log. Undefined if no group on this node stores the current segment. */
  get committedPosition(): number | undefined {
    const { segment, group } = this;
    if (segment === undefined || group === undefined) return undefined;
    return positionInLog(segment, group.inspect().committed);
  }
}

const notOpen = (): Promise<never> =>
  Promise.reject(new QuipuError("OVERLOADED", "the shard is new, and this node has not opened its log yet; retry"));

const log: VirtualLog = {
  append: notOpen,
  tail: notOpen,
  tailNow: () => undefined,
  read: () => ({ close: () => undefined }),
  trim: notOpen,
  chain: () => ({ version: 0, segments: [] }),
  reconfigure: notOpen,
  finishSealedChain: notOpen,
  dropTrimmed: notOpen,
  needsRollover: () => false,
  close: () => Promise.resolve(),
};

/** A placeholder for the log of a split child, until this node has opened the real one. */
export const unopenedLog: LogView = new LogView(log, { group: () => undefined });
