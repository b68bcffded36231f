/** The chains of all shards of a cluster, and what they say together about the groups of the cluster. */
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import { AppendChecker } from "./append-checker.ts";
import { ChainChecker, type ChainCheckerOptions } from "./chain-checker.ts";
import { MetadataChecker, metadataGroup } from "./metadata-checker.ts";
import { PlacementChecker } from "./placement-checker.ts";

export interface ChainCheckersOptions extends Pick<ChainCheckerOptions, "checkerOf"> {
  readonly shards: number;
  readonly effects: Effects;
  /** Splits create more of them. */
  readonly isSplitting: boolean;
  /** There is another one. */
  readonly onShard: () => void;
  /** Up to which position of that shard's log the state stands in the member's store. */
  readonly stateUpTo: (member: Parameters<ChainCheckerOptions["stateUpTo"]>[0], shard: number) => number;
  /** The same of the member that runs on the node. */
  readonly nodeUpTo: (node: number, shard: number) => number;
}

const chainKeys = "chain/";
const placementKeys = "replicas/";
const drainingKey = "draining";
/** The logs of each shard have their groups in a range of numbers of its own, later ones above earlier ones. */
const groupsPerShard = 2 ** 21;

export class ChainCheckers {
  /** Fed with the committed records of the metadata group. */
  readonly metadata: MetadataChecker;
  readonly appends: AppendChecker = new AppendChecker();
  readonly placements: PlacementChecker;
  /** Nodes that are to leave. */
  draining: readonly number[] = [];
  readonly #options: ChainCheckersOptions;
  readonly #chains: ChainChecker[];

  constructor(options: ChainCheckersOptions) {
    this.#options = options;
    const { shards, checkerOf, nodeUpTo, effects } = options;
    this.#chains = Array.from({ length: shards }, (_, shard) => this.#makeChain(shard));
    this.placements = new PlacementChecker(effects, checkerOf, (shard, node, group) => {
      const segment = this.of(shard).segments.find((each) => each.group === group);
      return nodeUpTo(node, shard) >= (segment?.base ?? 1) - 1;
    });
    this.metadata = new MetadataChecker((key, version, value) => {
      if (key.startsWith(placementKeys)) this.placements.stored(Number(key.slice(placementKeys.length)), value);
      if (key === drainingKey) this.draining = new TextDecoder().decode(value).split(" ").filter(Boolean).map(Number);
      if (!key.startsWith(chainKeys)) return;
      const chain = this.of(Number(key.slice(chainKeys.length)));
      const segments = chain.segments.length;
      chain.stored(version, value);
      if (segments > 0 && chain.segments.length > segments) effects.count("log switched");
    });
  }

  /** A node may know of a new shard before the books do. */
  of(shard: number): ChainChecker {
    const { isSplitting, onShard } = this.#options;
    while (isSplitting && this.#chains.length <= shard) {
      this.#chains.push(this.#makeChain(this.#chains.length));
      onShard();
    }
    const chain = this.#chains[shard];
    check(chain !== undefined, "chain", () => `the cluster stores a chain of shard ${shard}, which it does not have`);
    return chain;
  }

  #makeChain(shard: number): ChainChecker {
    const { shards, checkerOf, stateUpTo, nodeUpTo } = this.#options;
    return new ChainChecker({
      checkerOf,
      isSplit: shard >= shards,
      stateUpTo: (member) => stateUpTo(member, shard),
      isOnAllPlaced: (upTo) => this.placements.of(shard)?.nodes.every((node) => nodeUpTo(node, shard) >= upTo) === true,
    });
  }

  /** Every shard has a log. */
  get areBootstrapped(): boolean {
    return this.#chains.every(({ version }) => version > 0);
  }

  get isSwitching(): boolean {
    return this.#chains.some(({ isSwitching }) => isSwitching);
  }

  /** The metadata group, and those that take or will take what is appended. */
  get openGroups(): readonly number[] {
    return [metadataGroup, ...this.#chains.flatMap(({ openGroups }) => openGroups)];
  }

  /** Those that keep the present end of a log. */
  get lastGroups(): readonly number[] {
    return this.#chains.map(({ segments }) => segments.at(-1)?.group).filter((group) => group !== undefined);
  }

  /** Those whose end is set, as long as a chain names them. */
  get sealedGroups(): readonly number[] {
    return this.#chains.flatMap(({ sealedGroups }) => sealedGroups);
  }

  /** Of a group that keeps a log. */
  shardOf(group: number): number {
    return Math.floor(group / groupsPerShard);
  }

  /** Whether the node is to have a part of that group. */
  isOn(group: number, node: number): boolean {
    return group === metadataGroup || this.placements.isOn(this.shardOf(group), node);
  }

  /** Later than all that the chain of its shard names: a node may have made it for a switch that it announces next. */
  isAhead(group: number): boolean {
    const { openGroups, sealedGroups } = this.of(this.shardOf(group));
    return group !== metadataGroup && [...openGroups, ...sealedGroups].every((named) => named < group);
  }

  /** Whether that text is about a log on a service that a chain names. */
  names(text: string): boolean {
    return this.#chains.some((chain) => chain.names(text));
  }

  /** Names of the logs on a service to which shards append. */
  get logsOnService(): readonly string[] {
    return this.#chains.flatMap(({ logOnService }) => logOnService ?? []);
  }

  /** A part of a log is, or is about to be, on one disk only. */
  get isKeptAlone(): boolean {
    return this.#chains.some(({ isKeptAlone }) => isKeptAlone);
  }

  /** A log goes on on one disk only. */
  get goesOnAlone(): boolean {
    return this.#chains.some(({ goesOnAlone }) => goesOnAlone);
  }

  /** In positions of that group, up to where it is needed no more for states that reach so far; below 1: before it. */
  toGroup(group: number, stateUpTo: (shard: number) => number): number {
    const shard = this.#chains.findIndex(({ segments }) => segments.some((segment) => segment.group === group));
    return shard < 0 ? 0 : this.of(shard).toGroup(group, stateUpTo(shard));
  }

  get text(): string {
    return this.#chains.map(({ text }) => text).join("; ");
  }
}
