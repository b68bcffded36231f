/**
 * Maintains the membership of a group without an operator. A member that is in no configuration asks to join. The
 * leader admits it as a learner, in place of the member that ran on the same node before it lost its disk, and promotes
 * learners that have caught up to voters, also in place of voters that are lost or about to be switched off. One change
 * runs at a time; refused ones are retried later. A leader whose disk is full transfers its leadership. If the leader has left the cluster, another member takes over. {@link nextMembers}
 * decides where the replicas are to be on certain nodes.
 */
import { type CoreView, isJoint, isLearner, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { GroupHost } from "./group-host.ts";
import { type GroupPlacement, nextMembers } from "./next-members.ts";
import { learnersToPromote } from "./promotion.ts";
import type { NodeHeartbeats } from "./node-heartbeats.ts";

export type ChangeMembers = (voters: readonly MemberId[], learners: readonly MemberId[]) => Promise<void>;

export class MembershipController {
  readonly #host: GroupHost;
  readonly #nodeHeartbeats: Pick<NodeHeartbeats, "silentTicks">;
  readonly #change: ChangeMembers;
  readonly #membersChange: boolean;
  /** A change that this keeper requested is in progress. */
  #changing = false;
  /** Since this process has started, this node was a member for certain. */
  #wasMember = false;
  /** How often in a row the leader was not in the cluster. */
  #looksWithoutLeader = 0;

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
    const isLook = nowTicks % settings.joinTicks === 0;
    if (isLook && isLeader) this.#handOver();
    if (isLook && !isLeader) this.#replaceLeader();
    if (!this.#membersChange) return;
    const hasLearners = configuration.learners.length > 0;
    const isPlacementLook = hasLearners || nowTicks % settings.announceTicks === 0;
    const placement = isLeader && isPlacementLook ? this.#placement : undefined;
    if (placement !== undefined) this.#place(placement);
    else if (isLeader && settings.promoteLearners && hasLearners) this.#promote();
    if (!isLook) {
      // A shard that moves waits for it.
      const isSoon = nowTicks % settings.announceTicks === 0 && membersOf(configuration).length === 0;
      if (isSoon && this.#placement !== undefined) this.#askToJoin();
      return;
    }
    if (isLeader) this.#expel();
    const view = this.#host.inspect();
    this.#wasMember ||=
      membersOf(view.configuration).includes(view.member) && view.configurationIndex <= view.committed;
    if (membersOf(configuration).length === 0 || this.#mayNotBeIn(view)) this.#askToJoin();
  }

  /**
   * True if this member's admission is in its log but not known to be committed, since another leader may have replaced
   * that entry; or if the configuration still lists the member that ran on this node before; or if this member belongs to the
   * group and is not in it, or hears no leader. One that was removed knows that, and does not ask again.
   */
  #mayNotBeIn({ member, configuration, configurationIndex, committed }: CoreView): boolean {
    if (isLearner(configuration, member) && configurationIndex > committed) return true;
    const members = membersOf(configuration);
    const { settings, group } = this.#host;
    const isWanted = this.#placement?.stays(member) ?? settings.belongs(group, this.#wasMember);
    // It may have been let go while it was down, or by a leader that had not heard of it yet: then its own log does not say so, and no
    // leader speaks to it.
    if (members.includes(member)) return isWanted && this.#host.leadership.leader === undefined;
    // It was let go, and is wanted again before it has forgotten anything.
    return isWanted || members.some((other) => nodeOf(other) === nodeOf(member));
  }

  get #placement(): GroupPlacement | undefined {
    return this.#host.settings.placementOf(this.#host.group);
  }

  /** True if a member has to go, or to give its vote away, since the group fell asleep; no message tells the group. */
  get mustExpel(): boolean {
    const { settings, configuration, group, leadership } = this.#host;
    if (leadership.role !== "leader") return this.#hasLeaderGone;
    if (!this.#membersChange) return false;
    const placement = this.#placement;
    if (placement === undefined && this.#hasSuccessor && this.#leavingVoter !== undefined) return true;
    return membersOf(configuration).some(
      (member) => settings.expels(member, group) || placement?.mayGo(member) === true,
    );
  }

  /** Must run inside a job. */
  onJoin(from: MemberId): void {
    if (!this.#membersChange || !this.#mayChange()) return;
    const { configuration, progress } = this.#host.inspect();
    // A late message of a member that has been replaced since, and can no longer be reached.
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

  /** A voter that a learner should replace: its node is to be switched off, or is lost. */
  get #leavingVoter(): MemberId | undefined {
    const { configuration, settings, member: self } = this.#host;
    const isLost = (voter: MemberId): boolean => this.#nodeHeartbeats.silentTicks(voter) >= settings.lostTicks;
    return configuration.voters.find((voter) => voter !== self && (settings.yields(voter) || isLost(voter)));
  }

  /** A learner that is alive, and stays. */
  get #hasSuccessor(): boolean {
    const { configuration, settings } = this.#host;
    const isAlive = (member: MemberId): boolean => this.#nodeHeartbeats.silentTicks(member) === 0;
    return settings.promoteLearners && configuration.learners.some((each) => isAlive(each) && !settings.yields(each));
  }

  /**
   * Promotes learners that have caught up to voters, as many at once as keep the number of voters odd. Where there are enough voters, a learner
   * takes the place of one that has to go, which goes on as a learner.
   */
  #promote(): void {
    if (!this.#mayChange()) return;
    const { configuration, progress, committed } = this.#host.inspect();
    const { voters, learners } = configuration;
    const { votersMax, promoteLagMax, yields } = this.#host.settings;
    const isReady = ({ member, state, active, match }: (typeof progress)[number]): boolean =>
      learners.includes(member) &&
      !yields(member) &&
      state === "replicate" &&
      active &&
      committed - match <= promoteLagMax;
    const ready = progress.filter(isReady).map(({ member }) => member);
    const promoted = ready.slice(0, learnersToPromote(voters.length, ready.length, votersMax));
    if (promoted.length > 0) {
      this.#begin(
        [...voters, ...promoted],
        learners.filter((member) => !promoted.includes(member)),
      );
      return;
    }
    const [successor] = ready;
    const leaving = successor === undefined ? undefined : this.#leavingVoter;
    if (successor === undefined || leaving === undefined) return;
    this.#begin(
      [...voters.filter((member) => member !== leaving), successor],
      [...learners.filter((member) => member !== successor), leaving],
    );
  }

  /**
   * Removes members that no longer belong to the cluster. If the leader is one of them, it transfers its leadership first.
   */
  #expel(): void {
    if (!this.#mayChange()) return;
    const { expels } = this.#host.settings;
    const { group, member: self } = this.#host;
    const { configuration, progress } = this.#host.inspect();
    const out = membersOf(configuration).find((member) => expels(member, group));
    if (out === undefined) return;
    const voters = configuration.voters.filter((member) => member !== out);
    if (voters.length === 0) return;
    if (out !== self) {
      this.#begin(
        voters,
        configuration.learners.filter((member) => member !== out),
      );
      return;
    }
    const [best] = progress
      .filter(({ member, state }) => voters.includes(member) && state === "replicate")
      .toSorted((left, right) => right.match - left.match);
    if (best !== undefined) this.#host.step({ type: "transferLeadership", to: best.member });
  }

  get #hasLeaderGone(): boolean {
    const { settings, group, leadership, configuration, member } = this.#host;
    const { leader } = leadership;
    return leader !== undefined && settings.expels(leader, group) && configuration.voters.includes(member);
  }

  /**
   * A node that has left the cluster is told nothing any more. If it leads this group, it does not know that it has to go, so the voters that stay
   * take over: one at a time, until one succeeds. A leader that has just joined may be new to this node only, hence the second look.
   */
  #replaceLeader(): void {
    this.#looksWithoutLeader = this.#hasLeaderGone ? this.#looksWithoutLeader + 1 : 0;
    if (this.#looksWithoutLeader < 2) return;
    const { configuration, settings, group, member: self } = this.#host;
    const staying = configuration.voters.filter((member) => !settings.expels(member, group));
    const next = staying[this.#looksWithoutLeader % staying.length];
    if (next === self) this.#host.step({ type: "transferLeadership", to: self });
  }

  /**
   * A leader without disk space accepts no appends, so it transfers its leadership to the voter with the longest log.
   */
  #handOver(): void {
    if (this.#host.refusal === undefined) return;
    const { configuration, progress } = this.#host.inspect();
    const able = progress.filter(({ member, state }) => configuration.voters.includes(member) && state === "replicate");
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
