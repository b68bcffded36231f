/** The chain checkers of all shards of a cluster, with queries about the groups that the chains name. */
import { membersOf, nodeOf, quorumIndex } from "@quipu/consensus";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import { AppendChecker } from "./append-checker.ts";
import { ChainChecker, type ChainCheckerOptions } from "./chain-checker.ts";
import { MetadataChecker, metadataGroup } from "./metadata-checker.ts";
import { PlacementChecker } from "./placement-checker.ts";
import type { RegisteredNode, StoredMap } from "@quipu/cluster";

export interface ChainCheckersOptions extends Pick<ChainCheckerOptions, "checkerOf" | "recordOnService"> {
  readonly shards: number;
  readonly effects: Effects;
  /** True if splits can add shards. */
  readonly isSplitting: boolean;
  /** Called when a shard is added. */
  readonly onShard: () => void;
  /** Returns the log position up to which the member's store has the state of the shard. */
  readonly stateUpTo: (member: Parameters<ChainCheckerOptions["stateUpTo"]>[0], shard: number) => number;
  /** Returns `stateUpTo` for the member that runs on the node. */
  readonly nodeUpTo: (node: number, shard: number) => number;
}

const chainKeys = "chain/";
const placementKeys = "replicas/";
const mapKey = "shards";
const registryKey = "nodes";
/** The size of each shard's range of group numbers. Within a range, later groups have higher numbers. */
const groupsPerShard = 2 ** 21;

export class ChainCheckers {
  /** Fed with the committed records of the metadata group. */
  readonly metadata: MetadataChecker;
  readonly appends: AppendChecker = new AppendChecker();
  readonly placements: PlacementChecker;
  /** The nodes in the node registry. */
  registered: readonly number[] = [];
  /** The registered node that is being removed or replaced. */
  departing: number | undefined;
  /** True while a merge is announced. */
  isMerging = false;
  readonly #options: ChainCheckersOptions;
  readonly #chains: ChainChecker[];
  /** The shards that the planner has split off. */
  readonly #planned = new Set<number>();

  constructor(options: ChainCheckersOptions) {
    this.#options = options;
    const { shards, checkerOf, stateUpTo, nodeUpTo, effects } = options;
    this.#chains = Array.from({ length: shards }, (_, shard) => this.#makeChain(shard));
    this.placements = new PlacementChecker(effects, checkerOf, (shard, node, group) => {
      const segment = this.of(shard).segments.find((each) => each.group === group);
      // The leader judges the member in the group. Its node may have lost the disk since, and be a new member by now.
      const configuration = checkerOf(group)?.configuration;
      const member = configuration && membersOf(configuration).find((each) => nodeOf(each) === node);
      const upTo = member === undefined ? nodeUpTo(node, shard) : stateUpTo(member, shard);
      return upTo >= (segment?.base ?? 1) - 1;
    });
    this.metadata = new MetadataChecker((key, version, value) => this.#stored(key, version, value));
  }

  #stored(key: string, version: number, value: Uint8Array): void {
    if (key.startsWith(placementKeys)) this.placements.stored(Number(key.slice(placementKeys.length)), value);
    if (key === registryKey) {
      const { nodes = [] } = JSON.parse(new TextDecoder().decode(value)) as { nodes?: readonly RegisteredNode[] };
      this.registered = nodes.map(({ node }) => node);
      this.departing = nodes.find(({ state }) => state === "decommissioning" || state === "leaving")?.node;
    }
    if (key === mapKey) this.#mapStored(JSON.parse(new TextDecoder().decode(value)) as StoredMap);
    if (!key.startsWith(chainKeys)) return;
    const chain = this.of(Number(key.slice(chainKeys.length)));
    const segments = chain.segments.length;
    chain.stored(version, value);
    if (segments > 0 && chain.segments.length > segments) this.#options.effects.count("log switched");
  }

