/**
 * Tracks the state and metadata that are durable on a host. Checks that no log is trimmed beyond them, and that the
 * node adopts only committed chains and never goes back to an older one.
 */
import type { CoreView, MemberId } from "@quipu/consensus";
import type { Chain } from "@quipu/log";
import type { SimulatedDisk } from "../disk.ts";
import { check } from "../failure.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { ConsensusChecker } from "./checker.ts";
import { durableMetadataPosition, generationOf, metadataGroup } from "./metadata-checker.ts";
import { durablePosition } from "./durable-store.ts";

export interface HostStoresOptions {
  readonly node: number;
  readonly chains: ChainCheckers;
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  readonly note: (text: string) => void;
  /** The member that runs here, or ran last. */
  readonly member: () => MemberId | undefined;
  readonly disk: () => SimulatedDisk;
}

export class HostStores {
  readonly #options: HostStoresOptions;
  /** The index after which each group's log begins, as last seen in this incarnation. */
  readonly #logBegins = new Map<number, number>();
  /** The version of the chain that a member used last, keyed by member and shard. */
  readonly #chainVersions = new Map<string, number>();
  /**
   * The position up to which a member has said that its state is durable, keyed by member and shard. {@link ClusterLog}
   * checks this claim.
   */
  readonly #statesUpTo = new Map<string, number>();
  /** The index up to which each member had the metadata in its file. */
  readonly #metadataUpTo = new Map<number, number>();
  #groups: readonly number[] = [];

  constructor(options: HostStoresOptions) {
    this.#options = options;
  }

  /** Called when a new incarnation starts. */
  begins(): void {
    // The node may now become a new member. Others still rely on what the old one has reported as stored.
    const member = this.#options.member();
    if (member !== undefined) this.metadataUpTo(member);
    this.#logBegins.clear();
    this.#groups = [];
  }

  /**
   * Records the groups that are on the disk. Checks that no open group was deleted while this member is a voter in it.
   */
  hasGroups(made: readonly number[]): void {
    const { chains, node, checkerOf } = this.#options;
    const member = this.#options.member();
    for (const group of this.#groups.filter((each) => !made.includes(each))) {
      const { voters = [], outgoing = [] } = checkerOf(group)?.configuration ?? {};
      const isNeeded = chains.openGroups.includes(group) && [...voters, ...outgoing].some((each) => each === member);
      check(!isNeeded, "placement", () => `node ${node} forgets group ${group}, in which member ${member} votes`);
    }
    this.#groups = made;
  }

  /** Checks after a step of a group that its trimmed entries are durable in the state store or the metadata file. */
  logBegins(group: number, { start, member }: CoreView): void {
    const before = this.#logBegins.get(group);
    this.#logBegins.set(group, start.index);
    if (before === undefined || start.index <= before) return;
    const stored = this.#durableUpTo(group, member);
    check(
      stored >= start.index,
      "trimmed-too-far",
      () => `node ${this.#options.node}: group ${group} begins after ${start.index}, what is on disk ends at ${stored}`,
    );
  }

  checkpointed(shard: number, upTo: number): void {
    const member = this.#options.member();
    if (member !== undefined) {
      this.#statesUpTo.set(`${member}/${shard}`, Math.max(this.stateUpTo(member, shard), upTo));
    }
  }

  /** Records the states on a disk that is about to be lost. A leader may still act on the member's last report of them. */
  beforeLoss(): void {
    const prefix = `${this.#options.member()}/`;
    for (const key of this.#chainVersions.keys())
      if (key.startsWith(prefix)) this.checkpointed(Number(key.slice(prefix.length)), 0);
  }

  /** Returns the log position up to which this member's store has, or had, the state of a shard. */
  stateUpTo(member: MemberId, shard: number): number {
    const said = this.#statesUpTo.get(`${member}/${shard}`) ?? 0;
    return member === this.#options.member() ? Math.max(said, durablePosition(this.#options.disk(), shard)) : said;
  }

  /** Returns the index in the metadata group up to which this member's file has, or had, the metadata. */
  metadataUpTo(member: MemberId): number {
    const { disk } = this.#options;
    const found = member === this.#options.member() ? durableMetadataPosition(disk(), generationOf(member)) : 0;
    const upTo = Math.max(found, this.#metadataUpTo.get(member) ?? 0);
    this.#metadataUpTo.set(member, upTo);
    return upTo;
  }

  /** Checks that the chain which this node has adopted was committed, and is no older than any that it used before. */
  goesBy(shard: number, adopted: Chain): void {
    const { node, chains, note } = this.#options;
    const member = this.#options.member();
    if (member === undefined) return;
    const { version } = adopted;
    const key = `${member}/${shard}`;
    const before = this.#chainVersions.get(key) ?? 0;
    if (version === before) return;
    check(version > before, "went-back", () => `node ${node}: version of chain ${shard} ${before} -> ${version}`);
    this.#chainVersions.set(key, version);
    chains.of(shard).adopted(`node ${node}`, adopted);
    note(`node ${node} goes by version ${version} of chain ${shard}`);
  }

  /** Returns the index up to which this node would not need the group's entries after a crash right now. */
  #durableUpTo(group: number, member: MemberId): number {
    const { disk, chains } = this.#options;
    if (group === metadataGroup) return durableMetadataPosition(disk(), generationOf(member));
    return chains.toGroup(group, (shard) => durablePosition(disk(), shard));
  }
}
