/**
 * What a host has on its disk of state and metadata, and what it may do without for it: no log begins later than what
 * stands there; and the chains by which its node goes are ones that were committed, never older ones than before.
 */
import type { CoreView, MemberId } from "@quipu/consensus";
import type { Chain } from "@quipu/log";
import type { SimulatedDisk } from "../disk.ts";
import { check } from "../failure.ts";
import type { SimulatedKeyValueStore } from "../key-value-store.ts";
import type { ConsensusChecker } from "./checker.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import { durableMetadataPosition, generationOf, metadataGroup } from "./metadata-checker.ts";
import { durablePosition } from "./stored-position.ts";

export interface HostStoresOptions {
  readonly node: number;
  readonly chains: ChainCheckers;
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  readonly note: (text: string) => void;
  /** The member that runs here, or ran last. */
  readonly member: () => MemberId | undefined;
  readonly disk: () => SimulatedDisk;
  readonly store: () => SimulatedKeyValueStore;
}

export class HostStores {
  readonly #options: HostStoresOptions;
  /** After which position each group's log begins, as last seen in this life. */
  readonly #logBegins = new Map<number, number>();
  /** By member and shard: version of the chain that the member has shown last. */
  readonly #chainVersions = new Map<string, number>();
  /** The same: up to where the member had the state in its store, by its own word, which {@link ClusterLog} checks. */
  readonly #statesUpTo = new Map<string, number>();
  /** Up to where they had the metadata in their file. */
  readonly #metadataUpTo = new Map<number, number>();
  #groups: readonly number[] = [];

  constructor(options: HostStoresOptions) {
    this.#options = options;
  }

  /** A life. */
  begins(): void {
    this.#logBegins.clear();
    this.#groups = [];
  }

  /** Groups that are on the disk. None goes while the cluster counts on this member of it. */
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

  /** A step of a group: what its log has lost stands in the state, or in the metadata file. */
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

  /** Up to which position of its log the state of a shard stands, or stood, in the store of this member of the node. */
  stateUpTo(member: MemberId, shard: number): number {
    const said = this.#statesUpTo.get(`${member}/${shard}`) ?? 0;
    return member === this.#options.member() ? Math.max(said, durablePosition(this.#options.store(), shard)) : said;
  }

  /** Up to which position of its group the metadata stands, or stood, in the file of this member of the node. */
  metadataUpTo(member: MemberId): number {
    const { disk } = this.#options;
    const found = member === this.#options.member() ? durableMetadataPosition(disk(), generationOf(member)) : 0;
    const upTo = Math.max(found, this.#metadataUpTo.get(member) ?? 0);
    this.#metadataUpTo.set(member, upTo);
    return upTo;
  }

  /** The chain by which this node goes is one that was committed, and no older than any that it has shown. */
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

  /** Without which positions of that group this node can do, as a crash right now would leave its disk. */
  #durableUpTo(group: number, member: MemberId): number {
    const { disk, store, chains } = this.#options;
    if (group === metadataGroup) return durableMetadataPosition(disk(), generationOf(member));
    return chains.toGroup(group, (shard) => durablePosition(store(), shard));
  }
}

/** The store, telling when a checkpoint is being written. */
export function watched(
  store: SimulatedKeyValueStore,
  onWriting: (isWriting: boolean) => void,
): SimulatedKeyValueStore {
  const batch = store.batch.bind(store);
  store.batch = () => {
    const made = batch();
    const write = made.write.bind(made);
    made.write = (options) => {
      onWriting(true);
      return write(options).finally(() => onWriting(false));
    };
    return made;
  };
  return store;
}
