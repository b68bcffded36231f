/**
 * Maintains the membership of a group without an operator. A member that is in no configuration asks to join. The
 * leader admits it as a learner, in place of the member that ran on the same node before it lost its disk. It promotes
 * learners that have caught up to voters, also in place of voters that are lost or about to be switched off. One change
 * runs at a time; refused ones are retried later. A leader whose disk is full transfers its leadership. If the leader
 * has left the cluster, another member becomes leader. For a group with a placement, {@link nextMembers} chooses the
 * changes.
 */
import { type CoreView, isJoint, isLearner, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { GroupHost } from "./group-host.ts";
import {
  type GroupPlacement,
  learnersToPromote,
  membersThatKeepUp,
  nextMembers,
  oneForEachZone,
  swapForZones,
} from "./next-members.ts";
import type { NodeHeartbeats } from "./node-heartbeats.ts";

export type ChangeMembers = (voters: readonly MemberId[], learners: readonly MemberId[]) => Promise<void>;

export class MembershipController {
  readonly #host: GroupHost;
  readonly #nodeHeartbeats: Pick<NodeHeartbeats, "silentTicks">;
  readonly #change: ChangeMembers;
  readonly #membersChange: boolean;
  /** True while a change that this controller requested is in progress. */
  #changing = false;
  /** True if this member has been in a committed configuration since the process started. */
  #wasMember = false;
  /** The number of consecutive checks that found that the leader has left the cluster. */
  #checksWithoutLeader = 0;

  constructor(
    host: GroupHost,
    nodeHeartbeats: Pick<NodeHeartbeats, "silentTicks">,
    change: ChangeMembers,
    membersChange: boolean,
  ) {
    this.#host = host;
    this.#nodeHeartbeats = nodeHeartbeats;
    this.#membersChange = membersChange;
    this.#change = change;
  }

  tick(): void {
    const { settings, nowTicks, leadership, configuration } = this.#host;
    const isLeader = leadership.role === "leader";
    const isCheckDue = nowTicks % settings.joinTicks === 0;
    if (isCheckDue && isLeader) this.#handOver();
    if (isCheckDue && !isLeader) this.#replaceLeader();
    if (!this.#membersChange) return;
    const hasLearners = configuration.learners.length > 0;
    const isPlacementDue = hasLearners || nowTicks % settings.announceTicks === 0;
    const placement = isLeader && isPlacementDue ? this.#placement : undefined;
    if (placement !== undefined) this.#place(placement);
    else if (isLeader && settings.promoteLearners && hasLearners) this.#promote();
    if (isLeader && isCheckDue) this.#demote();
    if (!isCheckDue) {
      // Ask from the first tick on, and more often: a shard that is being moved waits for this member to join.
      if ((nowTicks - 1) % settings.announceTicks === 0 && this.#isAwaited) this.#askToJoin();
      return;
    }
    if (isLeader) this.#expel();
    const view = this.#host.inspect();
    this.#wasMember ||=
      membersOf(view.configuration).includes(view.member) && view.configurationIndex <= view.committed;
    if (membersOf(configuration).length === 0 || this.#mayNotBeIn(view)) this.#askToJoin();
  }

  /**
   * True if this member should ask to join, in one of three cases. Its admission is in its log but not known to be
   * committed, so another leader may have replaced that entry. The configuration still lists the member that ran on
   * this node before. Or this member belongs to the group, but is not in it or hears no leader. A member that knows
   * that it was removed does not ask again.
   */
  #mayNotBeIn({ member, configuration, configurationIndex, committed }: CoreView): boolean {
    if (isLearner(configuration, member) && configurationIndex > committed) return true;
    const members = membersOf(configuration);
    const { settings, group } = this.#host;
    const isWanted = this.#placement?.stays(member) ?? settings.belongs(group, this.#wasMember);
    // It may have been removed while it was down, or by a leader that had not heard of it yet. Then its own log does
    // not show the removal, and no leader contacts it.
    if (members.includes(member)) return isWanted && this.#host.leadership.leader === undefined;
    // It may have been removed, and be wanted again before it has discarded its replica.
    return isWanted || members.some((other) => nodeOf(other) === nodeOf(member));
  }

  /** True if the shard waits for this member to join. What its log says may be from an earlier place in the group. */
  get #isAwaited(): boolean {
    const placement = this.#placement;
    if (placement === undefined) return false;
    if (membersOf(this.#host.configuration).length === 0) return true;
    return placement.isMoving && this.#mayNotBeIn(this.#host.inspect());
  }

  get #placement(): GroupPlacement | undefined {
    return this.#host.settings.placementOf(this.#host.group);
  }

  /** True if a member must leave the quiesced group or give up its vote. No message would wake the group for that. */
  get mustExpel(): boolean {
    const { settings, configuration, group, leadership } = this.#host;
    if (leadership.role !== "leader") return this.#hasLeaderGone;
    if (!this.#membersChange) return false;
    const placement = this.#placement;
    if (placement === undefined && this.#swapWith(this.#successors) !== undefined) return true;
    if (this.#fewerVoters((member) => this.#nodeHeartbeats.silentTicks(member) === 0) !== undefined) return true;
    return membersOf(configuration).some(
      (member) => settings.expels(member, group) || placement?.mayGo(member) === true,
    );
  }

  /** Handles a request to join. Must run inside a job. */
  onJoin(from: MemberId): void {
    if (!this.#membersChange || !this.#mayChange()) return;
    const { configuration, progress } = this.#host.inspect();
    // Ignore requests of current members, and late ones of a member that has been replaced and is no longer reachable.
    if (membersOf(configuration).includes(from) || !this.#host.hub.peers().includes(from)) return;
    const isOld = (member: MemberId): boolean => nodeOf(member) === nodeOf(from);
    // The old member is still active, so it has not lost its disk: two processes use one node number, or the message
    // comes from an earlier generation.
    if (isOld(this.#host.member) || progress.some(({ member, active }) => active && isOld(member))) return;
    const { group } = this.#host;
    const { admitNewNodes, admits } = this.#host.settings;
    if ((!membersOf(configuration).some(isOld) && !admitNewNodes) || !admits(nodeOf(from), group)) return;
    const voters = configuration.voters.filter((member) => !isOld(member));
    // The only voter cannot be replaced by a member without data.
    if (voters.length === 0) return;
    this.#begin(voters, [...configuration.learners.filter((member) => !isOld(member)), from]);
  }

  #askToJoin(): void {
    const { hub, group } = this.#host;
    for (const peer of hub.peers()) hub.send(peer, { type: "join", group });
  }

  #place(placement: GroupPlacement): void {
    if (!this.#mayChange()) return;
    const step = nextMembers(this.#host.inspect(), placement, this.#host.settings.promoteLagMax);
    if (step?.type === "change") this.#begin(step.voters, step.learners);
    else if (step !== undefined) this.#host.step({ type: "transferLeadership", to: step.to });
  }

  /** A voter that a learner should replace, because its node is about to be switched off or is lost. */
  get #leavingVoter(): MemberId | undefined {
    const { configuration, settings, member: self } = this.#host;
    const isLost = (voter: MemberId): boolean => this.#nodeHeartbeats.silentTicks(voter) >= settings.lostTicks;
    return configuration.voters.find((voter) => voter !== self && (settings.yields(voter) || isLost(voter)));
  }

  /** Returns the voter that one of these learners should replace, and that learner. */
  #swapWith(learners: readonly MemberId[]): readonly [leaving: MemberId, successor: MemberId] | undefined {
    const {
      configuration: { voters },
      settings,
      member: self,
    } = this.#host;
    const [first] = learners;
    if (first === undefined) return undefined;
    const leaving = this.#leavingVoter;
    return leaving === undefined ? swapForZones({ voters, learners }, self, settings.zoneOf) : [leaving, first];
  }

  /** The learners that can replace a voter: they are alive, and their nodes are not about to be switched off. */
  get #successors(): readonly MemberId[] {
    const { configuration, settings } = this.#host;
    const isAlive = (member: MemberId): boolean => this.#nodeHeartbeats.silentTicks(member) === 0;
    return configuration.learners.filter((each) => settings.promoteLearners && isAlive(each) && !settings.yields(each));
  }

  /**
   * Promotes learners that have caught up to voters, in steps that keep the number of voters odd. If there are enough
   * voters, a learner replaces a voter that leaves or whose zone has too many, which becomes a learner.
   */
  #promote(): void {
    if (!this.#mayChange()) return;
    const view = this.#host.inspect();
    const { voters, learners } = view.configuration;
    const { votersMax, promoteLagMax, yields } = this.#host.settings;
    const ready = membersThatKeepUp(view, promoteLagMax).filter(
      (member) => learners.includes(member) && !yields(member),
    );
    const promoted = ready.slice(0, learnersToPromote(voters.length, ready.length, votersMax()));
    if (promoted.length > 0) {
      this.#begin(
        [...voters, ...promoted],
        learners.filter((member) => !promoted.includes(member)),
      );
      return;
    }
    const [leaving, successor] = this.#swapWith(ready) ?? [];
    if (successor === undefined || leaving === undefined) return;
    this.#begin(
      [...voters.filter((member) => member !== leaving), successor],
      [...learners.filter((member) => member !== successor), leaving],
    );
  }

  /** If the group has too many voters, returns those that stay: the leader, and able ones of the other zones. */
  #fewerVoters(isAble: (member: MemberId) => boolean): readonly MemberId[] | undefined {
    const { configuration, settings, member: self } = this.#host;
    const count = settings.votersMax();
    if (configuration.voters.length <= count || this.#placement !== undefined) return undefined;
    const able = configuration.voters.filter((voter) => voter !== self && !settings.yields(voter) && isAble(voter));
    return oneForEachZone([self, ...able], configuration.voters, count, settings.zoneOf);
  }

  #demote(): void {
    if (!this.#mayChange()) return;
    const view = this.#host.inspect();
    const near = membersThatKeepUp(view, this.#host.settings.promoteLagMax);
    const voters = this.#fewerVoters((voter) => near.includes(voter));
    if (voters !== undefined)
      this.#begin(
        voters,
        membersOf(view.configuration).filter((member) => !voters.includes(member)),
      );
  }

  /**
   * Removes members that no longer belong to the cluster. If the leader is one of them, it transfers its leadership
   * first.
   */
  #expel(): void {
    if (!this.#mayChange()) return;
    const { expels } = this.#host.settings;
    const { group, member: self } = this.#host;
    const { configuration } = this.#host.inspect();
    const out = membersOf(configuration).find((member) => expels(member, group));
    if (out === undefined) return;
    const voters = configuration.voters.filter((member) => member !== out);
    // The member may still be needed for the majority, if another one has failed since its removal began.
    const running = voters.filter((voter) => voter === self || this.#nodeHeartbeats.silentTicks(voter) === 0);
    if (2 * running.length <= voters.length) return;
    if (out !== self) {
      this.#begin(
        voters,
        configuration.learners.filter((member) => member !== out),
      );
      return;
    }
    this.#transferToBestOf(voters);
  }

  get #hasLeaderGone(): boolean {
    const { settings, group, leadership, configuration, member } = this.#host;
    const { leader } = leadership;
    return leader !== undefined && settings.expels(leader, group) && configuration.voters.includes(member);
  }

  /**
   * Replaces a leader that has left the cluster. Such a node gets no more metadata, so it does not know that it must
   * step down. The remaining voters try to become leader one at a time, until one succeeds. This waits for a second
   * check, because a leader that has just joined may not be known to this node yet.
   */
  #replaceLeader(): void {
    this.#checksWithoutLeader = this.#hasLeaderGone ? this.#checksWithoutLeader + 1 : 0;
    if (this.#checksWithoutLeader < 2) return;
    const { configuration, settings, group, member: self } = this.#host;
    const staying = configuration.voters.filter((member) => !settings.expels(member, group));
    const next = staying[this.#checksWithoutLeader % staying.length];
    if (next === self) this.#host.step({ type: "transferLeadership", to: self });
  }

  /**
   * A leader without disk space accepts no appends, so it transfers its leadership to the voter with the longest log.
   */
  #handOver(): void {
    if (this.#host.refusal !== undefined) this.#transferToBestOf(this.#host.inspect().configuration.voters);
  }

  /** Transfers the leadership to the one of these voters that has most of the log. */
  #transferToBestOf(voters: readonly MemberId[]): void {
    const able = this.#host
      .inspect()
      .progress.filter(({ member, state }) => voters.includes(member) && state === "replicate");
    const [best] = able.toSorted((left, right) => right.match - left.match);
    if (best !== undefined) this.#host.step({ type: "transferLeadership", to: best.member });
  }

  #mayChange(): boolean {
    const { role, configuration, configurationIndex, committed } = this.#host.inspect();
    return !this.#changing && role === "leader" && !isJoint(configuration) && configurationIndex <= committed;
  }

  #begin(voters: readonly MemberId[], learners: readonly MemberId[]): void {
    this.#changing = true;
    const ended = (): void => {
      this.#changing = false;
    };
    // The configuration shows whether the change succeeded.
    this.#change(voters, learners).then(ended, ended);
  }
}
