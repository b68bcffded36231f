/** The log of one shard as its node sees it: who keeps the present segment, who leads, how far it is. */
import { isJoint, type MemberId, membersOf } from "@quipu/consensus";
import type { ConsensusGroup, GroupEngines, VirtualLog } from "@quipu/log";
import { groupOf, onlyMemberOf, staticLearnersOf, staticMembersOf } from "../metadata/group-numbers.ts";

type Segment = ReturnType<VirtualLog["chain"]>["segments"][number];

/** The members of the cluster that keep a segment. */
export interface SegmentMembers {
  readonly voters: readonly MemberId[];
  /** Voters and learners; during a change also those that are about to leave. */
  readonly members: readonly MemberId[];
  /** The last change of members is committed. */
  readonly isSettled: boolean;
}

export class LogView {
  #log: VirtualLog;
  readonly #engines: Pick<GroupEngines, "group">;
  /** Of the present segment: its name is text, which is not taken apart at each look. */
  #known: { readonly segment: Segment; readonly number: number | undefined } | undefined;

  constructor(log: VirtualLog, engines: Pick<GroupEngines, "group">) {
    this.#log = log;
    this.#engines = engines;
  }

  get log(): VirtualLog {
    return this.#log;
  }

  /** The log was opened anew: this node has got, or given up, its part of it. */
  reopened(log: VirtualLog): void {
    this.#log = log;
  }

  /** Keeps the present segment; undefined: this node has no part in that, or no group of the cluster does it. */
  get group(): ConsensusGroup | undefined {
    const segment = this.segment;
    if (segment === undefined) return undefined;
    if (this.#known?.segment !== segment) this.#known = { segment, number: groupOf(segment) };
    const { number } = this.#known;
    return number === undefined ? undefined : this.#engines.group(number);
  }

  /** The present one. */
  get segment(): Segment | undefined {
    return this.log.chain().segments.at(-1);
  }

  /** Who keeps the present segment; undefined: none of the cluster, or it is not known here. */
  get members(): readonly MemberId[] | undefined {
    const { segment, group } = this;
    if (segment === undefined) return undefined;
    return staticMembersOf(segment) ?? (group === undefined ? undefined : membersOf(group.configuration));
  }

  /** Who keeps the present segment. "service": etcd, say, and no member of the cluster; undefined: this node does not know yet. */
  get segmentMembers(): SegmentMembers | "service" | undefined {
    const { segment, group } = this;
    if (segment === undefined) return undefined;
    if (groupOf(segment) === undefined) return "service";
    const only = onlyMemberOf(segment);
    const fixed = only === undefined ? staticMembersOf(segment) : [only];
    if (fixed !== undefined) {
      return { voters: fixed, members: [...fixed, ...staticLearnersOf(segment)], isSettled: true };
    }
    if (group === undefined) return undefined;
    const { configuration, configurationIndex, committed } = group.inspect();
    const isSettled = !isJoint(configuration) && configurationIndex <= committed;
    return { voters: configuration.voters, members: membersOf(configuration), isSettled };
  }

  /** Undefined where no group of this node keeps the present segment. */
  get committedPosition(): number | undefined {
    const { segment, group } = this;
    if (segment === undefined || group === undefined) return undefined;
    return segment.base - 1 + group.inspect().committed;
  }
}
