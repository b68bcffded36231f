/**
 * Maintains the segment chains of a node's logs, once a second. It completes an engine switch whose initiator died, and
 * drops segments that no node needs any more. If a segment approaches a limit of its external service, it
 * starts a new one on the same engine.
 *
 * In a cluster, only the leader of the metadata group starts new segments. It also does so when the cluster's members
 * change and the log cannot follow, because its members are fixed or it is on one node's disk. If there is only one
 * log, its leader is also made the leader of the metadata group, so that operators' requests find both on one node.
 */
import { type Configuration, isJoint, isVoter, nodeOf } from "@quipu/consensus";
import type { ConsensusGroup } from "@quipu/log";
import { Controller, type ControllerContext } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import { isClusterEngine, onlyMemberOf, staticLearnersOf, staticMembersOf } from "../metadata/group-numbers.ts";

export interface ChainControllerOptions extends ControllerContext {
  /** The logs, by shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  /** True if the shard has a placement. {@link PlacementController} then starts its new segments. */
  readonly isPlaced: (shard: number) => boolean;
  /** Discards the groups that failed switches of the shard have left on this node. */
  readonly dropAbandoned: (shard: number) => Promise<void> | undefined;
  /** True if the node is being drained, and so must not become the leader of the metadata group. */
  readonly isDraining: (node: number) => boolean;
  /** Returns the metadata group. The function is undefined on external-log nodes, which form no cluster. */
  readonly metadataGroup: (() => ConsensusGroup | undefined) | undefined;
  /** The engine to which a single node's log switches when the cluster gets more nodes. */
  readonly replicatedEngine: string;
}

/** The interval between two passes. */
const checkIntervalMs = 1_000;
/**
 * A log's tail is checked only once in this many passes, because with an external service that takes an extra request.
 * Abandoned groups are searched as rarely.
 */
const passesPerTail = 5;
/**
 * The number of consecutive passes that must want the same members before a segment is started. This skips the
 * intermediate step of replacing a node.
 */
const passesBeforeChange = 2;

/** The background task that completes engine switches, drops trimmed segments and starts new ones. */
export class ChainController {
  readonly #options: ChainControllerOptions;
  /** The state of each shard's chain. Splits add entries. */
  readonly #kept: Map<number, ChainMaintenance> = new Map();
  readonly #loop: Controller;

  constructor(options: ChainControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "log chains",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the controller. It does not wait for a pass in progress, which ends when the logs are closed. */
  close(): void {
    void this.#loop.close();
  }

  /** Runs one pass. Shards are handled one at a time, because a switch of all shards is not urgent. */
  async #reconcile(): Promise<void> {
    const { logs } = this.#options;
    for (const [shard, log] of [...logs]) {
      if (this.#loop.isClosed) return;
      const kept = this.#kept.get(shard) ?? new ChainMaintenance(shard, log, this.#options);
      this.#kept.set(shard, kept);
      await this.#loop.attempt(() => kept.reconcile(), shard);
    }
  }
}

class ChainMaintenance {
  readonly #shard: number;
  readonly #view: LogView;
  readonly #options: ChainControllerOptions;
  /** The members that should replace the current ones, as text. `#wantedPasses` counts the passes that wanted them. */
  #wanted = "";
  #wantedPasses = 0;
  #passes = 0;

  constructor(shard: number, view: LogView, options: ChainControllerOptions) {
    this.#shard = shard;
    this.#view = view;
    this.#options = options;
  }

  get #isOnlyLog(): boolean {
    return this.#options.logs.size === 1;
  }

  async reconcile(): Promise<void> {
    const { log } = this.#view;
    this.#passes += 1;
    if (this.#passes % passesPerTail === 0) await this.#options.dropAbandoned(this.#shard);
    if (log.chain().next !== undefined || this.#mayAskTail()) await log.finishSealedChain();
    await log.dropTrimmed();
    if (this.#isOnlyLog) this.#alignLeaders();
    if (!this.#options.isPlaced(this.#shard)) await this.#renewSegment();
  }

  /**
   * True if this pass should check the tail for an unfinished switch. The check costs a request to the external
   * service, or wakes a quiesced group. A cluster node is told of new chains, so it checks rarely. With several logs it
   * never checks those in groups: the next caller notices the switch.
   */
  #mayAskTail(): boolean {
    if (this.#options.metadataGroup === undefined) return true;
    const { segment } = this.#view;
    const isGroup = segment !== undefined && isClusterEngine(segment.engine);
    return this.#passes % passesPerTail === 0 && (this.#isOnlyLog || !isGroup);
  }

  #alignLeaders(): void {
    const metadata = this.#options.metadataGroup?.();
    const { segment, group } = this.#view;
    // If the log is on a single node, that node counts as its leader.
    const only = segment === undefined ? undefined : onlyMemberOf(segment);
    const leader = only ?? group?.inspect().leader;
    const view = metadata?.inspect();
    if (leader === undefined || view?.role !== "leader" || view.leader === leader) return;
    if (isVoter(view.configuration, leader) && !this.#options.isDraining(nodeOf(leader)))
      metadata?.transferLeadership(leader);
  }

  async #renewSegment(): Promise<void> {
    const { log, segment } = this.#view;
    if (segment === undefined) return;
    if (this.#options.metadataGroup === undefined) {
      // Any external-log node may do this. If another one was faster, its segment is kept.
      if (log.needsRollover()) await log.reconfigure(segment.engine, undefined, segment);
      return;
    }
    const view = this.#options.metadataGroup()?.inspect();
    if (view?.role !== "leader") return;
    const wanted = this.#membersInstead(view.configuration);
    this.#wantedPasses = wanted === this.#wanted ? this.#wantedPasses + 1 : 1;
    this.#wanted = wanted;
    const isSettled = !isJoint(view.configuration) && view.configurationIndex <= view.committed;
    const membersChange = wanted !== "" && isSettled && this.#wantedPasses >= passesBeforeChange;
    // Passing `segment` makes this a no-op if the log has just been switched to another segment.
    const engine = membersChange && segment.engine === "local" ? this.#options.replicatedEngine : segment.engine;
    if (membersChange || log.needsRollover()) await log.reconfigure(engine, undefined, segment);
  }

  /**
   * Returns, as text, the members that should store the log instead of the current segment's. Returns "" if those are
   * right, or follow the cluster's members by themselves. A single-node log moves as soon as the cluster has a second
   * node, even a learner, which could not replicate the log otherwise.
   */
  #membersInstead(configuration: Configuration): string {
    const { segment } = this.#view;
    if (segment === undefined) return "";
    const only = onlyMemberOf(segment);
    const voters = only === undefined ? staticMembersOf(segment) : [only];
    const learners = staticLearnersOf(segment);
    const wanted = textOf(configuration);
    return voters === undefined || textOf({ voters, learners }) === wanted ? "" : wanted;
  }
}

function textOf({ voters, learners }: Pick<Configuration, "voters" | "learners">): string {
  return `${voters.join()};${learners.join()}`;
}