  #mapStored({ merges = [], merged = [], past = [] }: StoredMap): void {
    for (const { child, isPlanned } of past) {
      if (isPlanned !== true || this.#planned.has(child)) continue;
      this.#planned.add(child);
      this.#options.effects.count("planner split a shard");
    }
    if (!this.isMerging && merges.length > 0) this.#options.effects.count("merge announced");
    this.isMerging = merges.length > 0;
    for (const { source } of merged) {
      // Operators do not end the planner's shards (chaos.ts).
      if (this.#planned.has(source) && !this.placements.hasEnded(source))
        this.#options.effects.count("planner merged shards");
      this.placements.end(source);
    }
  }

  /** The chains of the shards that no merge has ended. */
  get #present(): readonly ChainChecker[] {
    return this.#chains.filter((_, shard) => !this.placements.hasEnded(shard));
  }

  /**
   * Returns the checker of a shard. Creates it if needed, because a node may know of a new shard before the checkers
   * do.
   */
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
    const { shards, checkerOf, recordOnService, stateUpTo, nodeUpTo } = this.#options;
    return new ChainChecker({
      checkerOf,
      recordOnService,
      isSplit: shard >= shards,
      stateUpTo: (member) => stateUpTo(member, shard),
      isOnPresentMembers: (upTo) => {
        const [placement, cluster] = [this.placements.of(shard), checkerOf(metadataGroup)?.configuration];
        if (placement !== undefined) return placement.nodes.every((node) => nodeUpTo(node, shard) >= upTo);
        if (cluster === undefined || cluster.voters.length === 0) return false;
        return quorumIndex(cluster, (member) => stateUpTo(member, shard)) >= upTo;
      },
    });
  }

  /** True if every shard has a log. */
  get areBootstrapped(): boolean {
    return this.#present.every(({ version }) => version > 0);
  }

  get isSwitching(): boolean {
    return this.#present.some(({ isSwitching }) => isSwitching);
  }

  /** The metadata group, and the groups that accept appends or will after a switch. */
  get openGroups(): readonly number[] {
    return [metadataGroup, ...this.#present.flatMap(({ openGroups }) => openGroups)];
  }

  /** The groups that store the last segment of a log. */
  get lastGroups(): readonly number[] {
    return this.#present.map(({ segments }) => segments.at(-1)?.group).filter((group) => group !== undefined);
  }

  /** The groups of the ended segments that are still in a chain. */
  get sealedGroups(): readonly number[] {
    return this.#present.flatMap(({ sealedGroups }) => sealedGroups);
  }

  /** Returns the shard whose log `group` stores. Not for the metadata group. */
  shardOf(group: number): number {
    return Math.floor(group / groupsPerShard);
  }

  /** True if the node should have a replica of the group. */
  isOn(group: number, node: number): boolean {
    return group === metadataGroup || this.placements.isOn(this.shardOf(group), node);
  }

  /**
   * True if `group` is newer than all groups in its shard's chain. A node may have created it for a switch that is not
   * announced yet.
   */
  isAhead(group: number): boolean {
    const { openGroups, sealedGroups } = this.of(this.shardOf(group));
    return group !== metadataGroup && [...openGroups, ...sealedGroups].every((named) => named < group);
  }

  /** True if `text` mentions a log on an external service that is in a chain. */
  names(text: string): boolean {
    return this.#present.some((chain) => chain.names(text));
  }

  /** Names of the logs on a service to which shards append. */
  get logsOnService(): readonly string[] {
    return this.#present.flatMap(({ logOnService }) => logOnService ?? []);
  }

  /** True if a segment of some log is, or is about to be, on one disk only. */
  get isKeptAlone(): boolean {
    return this.#present.some(({ isKeptAlone }) => isKeptAlone);
  }

  /** True if the open segment of some log is on one disk only. */
  get goesOnAlone(): boolean {
    return this.#present.some(({ goesOnAlone }) => goesOnAlone);
  }

  /**
   * Converts the position that `stateUpTo` gives for the group's shard to an index in `group`. The state no longer
   * needs the group's entries up to there. Below 1 if the position is before the group's segment.
   */
  toGroup(group: number, stateUpTo: (shard: number) => number): number {
    const shard = this.#chains.findIndex(({ segments }) => segments.some((segment) => segment.group === group));
    return shard < 0 ? 0 : this.of(shard).toGroup(group, stateUpTo(shard));
  }

  get text(): string {
    return this.#present.map(({ text }) => text).join("; ");
  }
}
