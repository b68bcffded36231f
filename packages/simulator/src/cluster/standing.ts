/**
 * Who is in which configuration, by what is committed: whether a disk may be lost now without a majority losing what
 * it acknowledged, whether a lost one has been replaced, and whether the cluster is whole again. It must hold in every group
 * that matters: that of the metadata, those that keep the log or are about to, and sealed ones as long as the chain has them.
 */
import { type Configuration, type CoreView, type MemberId, nodeOf } from "@quipu/consensus";
import type { Random } from "@quipu/core";
import type { ConsensusBook } from "./book.ts";
import type { ChainBooks } from "./chain-books.ts";
import type { ClusterHost } from "./host.ts";
import { shuffled } from "./partitions.ts";

/** More voters than that there are only among initial members. */
const votersMax = 5;

export class Standing {
  readonly #hosts: readonly ClusterHost[];
  readonly #books: ReadonlyMap<number, ConsensusBook>;
  readonly #chains: ChainBooks;

  constructor(hosts: readonly ClusterHost[], books: ReadonlyMap<number, ConsensusBook>, chains: ChainBooks) {
    this.#hosts = hosts;
    this.#books = books;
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
      [...this.#open, ...this.#sealed].every((book) => isMajority(others, book.configuration))
    );
  }

  /** A change that is not committed may already be in force somewhere, and need the very host that goes (Raft §6). */
  #isChanging(): boolean {
    return this.#open.some((book) =>
      this.#hosts.some((host) => {
        const view = this.#viewOf(book, host);
        return view === undefined || view.configurationIndex > book.registry.committedUpTo;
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
    for (const [group, book] of this.#openGroups) {
      const configuration = book.configuration;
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
    return this.#sealed.every((book) => isMajority(rest, book.configuration)) ? chosen : [];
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
    return [...this.#books]
      .map(([group, book]) => `group ${group}: ${JSON.stringify(book.configuration)} led by ${book.leader()?.member}`)
      .join("; ");
  }

  /** While a cluster is bootstrapped its log may have members that somebody has named and nobody knows yet. */
  get #areGroupsKnown(): boolean {
    return this.#chains.areBootstrapped && this.#open.length === this.#chains.openGroups.length;
  }

  get #open(): readonly ConsensusBook[] {
    return this.#booksOf(this.#chains.openGroups);
  }

  get #openGroups(): readonly (readonly [group: number, book: ConsensusBook])[] {
    return this.#chains.openGroups.flatMap((group) => {
      const book = this.#books.get(group);
      return book === undefined ? [] : [[group, book] as const];
    });
  }

  get #sealed(): readonly ConsensusBook[] {
    return this.#booksOf(this.#chains.sealedGroups);
  }

  #booksOf(groups: readonly number[]): readonly ConsensusBook[] {
    return groups.map((group) => this.#books.get(group)).filter((book) => book !== undefined);
  }

  #viewOf(book: ConsensusBook, host: ClusterHost): CoreView | undefined {
    return book.member(host.member as MemberId)?.view;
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

function isJoint(book: ConsensusBook): boolean {
  return (book.configuration?.outgoing.length ?? 0) > 0;
}
