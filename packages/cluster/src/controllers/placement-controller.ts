/**
 * Moves the replicas of placed shards on, on the node that leads the log of the shard; {@link GroupPlacement} has its group follow. It
 * says when the data are copied and when the others have been let go, and begins a new segment of the log where its group cannot
 * take in, or let go, a member: the groups of some engines never change theirs, and nobody comes back to a group that it has renounced.
 */
import { type Configuration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import { type ClusterFailpoint, Recurring } from "@quipu/shard";
import { leadsLog } from "../logs/leads-log.ts";
import type { SegmentMembers, LogView } from "../logs/log-view.ts";
import { nextInitialMembers } from "../logs/placed-members.ts";
import type { ShardChain } from "../logs/shard-chain.ts";
import { groupOf, isClusterEngine } from "../metadata/group-numbers.ts";
import { ascending, drain, type Placement, replicaNodes, type SettledAt } from "../placement/placement.ts";
import type { Placements } from "../placement/placements.ts";

export interface PlacementControllerOptions {
  readonly member: MemberId;
  readonly placements: Placements;
  /** By shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly chainOf: (shard: number) => ShardChain;
  /** Who belongs to the cluster; undefined: not known. */
  readonly cluster: () => Configuration | undefined;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  /** Where the log of one node goes on when it gets other replicas. */
  readonly engineOfSeveral: string;
  /** A broken invariant. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

const lookMs = 200;
/** A node that was not heard of for so long has no clients whose commands are in progress. */
const goneMs = 10_000;

/** What the node that leads a log knows of it. */
export interface PlacedLog {
  /** Members of the cluster. */
  readonly cluster: readonly MemberId[];
  /** Undefined: a service keeps the log. */
  readonly segmentMembers: SegmentMembers | undefined;
  /** The configuration of the present group. */
  readonly at: SettledAt;
  /** Nothing of an earlier segment is needed any more, and no switch is in progress. */
  readonly isWhole: boolean;
  readonly serves: (member: MemberId) => boolean;
  readonly isGone: (member: MemberId) => boolean;
}

/** The next step of a move; `placement` itself: there is none at present. */
export function nextPlacement(placement: Placement, log: PlacedLog): Placement {
  const { cluster, segmentMembers, at, isWhole, serves, isGone } = log;
  const { nodes, leaving, drained, settled } = placement;
  const memberOn = (node: number): MemberId | undefined => cluster.find((member) => nodeOf(member) === node);
  const isReady = (node: number): boolean => {
    const member = memberOn(node);
    return member !== undefined && serves(member) && segmentMembers?.members.includes(member) !== false;
  };
  if (!placement.isCopied) {
    // A node that has left the cluster just before the shard was placed may still keep the log.
    const keeping = (segmentMembers?.members ?? [])
      .map(nodeOf)
      .filter((node) => !replicaNodes(placement).includes(node));
    const still = ascending([...leaving, ...new Set(keeping)]);
    return nodes.every(isReady) ? { ...placement, leaving: still, isCopied: true } : placement;
  }
  const gone = leaving.filter((node) => {
    const member = memberOn(node);
    return member === undefined || isGone(member);
  });
  if (gone.length > 0) return drain(placement, gone);
  const isOthers = segmentMembers?.members.some((member) => !nodes.includes(nodeOf(member))) === true;
  if (leaving.length > 0 || !isWhole || segmentMembers?.isSettled === false || isOthers) return placement;
  // The log may have gone on in another segment since: until they have what was in the one before, the old replicas keep it.
  if (!nodes.every(isReady)) return placement;
  const isSaid = settled.group === at.group && settled.index === at.index;
  return drained.length === 0 && isSaid ? placement : { ...placement, drained: [], settled: at };
}

export class PlacementController {
  readonly #options: PlacementControllerOptions;
  readonly #looks: Recurring;
  /** When this node began to lead the log of each shard: whom it has not heard since may just have had no time yet. */
  readonly #leadsSinceMs: Map<number, number> = new Map();

  constructor(options: PlacementControllerOptions) {
    this.#options = options;
    const { clock, random } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
  }

  /** A look in progress is not waited for: it ends when the logs are closed. */
  close(): void {
    void this.#looks.close();
  }

  async #look(): Promise<void> {
    for (const [shard, view] of this.#options.logs) {
      const placement = this.#options.placements.of(shard);
      if (placement === undefined) continue;
      if (!this.#leads(shard, placement, view)) {
        this.#leadsSinceMs.delete(shard);
        continue;
      }
      try {
        await this.#keep(shard, placement, view);
      } catch (error) {
        // No quorum, no leader: the next look may find it otherwise.
        if (!(error instanceof QuipuError)) this.#options.onFatal(error);
      }
      if (this.#looks.isClosed) return;
    }
  }

  #leads(shard: number, placement: Placement, view: LogView): boolean {
    const { member, chainOf, cluster } = this.#options;
    const members = membersOf(cluster() ?? { voters: [], outgoing: [], learners: [], learnersNext: [] });
    const nodes = [...placement.nodes, ...placement.leaving];
    return leadsLog({ member, members, view, chain: chainOf(shard), nodes });
  }

  async #keep(shard: number, placement: Placement, view: LogView): Promise<void> {
    const { placements, clock } = this.#options;
    if (!this.#leadsSinceMs.has(shard)) this.#leadsSinceMs.set(shard, clock.monotonicMs());
    const log = this.#logOf(shard, view);
    if (log === undefined) return;
    if (nextPlacement(placement, log) !== placement) {
      await placements.change(shard, (present) => present && nextPlacement(present, log));
    }
    await this.#renewSegment(shard, placement, view, log);
  }

  #logOf(shard: number, { log, segment, group, segmentMembers }: LogView): PlacedLog | undefined {
    const { chainOf, clock, failpoint, placements } = this.#options;
    const cluster = this.#options.cluster();
    if (cluster === undefined || segment === undefined || segmentMembers === undefined) return undefined;
    const isUnseen = segmentMembers === "service" || failpoint === "settles-too-early";
    const chain = chainOf(shard);
    const { segments, next } = log.chain();
    const leadsForMs = clock.monotonicMs() - (this.#leadsSinceMs.get(shard) ?? 0);
    return {
      cluster: membersOf(cluster),
      segmentMembers: isUnseen ? undefined : segmentMembers,
      at: { group: groupOf(segment) ?? 0, index: group?.inspect().configurationIndex ?? 0 },
      isWhole: failpoint === "moves-before-copied" || (segments.length === 1 && next === undefined),
      // A node that is being drained may leave at any moment: no shard may depend on a replica that it gets now.
      serves: (member) => this.#serves(chain, member) && !placements.draining.includes(nodeOf(member)),
      isGone: (member) => leadsForMs >= goneMs && !chain.isAlive(member),
    };
  }

  #serves(chain: ShardChain, member: MemberId): boolean {
    return chain.serves(member) || this.#options.failpoint === "moves-before-copied";
  }

  async #renewSegment(
    shard: number,
    placement: Placement,
    view: LogView,
    { segmentMembers, at }: PlacedLog,
  ): Promise<void> {
    const { segment, log } = view;
    const cluster = this.#options.cluster();
    if (segment === undefined || cluster === undefined) return;
    const { engine } = segment;
    const mustRenew = log.wearsOut() || (isClusterEngine(engine) && at.group <= placement.renewAbove);
    const chain = this.#options.chainOf(shard);
    const serves = (member: MemberId): boolean => this.#serves(chain, member);
    const areFixed = engine === "multi-paxos" || engine === "local";
    const initialMembers = nextInitialMembers({ cluster, placement, segmentMembers, serves, areFixed });
    // Members that only follow get a vote in the next group, or have to go.
    const hasFollowers = segmentMembers !== undefined && segmentMembers.members.length > segmentMembers.voters.length;
    const isOther = areFixed && (hasFollowers || initialMembers.join() !== segmentMembers?.voters.join());
    const next = isOther && engine === "local" ? this.#options.engineOfSeveral : engine;
    if (mustRenew || isOther) await log.reconfigure(next, undefined, segment);
  }
}
