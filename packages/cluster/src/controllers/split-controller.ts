/**
 * Carries out the splits that the cluster's metadata announce (decision 0041). What is next is read there each time, so another node goes on
 * where this one fails, and a split that was announced is completed.
 *
 *   announced ──► the shard does not move ──► the new shard has a placement and a log ──► every replica opens that log
 *                                                                                            │
 *   the shard may move again ◄── the map of the cluster is divided ◄── the record that splits ◄─┘
 *
 * All nodes open the logs of new shards, learn the map, and copy ahead what their replicas will give to the new shard. The rest is done by the node that leads the log of the shard.
 */
import { type Configuration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { MetadataStore, VirtualLog } from "@quipu/log";
import type { ShardMap, ShardSplit } from "@quipu/routing";
import { Recurring } from "@quipu/shard";
import type { OutcomeValue, SplitCommand } from "@quipu/state";
import { leadsLog } from "../logs/leads-log.ts";
import { firstPositionAbove } from "../logs/log-beginning.ts";
import type { LogView } from "../logs/log-view.ts";
import type { ShardChain } from "../logs/shard-chain.ts";
import { changeMap, knownMap } from "../metadata/shard-map-register.ts";
import { isMoving, type Placement } from "../placement/placement.ts";
import type { Placements } from "../placement/placements.ts";
import type { NodeShards } from "../shards/node-shards.ts";

export interface SplitControllerOptions {
  readonly member: MemberId;
  readonly metadata: MetadataStore;
  readonly placements: Placements;
  /** By shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly shards: NodeShards;
  readonly chainOf: (shard: number) => ShardChain;
  /** Creates the log of a new shard, whose first position is `base`, if there is none; resolves to its first position. */
  readonly found: (shard: number, engine: string, base: number) => Promise<{ readonly base: number }>;
  /** Undefined: the shard has no log yet. */
  readonly open: (shard: number) => Promise<VirtualLog> | undefined;
  readonly onLog: (shard: number, log: VirtualLog) => void;
  /** Who belongs to the cluster; undefined: not known. */
  readonly cluster: () => Configuration | undefined;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly random: Random;
  /** A broken invariant. */
  readonly onFatal: (error: unknown) => void;
}

const lookMs = 100;
/** The other replicas open the log of the new shard meanwhile, so that clients wait for less. */
const openedMs = 500;

export class SplitController {
  readonly #options: SplitControllerOptions;
  readonly #looks: Recurring;
  readonly #watch: { close(): void };
  /** Logs that are being opened. */
  readonly #opening = new Set<number>();
  /** When this node has opened the log of a new shard. */
  readonly #openedMs = new Map<number, number>();

  constructor(options: SplitControllerOptions) {
    this.#options = options;
    const { clock, random, metadata } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
    this.#watch = metadata.watch?.(() => this.#learn()) ?? { close: () => undefined };
    this.#learn();
  }

  /** A look in progress is not waited for: it ends when the logs are closed. */
  close(): void {
    this.#watch.close();
    void this.#looks.close();
  }

  /** Returns the map of the cluster. */
  #learn(): ShardMap | undefined {
    const { metadata, shards, logs } = this.#options;
    const register = knownMap(metadata);
    if (register === undefined) return undefined;
    for (const { child } of [...register.past, ...register.splits]) if (!logs.has(child)) this.#open(child);
    shards.learn(register);
    return register;
  }

  #hasLog(shard: number): boolean {
    const { logs } = this.#options;
    if (!logs.has(shard)) this.#open(shard);
    return logs.has(shard) || this.#opening.has(shard);
  }

  #open(shard: number): void {
    const { open, onLog, shards, chainOf, clock } = this.#options;
    if (this.#opening.has(shard) || this.#looks?.isClosed === true) return;
    const opened = open(shard);
    if (opened === undefined) return;
    this.#opening.add(shard);
    opened
      .then(
        (log) => {
          onLog(shard, log);
          this.#openedMs.set(shard, clock.monotonicMs());
          const chain = chainOf(shard);
          if (this.#looks.isClosed || !chain.hasReplica) return;
          shards.expect(shard, log);
          chain.follow(shards.find(shard));
        },
        (error: unknown) => this.#failed(error),
      )
      .finally(() => this.#opening.delete(shard));
  }

  /** No quorum, no leader, a full disk: the next look tries again. */
  #failed(error: unknown): void {
    if (!(error instanceof QuipuError)) this.#options.onFatal(error);
  }

  async #look(): Promise<void> {
    const register = this.#learn();
    if (register === undefined) return;
    for (const split of register.splits) this.#prepare(split);
    for (const split of register.splits) {
      if (this.#looks.isClosed) return;
      if (this.#leads(split.shard)) await this.#carryOn(register, split).catch((error: unknown) => this.#failed(error));
    }
    for (const shard of register.shards) {
      const isLeft = this.#options.placements.of(shard)?.isPinned === true && register.splitOf(shard) === undefined;
      if (isLeft && this.#leads(shard)) await this.#pin(shard, false).catch((error: unknown) => this.#failed(error));
    }
  }

  /** True: the replica on this node has copied what will move, but for the last changes. */
  #prepare(split: ShardSplit): boolean {
    const shard = this.#options.shards.find(split.shard);
    return shard?.isServing === true && shard.parts.replica?.splitPreparer.prepare(split) === true;
  }

  #leads(shard: number): boolean {
    const { member, logs, chainOf, cluster, placements } = this.#options;
    const view = logs.get(shard);
    const members = membersOf(cluster() ?? { voters: [], outgoing: [], learners: [], learnersNext: [] });
    const nodes = placements.of(shard)?.nodes ?? members.map(nodeOf);
    return view !== undefined && leadsLog({ member, members, view, chain: chainOf(shard), nodes });
  }

  /** The next step. */
  async #carryOn(register: ShardMap, split: ShardSplit): Promise<void> {
    const { metadata, placements, shards, logs, clock, found } = this.#options;
    const { shard, child, epoch } = split;
    const replica = shards.find(shard);
    const engine = logs.get(shard)?.segment?.engine;
    if (replica?.isServing !== true || engine === undefined) return;
    if (replica.machine.epoch >= epoch) {
      await changeMap(metadata, (present) => present.divide(child));
      return;
    }
    const placement = placements.of(shard);
    if (placement !== undefined) {
      if (isMoving(placement)) return;
      if (!placement.isPinned) await this.#pin(shard, true);
      // If the shard was placed after the new log was bootstrapped, every node has a part in that log, and the new shard stays on all of them.
      if (!this.#hasLog(child))
        await placements.change(child, (present) => present ?? splitChildPlacement(placement, shard));
    }
    const { base } = await found(child, engine, firstPositionAbove(replica.machine.appliedLsn));
    const openedMsAgo = clock.monotonicMs() - (this.#openedMs.get(child) ?? Infinity);
    if (openedMsAgo < openedMs || !this.#prepare(split)) return;
    const { leaving } = split;
    const staying = register.slotsOf(shard).without(leaving);
    const outcome = await this.#append(shard, { type: "split", child, epoch, base: base - 1, leaving, staying });
    // A transaction is changing a hold that gets parts; it soon ends.
    if (outcome.type === "error" && outcome.code !== "CONFLICT") {
      throw new Error(`shard ${shard} cannot be split: ${outcome.code}`);
    }
  }

  /** Rejects if it was not done, or nobody knows. */
  #append(shard: number, command: SplitCommand): Promise<OutcomeValue> {
    return new Promise((resolve, reject) => {
      const caller = {
        deliver: (_tag: number, outcome: OutcomeValue) => resolve(outcome),
        deliverInteger: () => reject(new Error("a split was answered with a number")),
        fail: (_tag: number, error: QuipuError) => reject(error),
        localReply: () => undefined,
        flush: () => undefined,
      };
      this.#options.shards.of(shard).handler.submit(caller, 0, { type: "write", command });
    });
  }

  async #pin(shard: number, isPinned: boolean): Promise<void> {
    await this.#options.placements.change(shard, (present) => {
      return present === undefined || present.isPinned === isPinned || isMoving(present)
        ? present
        : { ...present, isPinned };
    });
    if (isPinned && this.#options.placements.of(shard)?.isPinned !== true) {
      throw new QuipuError("OVERLOADED", `shard ${shard} is being moved, and is split afterwards`);
    }
  }
}

/** The new shard has its replicas where the old one has. */
function splitChildPlacement({ nodes, sinceMs }: Placement, parent: number): Placement {
  const nothing = { leaving: [], drained: [], renewAbove: 0, settled: { group: 0, index: 0 }, isPinned: false };
  return { ...nothing, nodes, sinceMs, isCopied: true, reason: `it was split from shard ${parent}` };
}
