/**
 * Answers questions about membership from the committed configurations: whether a disk can be lost without a majority
 * losing acknowledged data, whether a lost disk has been replaced, and whether the cluster is complete again.
 *
 * Each answer must hold in every group that matters: the metadata group, the groups that store a log or are about to,
 * and sealed groups that are still in a chain.
 */
import { type Configuration, type CoreView, type MemberId, nodeOf } from "@quipu/consensus";
import type { Random } from "@quipu/core";
import type { ConsensusChecker } from "./checker.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { ClusterHost } from "./host.ts";
import { shuffled } from "./partitions.ts";

/** The usual maximum of voters in a group. Only the initial members can be more. */
const votersMax = 5;

export class Standing {
  readonly #hosts: readonly ClusterHost[];
  readonly #checkers: ReadonlyMap<number, ConsensusChecker>;
  readonly #chains: ChainCheckers;

  constructor(hosts: readonly ClusterHost[], checkers: ReadonlyMap<number, ConsensusChecker>, chains: ChainCheckers) {
    this.#hosts = hosts;
    this.#checkers = checkers;
    this.#chains = chains;
  }

  /**
   * Marks damaged hosts as repaired once their new member is a voter. Called after steps that may have committed
   * something.
   */
  stepped(): void {
    for (const host of this.#hosts) {
      if (host.isDamaged && this.#areGroupsKnown && this.#isVoter(host) && !this.#open.some(isJoint)) host.repaired();
    }
  }

  /** True if no disk is damaged, and `host` is a voter that the others can do without. */
  mayDamage(host: ClusterHost): boolean {
    if (!this.#areGroupsKnown || this.#chains.isKeptAlone || this.#hosts.some((other) => other.isUnsound)) return false;
    const others = this.#hosts.filter((other) => other !== host);
    return (
      this.isFull(this.#hosts.filter((other) => !other.isRetired)) &&
      this.#isVoter(host) &&
      !this.#isChanging() &&
      !this.#isPreparing() &&
      this.#chains.placements.areSettled &&
      [...this.#open, ...this.#sealed].every((checker) => isMajority(others, checker.configuration))
    );
  }

  /**
   * True if `hosts` are a majority in every group that stores a log. An uncommitted configuration counts too, because it
   * is in force on the hosts that have it (Raft §6).
   */
  haveMajorities(hosts: readonly ClusterHost[]): boolean {
    if (!this.#areGroupsKnown || this.#chains.isKeptAlone || this.#open.some(isJoint)) return false;
    return this.#open.every((checker) => {
      const inForce = hosts.map((host) => this.#viewOf(checker, host)?.configuration);
      return [checker.configuration, ...inForce].every((configuration) => isMajority(hosts, configuration));
    });
  }

  /** True if a cluster that is being bootstrapped would have a majority without the disk of `host`. */
  mayWipeEarly(host: ClusterHost, initialMembers: number): boolean {
    return (
      initialMembers >= 3 &&
      host.node <= initialMembers &&
      this.#hosts.every((other) => other === host || !other.isDamaged)
    );
  }

  /**
   * True if a configuration change may be uncommitted. It may already be in force on some node, and need the very host
   * that would be lost (Raft §6).
   */
  #isChanging(): boolean {
    return this.#open.some((checker) =>
      this.#hosts.some((host) => {
        const view = this.#viewOf(checker, host);
        return view === undefined || view.configurationIndex > checker.registry.committedUpTo;
      }),
    );
  }

