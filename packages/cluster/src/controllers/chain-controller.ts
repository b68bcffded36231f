/**
 * Looks after the chains of a node's logs once a second: completes a switch whose maker died, and drops segments that no node needs
 * any more. A log that wears out goes on in another segment of the same engine.
 *
 * In a cluster the leader of the metadata group does the latter. It also moves a log whose members cannot change, or that is on the disk of
 * one node, to a segment with the present members of the cluster. If there is only one log, its leader also becomes the leader of the
 * metadata group, so that requests of operators find both in one place.
 */
import { type Configuration, isJoint, isVoter, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import { Recurring } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import { isClusterEngine, onlyMemberOf, staticLearnersOf, staticMembersOf } from "../metadata/group-numbers.ts";

export interface ChainControllerOptions {
  /** By shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  /** Its members follow a placement, and {@link PlacementController} renews its segments. */
  readonly isPlaced: (shard: number) => boolean;
  /** The node is to be switched off, so it does not get the lead of the cluster. */
  readonly isDraining: (node: number) => boolean;
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  /** Undefined: the nodes are in front of a service, and are no cluster. */
  readonly metadataGroup: (() => ConsensusGroup | undefined) | undefined;
  /** Where the log of one node goes on as soon as there are others that vote. */
  readonly engineOfSeveral: string;
  /** A broken invariant. */
  readonly onFatal: (error: unknown) => void;
}

/** Between two looks. */
const lookMs = 1_000;
/** The tail is asked for, of a service in a request of its own, with one look in so many. */
const looksPerTail = 5;
/** The same members that many looks in a row: a node that is replaced comes and goes in two steps. */
const looksBeforeChange = 2;

export class ChainController {
  readonly #options: ChainControllerOptions;
  /** By shard. New ones come when shards are split. */
  readonly #kept: Map<number, KeptChain> = new Map();
  readonly #looks: Recurring;

  constructor(options: ChainControllerOptions) {
    this.#options = options;
    const { clock, random } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
  }

  /** A look in progress is not waited for: it ends when the logs are closed. */
  close(): void {
    void this.#looks.close();
  }

  /** One shard after another: a switch of all shards is not urgent. */
  async #look(): Promise<void> {
    const { logs } = this.#options;
    for (const [shard, log] of [...logs]) {
      if (this.#looks.isClosed) return;
      const kept = this.#kept.get(shard) ?? new KeptChain(shard, log, this.#options, () => logs.size === 1);
      this.#kept.set(shard, kept);
      try {
        await kept.look();
      } catch (error) {
        // No quorum, no leader, a service that is away: the next look may find it otherwise.
        if (!(error instanceof QuipuError)) this.#options.onFatal(error);
      }
    }
  }
}

class KeptChain {
  readonly #shard: number;
  readonly #view: LogView;
  readonly #metadataGroup: ChainControllerOptions["metadataGroup"];
  readonly #isPlaced: ChainControllerOptions["isPlaced"];
  readonly #isDraining: ChainControllerOptions["isDraining"];
  readonly #engineOfSeveral: string;
  readonly #isOnly: () => boolean;
  /** What is wanted instead of the present members, as text, and since how many looks. */
  #wanted = "";
  #wantedLooks = 0;
  #looksTaken = 0;

  constructor(
    shard: number,
    view: LogView,
    { metadataGroup, isPlaced, isDraining, engineOfSeveral }: ChainControllerOptions,
    isOnly: () => boolean,
  ) {
    this.#shard = shard;
    this.#view = view;
    this.#isPlaced = isPlaced;
    this.#isDraining = isDraining;
    this.#metadataGroup = metadataGroup;
    this.#engineOfSeveral = engineOfSeveral;
    this.#isOnly = isOnly;
  }

  async look(): Promise<void> {
    const { log } = this.#view;
    this.#looksTaken += 1;
    if (log.chain().next !== undefined || this.#mayAskTail()) await log.finishSealedChain();
    await log.dropTrimmed();
    if (this.#isOnly()) this.#alignLeaders();
    if (!this.#isPlaced(this.#shard)) await this.#renewSegment();
  }

  /**
   * To look for a switch takes a request to the service that keeps the log, or wakes up the group that does. So a node of a cluster,
   * which is told of new chains, looks seldom; and not at all in groups if there are many logs: the next caller finds out.
   */
  #mayAskTail(): boolean {
    if (this.#metadataGroup === undefined) return true;
    const { segment } = this.#view;
    const isGroup = segment !== undefined && isClusterEngine(segment.engine);
    return this.#looksTaken % looksPerTail === 0 && (this.#isOnly() || !isGroup);
  }

  #alignLeaders(): void {
    const metadata = this.#metadataGroup?.();
    const { segment, group } = this.#view;
    // Of a log on one node, that node.
    const only = segment === undefined ? undefined : onlyMemberOf(segment);
    const leader = only ?? group?.inspect().leader;
    const view = metadata?.inspect();
    if (leader === undefined || view?.role !== "leader" || view.leader === leader) return;
    if (isVoter(view.configuration, leader) && !this.#isDraining(nodeOf(leader))) metadata?.transferLeadership(leader);
  }

  async #renewSegment(): Promise<void> {
    const { log, segment } = this.#view;
    if (segment === undefined) return;
    if (this.#metadataGroup === undefined) {
      // Any of the nodes. If another one was faster, its segment stays.
      if (log.wearsOut()) await log.reconfigure(segment.engine, undefined, segment);
      return;
    }
    const view = this.#metadataGroup()?.inspect();
    if (view?.role !== "leader") return;
    const wanted = this.#membersInstead(view.configuration);
    this.#wantedLooks = wanted === this.#wanted ? this.#wantedLooks + 1 : 1;
    this.#wanted = wanted;
    const isSettled = !isJoint(view.configuration) && view.configurationIndex <= view.committed;
    const membersChange = wanted !== "" && isSettled && this.#wantedLooks >= looksBeforeChange;
    // Not of a segment that somebody has just switched to.
    const engine = membersChange && segment.engine === "local" ? this.#engineOfSeveral : segment.engine;
    if (membersChange || log.wearsOut()) await log.reconfigure(engine, undefined, segment);
  }

  /**
   * Who should store the log instead of the members of the present segment; "": they are right, or follow the cluster by themselves. On one
   * node, the log moves as soon as the cluster has a second one, also if that does not vote: it could not follow otherwise.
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
