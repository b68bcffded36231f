/**
 * Gives this node the replicas that it is to have by the placements of the shards, and takes away those that it is not to have any
 * more. Each step is durable before the next one begins, and each can be repeated, so that a crash leaves nothing half done:
 *
 *   to come: remove what an earlier replica has left → open the log → copy the state → serve
 *   to go:   serve no client → answer what is in progress → archive its log → say so → (the group lets it go) → renounce its groups →
 *            delete the state → delete the groups
 */
import { type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { GroupEngines, VirtualLog } from "@quipu/log";
import { type ClusterFailpoint, Recurring } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import type { ShardChain } from "../logs/shard-chain.ts";
import { storedUpTo } from "../logs/stored-positions.ts";
import { staticLearnersOf, staticMembersOf } from "../metadata/group-numbers.ts";
import { drain, isMoving, type Placement, replicaNodes } from "../placement/placement.ts";
import type { Placements } from "../placement/placements.ts";
import type { NodeShards } from "../shards/node-shards.ts";

export interface ReplicaControllerOptions {
  readonly member: MemberId;
  readonly placements: Placements;
  readonly chainOf: (shard: number) => ShardChain;
  readonly groups: Pick<GroupEngines, "group">;
  readonly shards: NodeShards;
  /** By shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  /** The log of a shard was opened anew. */
  readonly onLog: (shard: number, log: VirtualLog) => void;
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  /** A broken invariant or a failed disk. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

/** What did not succeed is tried again so often; changes of placements are seen at once. */
const lookMs = 500;

export class ReplicaController {
  readonly #options: ReplicaControllerOptions;
  readonly #node: number;
  readonly #looks: Recurring;
  readonly #watch: { close(): void };
  /** Shards with a step in progress; true: look again when it is over. */
  readonly #busy: Map<number, boolean> = new Map();
  readonly #steps: Set<Promise<void>> = new Set();
  /** Shards without a replica here of which nothing is left, either. */
  readonly #cleared: Set<number> = new Set();

  constructor(options: ReplicaControllerOptions) {
    this.#options = options;
    this.#node = nodeOf(options.member);
    const { clock, random, placements } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => Promise.resolve(this.#look()) });
    this.#watch = placements.watch(() => this.#look());
    this.#look();
  }

  /** Resolves when no step is in progress any more. */
  async close(): Promise<void> {
    this.#watch.close();
    await this.#looks.close();
    await Promise.all(this.#steps);
  }

  #look(): void {
    if (this.#looks?.isClosed === true) return;
    const { shards, logs } = this.#options;
    for (const shard of shards.map.shards) {
      // It was created just now, and its log is not open.
      if (!logs.has(shard)) continue;
      const placement = this.#options.placements.of(shard);
      if (placement !== undefined) this.#follow(shard);
    }
  }

  #follow(shard: number): void {
    if (this.#busy.has(shard)) {
      this.#busy.set(shard, true);
      return;
    }
    this.#busy.set(shard, false);
    const step = this.#step(shard)
      .catch((error: unknown) => {
        // No quorum, a full disk: the next look tries again.
        if (!(error instanceof QuipuError)) this.#options.onFatal(error);
        return false;
      })
      .then((isMore) => {
        const again = isMore || this.#busy.get(shard) === true;
        this.#busy.delete(shard);
        this.#steps.delete(step);
        if (again && !this.#looks.isClosed) this.#follow(shard);
      });
    this.#steps.add(step);
  }

  /** Resolves to true if there may be more to do. */
  async #step(shard: number): Promise<boolean> {
    const { placements, chainOf, shards } = this.#options;
    const placement = placements.of(shard);
    if (placement === undefined) return false;
    const chain = chainOf(shard);
    const isWanted = this.#isWanted(placement);
    if (!chain.hasReplica) {
      if (isWanted) await this.#take(shard, chain);
      else await this.#clearAfterCrash(shard, chain);
      return isWanted;
    }
    if (!isWanted) {
      if (!this.#isLetGo(chain, placement) || !shards.mayLeave(shard)) return false;
      return await this.#giveUpUnlessNeeded(shard, chain, placement);
    }
    const { blockedBy } = chain;
    if (blockedBy > placement.renewAbove) {
      await placements.change(shard, (present) => {
        const isNew = present !== undefined && present.renewAbove < blockedBy;
        return isNew ? { ...present, renewAbove: blockedBy } : present;
      });
    }
    if (isMoving(placement)) {
      await this.#checkpointSegments(shard, chain);
      chain.say();
    }
    const isLeaving = placement.isCopied && !placement.nodes.includes(this.#node);
    if (!isLeaving) {
      if (shards.find(shard)?.isServing === true) shards.serveHere(shard);
      else if (!placement.nodes.includes(this.#node) && this.#isLeftOut(shard)) shards.serveElsewhere(shard);
      return false;
    }
    if (placement.leaving.includes(this.#node)) await this.#drain(shard);
    else shards.serveElsewhere(shard);
    return false;
  }

  /**
   * The members of the group that keeps the log never change, and this node is none: its replica cannot get what is in the log, and the next group
   * is bootstrapped without it, because it has to go.
   */
  #isLeftOut(shard: number): boolean {
    const { logs, member } = this.#options;
    const segment = logs.get(shard)?.segment;
    if (segment === undefined) return false;
    const voters = staticMembersOf(segment);
    return voters !== undefined && ![...voters, ...staticLearnersOf(segment)].includes(member);
  }

  /** Earlier segments of the log hold a move up until all have the state above them: so that does not wait for the next checkpoint. */
  async #checkpointSegments(shard: number, chain: ShardChain): Promise<void> {
    const replica = this.#options.shards.find(shard);
    if (replica?.isServing === true && storedUpTo(replica) < chain.base - 1) await replica.checkpoint();
  }

  async #take(shard: number, chain: ShardChain): Promise<void> {
    const { shards, onLog } = this.#options;
    // An earlier replica may have left a part of a state. A whole one is as good as any other of the same log.
    if (chain.hasRenounced || (await shards.isStateRejected(shard))) await shards.removeState(shard);
    await chain.discardRenounced();
    this.#cleared.delete(shard);
    const log = await chain.reopen(true);
    onLog(shard, log);
    if (this.#looks.isClosed) return;
    shards.open(shard, log, () => {
      chain.follow(shards.find(shard));
      this.#follow(shard);
    });
  }

  async #drain(shard: number): Promise<void> {
    const { shards, placements } = this.#options;
    shards.serveElsewhere(shard);
    await shards.find(shard)?.drain();
    // The new replicas began with a snapshot, so this one may be the last with the records before it.
    if (!shards.mayLeave(shard)) return;
    await placements.change(shard, (present) => present && drain(present, [this.#node]));
  }

  /**
   * Whether this node may forget its part in the log. The placement says as of which configuration it is no member any more. A leader that
   * did not know the placement yet may have taken it in again since.
   */
  #isLetGo(chain: ShardChain, { settled }: Placement): boolean {
    const { groups, member, failpoint } = this.#options;
    if (failpoint === "forgets-while-it-votes") return true;
    return chain.groupsNamed.every((number) => {
      if (number < settled.group) return true;
      const view = groups.group(number)?.inspect();
      // The log is about to go on in a group that this node has not opened yet, and is an initial member of.
      if (view === undefined) return number === settled.group || !chain.initialMembersOf(number).includes(member);
      if (!membersOf(view.configuration).includes(member)) return true;
      return number === settled.group && view.configurationIndex <= settled.index;
    });
  }

  #isWanted(placement: Placement): boolean {
    const isHasty = this.#options.failpoint === "forgets-while-it-votes";
    return replicaNodes(isHasty ? { ...placement, drained: [] } : placement).includes(this.#node);
  }

  /** Resolves to false if it has to wait. */
  async #giveUpUnlessNeeded(shard: number, chain: ShardChain, { settled }: Placement): Promise<boolean> {
    // If the shard is placed here again from now on, the group must not let this node in while it forgets its vote there.
    chain.isForgetting = true;
    try {
      const isHasty = this.#options.failpoint === "forgets-while-it-votes";
      if (!isHasty && !(await chain.confirmLetGo(settled.group))) return false;
      const placement = this.#options.placements.of(shard);
      if (placement === undefined || this.#isWanted(placement)) return true;
      await this.#giveUp(shard, chain);
      return true;
    } finally {
      chain.isForgetting = false;
    }
  }

  async #giveUp(shard: number, chain: ShardChain): Promise<void> {
    const { shards, onLog } = this.#options;
    // Closing can take long. If the shard is placed here again meanwhile, a new group counts on this node's vote.
    const { newestGroup } = chain;
    await shards.close(shard);
    await chain.renounce(newestGroup);
    onLog(shard, await chain.reopen(false));
    await shards.removeState(shard);
    await chain.discardRenounced();
    this.#cleared.add(shard);
  }

  /** The process ended before an earlier replica was gone from the disk. */
  async #clearAfterCrash(shard: number, chain: ShardChain): Promise<void> {
    if (this.#cleared.has(shard)) return;
    const { shards } = this.#options;
    if (chain.hasRenounced || (await shards.hasState(shard))) await shards.removeState(shard);
    await chain.discardRenounced();
    this.#cleared.add(shard);
  }
}