  /** True if a node is preparing a group that may still be announced, with the voters of that time. */
  #isPreparing(): boolean {
    return this.#hosts.some(({ process }) => process?.groups.some(({ group }) => this.#chains.isAhead(group)));
  }

  /** True if in every group the committed configuration consists of exactly the members of `hosts`. */
  isFull(hosts: readonly ClusterHost[]): boolean {
    const isRetiredMember = (member: MemberId): boolean =>
      this.#hosts.some((host) => host.isRetired && host.member === member);
    for (const [group, checker] of this.#openGroups) {
      const configuration = checker.configuration;
      if (configuration === undefined || configuration.outgoing.length > 0) return false;
      const voters = configuration.voters.filter((voter) => !isRetiredMember(voter));
      const members = hosts.filter(({ node }) => this.#chains.isOn(group, node)).map(({ member }) => member);
      // The last of an even number of members is a learner, and so are those that join a group with five voters.
      const followersMax = configuration.voters.length >= votersMax ? Infinity : members.length % 2 === 0 ? 1 : 0;
      const isFollowing = configuration.learners.length > 0 && configuration.learners.length <= followersMax;
      const inGroup = isFollowing ? [...voters, ...configuration.learners] : voters;
      if (inGroup.length !== members.length || !inGroup.every((voter) => members.includes(voter))) return false;
    }
    return this.#open.length > 0;
  }

  /** Draws hosts that may stay dead permanently: the rest is an undamaged majority with all acknowledged data. */
  expendable(random: Random): readonly ClusterHost[] {
    const isWhole = this.isFull(this.#hosts) && !this.#hosts.some((host) => host.isUnsound) && !this.#isChanging();
    if (!isWhole || this.#isPreparing() || this.#chains.isKeptAlone) return [];
    const count = Math.floor((this.#hosts.length - 1) / 2);
    const chosen = shuffled(this.#hosts, random).slice(0, 1 + random.below(count));
    const rest = this.#hosts.filter((host) => !chosen.includes(host));
    return this.#sealed.every((checker) => isMajority(rest, checker.configuration)) ? chosen : [];
  }

  /** Lists the reasons why a node is still needed: the groups in which it votes, and any placement that names it. */
  neededBy(node: number): readonly string[] {
    const groups = this.#openGroups.filter(([, { configuration }]) => {
      const voters = [...(configuration?.voters ?? []), ...(configuration?.outgoing ?? [])];
      return voters.some((voter) => nodeOf(voter) === node);
    });
    const places = this.#chains.placements.isWanted(node) ? ["a placement"] : [];
    return [...groups.map(([group]) => `group ${group}`), ...places];
  }

  text(): string {
    return [...this.#checkers]
      .map(
        ([group, checker]) =>
          `group ${group}: ${JSON.stringify(checker.configuration)} led by ${checker.leader()?.member}`,
      )
      .join("; ");
  }

  /** True if every open group has a checker. During bootstrap, a chain may name a group that no node has opened yet. */
  get #areGroupsKnown(): boolean {
    return this.#chains.areBootstrapped && this.#open.length === this.#chains.openGroups.length;
  }

  get #open(): readonly ConsensusChecker[] {
    return this.#checkersOf(this.#chains.openGroups);
  }

  get #openGroups(): readonly (readonly [group: number, checker: ConsensusChecker])[] {
    return this.#chains.openGroups.flatMap((group) => {
      const checker = this.#checkers.get(group);
      return checker === undefined ? [] : [[group, checker] as const];
    });
  }

  get #sealed(): readonly ConsensusChecker[] {
    return this.#checkersOf(this.#chains.sealedGroups);
  }

  #checkersOf(groups: readonly number[]): readonly ConsensusChecker[] {
    return groups.map((group) => this.#checkers.get(group)).filter((checker) => checker !== undefined);
  }

  #viewOf(checker: ConsensusChecker, host: ClusterHost): CoreView | undefined {
    return checker.member(host.member as MemberId)?.view;
  }

  /** True if the host's member is a voter in every open group that it should have a replica of. */
  #isVoter(host: ClusterHost): boolean {
    return this.#openGroups.every(([group, { configuration }]) => {
      return !this.#chains.isOn(group, host.node) || configuration?.voters.some((voter) => voter === host.member);
    });
  }
}

/** True if the current members of `hosts` are a majority of the voters. */
function isMajority(hosts: readonly ClusterHost[], configuration: Configuration | undefined): boolean {
  const voters = configuration?.voters ?? [];
  const present = voters.filter((voter) =>
    hosts.some(({ member, node }) => member === voter && node === nodeOf(voter)),
  );
  return voters.length === 0 || present.length > voters.length / 2;
}

function isJoint(checker: ConsensusChecker): boolean {
  return (checker.configuration?.outgoing.length ?? 0) > 0;
}
