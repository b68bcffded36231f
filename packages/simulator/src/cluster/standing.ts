/**
 * Who is in which configuration, by what is committed: whether a disk may be lost now without a majority losing what
 * it acknowledged, whether a lost one has been replaced, and whether the cluster is whole again. It must hold in every group
 * that matters: that of the metadata, those that keep the log or are about to, and sealed ones as long as the chain has them.
 */
import { type Configuration, type CoreView, type MemberId, nodeOf } from "@quipu/consensus";
import type { Random } from "@quipu/core";
import type { ConsensusChecker } from "./checker.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { ClusterHost } from "./host.ts";
import { shuffled } from "./partitions.ts";

/** More voters than that there are only among initial members. */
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

  /** Something may have been committed: is a lost disk replaced? */
  stepped(): void {
    for (const host of this.#hosts) {
      if (host.isDamaged && this.#areGroupsKnown && this.#isVoter(host) && !this.#open.some(isJoint)) host.repaired();
    }
  }

  /** All disks are as they should be, and this host is one of the voters that the others can do without. */
  mayDamage(host: ClusterHost): boolean {
    if (!this.#areGroupsKnown || this.#chains.isKeptAlone || this.#hosts.some((other) => other.isDamaged)) return false;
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

  /** A change that is not committed may already be in force somewhere, and need the very host that goes (Raft §6). */
  #isChanging(): boolean {
    return this.#open.some((checker) =>
      this.#hosts.some((host) => {
        const view = this.#viewOf(checker, host);
        return view === undefined || view.configurationIndex > checker.registry.committedUpTo;
      }),
    );
  }

  /** Somebody makes ready a group that may be announced yet, with the voters that there were. */
  #isPreparing(): boolean {
    return this.#hosts.some(({ process }) => process?.groups.some(({ group }) => this.#chains.isAhead(group)));
  }

  /** In every group exactly these hosts' members vote, and that is committed. */
  isFull(hosts: readonly ClusterHost[]): boolean {
    const isRetiredMember = (member: MemberId): boolean =>
      this.#hosts.some((host) => host.isRetired && host.member === member);
    for (const [group, checker] of this.#openGroups) {
      const configuration = checker.configuration;
      if (configuration === undefined || configuration.outgoing.length > 0) return false;
      const voters = configuration.voters.filter((voter) => !isRetiredMember(voter));
      const members = hosts.filter(({ node }) => this.#chains.isOn(group, node)).map(({ member }) => member);
      // The last of an even number only follows, and so do those that come where five vote.
      const followersMax = configuration.voters.length >= votersMax ? Infinity : members.length % 2 === 0 ? 1 : 0;
      const isFollowing = configuration.learners.length > 0 && configuration.learners.length <= followersMax;
      const inGroup = isFollowing ? [...voters, ...configuration.learners] : voters;
      if (inGroup.length !== members.length || !inGroup.every((voter) => members.includes(voter))) return false;
    }
    return this.#open.length > 0;
  }

  /** Hosts that may stay dead for ever: the rest is a majority, whole, and has all that was acknowledged. */
  expendable(random: Random): readonly ClusterHost[] {
    const isWhole = this.isFull(this.#hosts) && !this.#hosts.some((host) => host.isDamaged) && !this.#isChanging();
    if (!isWhole || this.#isPreparing() || this.#chains.isKeptAlone) return [];
    const count = Math.floor((this.#hosts.length - 1) / 2);
    const chosen = shuffled(this.#hosts, random).slice(0, 1 + random.below(count));
    const rest = this.#hosts.filter((host) => !chosen.includes(host));
    return this.#sealed.every((checker) => isMajority(rest, checker.configuration)) ? chosen : [];
  }

  /** Groups in which a member of the node votes, and whether a shard is to have a replica there. */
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

  /** While a cluster is bootstrapped its log may have members that somebody has named and nobody knows yet. */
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

  /** In every group that it has a part of. */
  #isVoter(host: ClusterHost): boolean {
    return this.#openGroups.every(([group, { configuration }]) => {
      return !this.#chains.isOn(group, host.node) || configuration?.voters.some((voter) => voter === host.member);
    });
  }
}

/** These hosts, on the disks that their members have known from the beginning, are enough for the group. */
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
