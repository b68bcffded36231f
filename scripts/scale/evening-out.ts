/**
 * Models how long a cluster takes to rebalance after it has lost a node permanently. The real planner, with its real
 * settings, runs on a modelled cluster every second, and the copies that it requests take time.
 */
import { type PlannerInput, defaultPlannerSettings, planCluster, type PlannerStep } from "@quipu/cluster";
import { invariant } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { placeEvenly } from "./placement.ts";

export interface EveningOutOptions {
  readonly nodes: number;
  readonly shards: number;
  readonly bytesPerShard: number;
  /** The rate at which a node receives copies, for all its new shards together. */
  readonly copyBytesPerSecond: number;
}

export interface EveningOutResult {
  /** The time from the loss until the planner gives up on the node. */
  readonly waitedSeconds: number;
  /** The time from the end of that wait until every shard has all its replicas again. */
  readonly repairedSeconds: number;
  /** The time from the end of that wait until, in addition, no node has over a fifth more replicas than the average. */
  readonly evenSeconds: number;
  readonly copies: number;
}

interface ModelShard {
  placement: readonly number[];
  /** The time from which each node serves the shard. */
  readonly servesFromMs: Map<number, number>;
  leader: number;
  movedMs: number;
  ledMs: number;
}

const checkIntervalMs = 1_000;
const looksMax = 10_000;
const evenShare = 0.2;

/** Runs the model until the cluster is balanced again. Throws if it is not after `looksMax` passes of the planner. */
export function evenOutAfterLoss(options: EveningOutOptions): EveningOutResult {
  const cluster = new ShrunkCluster(options);
  const { lostMs } = defaultPlannerSettings;
  let repairedMs: number | undefined;
  for (let nowMs = 0; nowMs <= looksMax * checkIntervalMs; nowMs += checkIntervalMs) {
    cluster.plan(nowMs);
    if (repairedMs === undefined && cluster.isRepaired(nowMs)) repairedMs = nowMs;
    if (repairedMs === undefined || !cluster.isEven(nowMs)) continue;
    return {
      waitedSeconds: lostMs / 1000,
      repairedSeconds: repairedMs / 1000,
      evenSeconds: nowMs / 1000,
      copies: cluster.copies,
    };
  }
  throw new Error(`the cluster is not even after ${looksMax} looks`);
}

/** A modelled cluster whose first node is lost, starting when the planner's wait for it has ended. */
class ShrunkCluster {
  readonly #options: EveningOutOptions;
  readonly #shards: readonly ModelShard[];
  /** The time until which each node is busy copying. */
  readonly #copiesUntilMs: Map<number, number> = new Map();
  copies = 0;

  constructor(options: EveningOutOptions) {
    const { nodes, shards } = options;
    invariant(nodes > 3, `${nodes} nodes: no other one could take the replicas of the lost one`);
    this.#options = options;
    this.#shards = placeEvenly(nodes, shards, 3).map((placement) => ({
      placement: placement.map((node) => node + 1),
      servesFromMs: new Map(placement.flatMap((node) => (node === 0 ? [] : [[node + 1, 0] as const]))),
      leader: (placement.find((node) => node !== 0) as number) + 1,
      movedMs: Number.NEGATIVE_INFINITY,
      ledMs: Number.NEGATIVE_INFINITY,
    }));
  }

  plan(nowMs: number): void {
    for (const step of planCluster(this.#picture(nowMs)).steps) this.#take(step, nowMs);
  }

  isRepaired(nowMs: number): boolean {
    return this.#shards.every(
      ({ placement, servesFromMs }, shard) =>
        shard === 0 || placement.every((node) => (servesFromMs.get(node) ?? Number.POSITIVE_INFINITY) <= nowMs),
    );
  }

  isEven(nowMs: number): boolean {
    const counts = new Map<number, number>();
    for (const { placement } of this.#shards.slice(1)) {
      for (const node of placement) counts.set(node, (counts.get(node) ?? 0) + 1);
    }
    const average = (3 * (this.#shards.length - 1)) / (this.#options.nodes - 1);
    return (
      this.isRepaired(nowMs) && [...counts.values()].every((count) => count <= Math.ceil((1 + evenShare) * average))
    );
  }

  #picture(nowMs: number): PlannerInput {
    const { nodes, bytesPerShard } = this.#options;
    const { lostMs } = defaultPlannerSettings;
    const slotsPerShard = slotCount / this.#shards.length;
    return {
      replicas: 3,
      nodes: Array.from({ length: nodes }, (_, at) => ({
        node: at + 1,
        name: `n${at + 1}`,
        labels: {},
        isAlive: at > 0,
        sinceMs: lostMs + nowMs,
        isDraining: false,
        cpuShare: 0.5,
        bytesMax: undefined,
        diskRoomBytes: Infinity,
      })),
      shards: this.#shards.map((each, shard) => ({
        shard,
        slots: [{ first: Math.floor(shard * slotsPerShard), last: Math.ceil((shard + 1) * slotsPerShard) - 1 }],
        bytes: bytesPerShard,
        commandsPerSecond: 1_000,
        placement: shard === 0 ? undefined : each.placement,
        replicas: [...each.servesFromMs].map(([node, fromMs]) => ({ node, isServing: fromMs <= nowMs })),
        leader: each.leader,
        busiestSlots: [],
        diskBytes: 0,
        isBusy: false,
        movedAgoMs: nowMs - each.movedMs,
        ledAgoMs: nowMs - each.ledMs,
      })),
    };
  }

  #take(step: PlannerStep, nowMs: number): void {
    const shard = this.#shards[step.shard] as ModelShard;
    if (step.type === "lead") {
      shard.leader = step.node;
      shard.ledMs = nowMs;
    } else if (step.type === "place") {
      for (const node of step.nodes) if (!shard.servesFromMs.has(node)) this.#copy(shard, node, nowMs);
      // The old replica is gone when the next plan is made; until the new one serves, the planner leaves the shard
      // alone.
      for (const node of shard.servesFromMs.keys()) if (!step.nodes.includes(node)) shard.servesFromMs.delete(node);
      shard.placement = step.nodes;
      if (!step.nodes.includes(shard.leader)) shard.leader = step.nodes[0] as number;
      if (step.isForBalance) shard.movedMs = nowMs;
    }
  }

  /** A node copies one shard after another. */
  #copy(shard: ModelShard, node: number, nowMs: number): void {
    const { bytesPerShard, copyBytesPerSecond } = this.#options;
    const fromMs = Math.max(nowMs, this.#copiesUntilMs.get(node) ?? 0);
    const untilMs = fromMs + (1000 * bytesPerShard) / copyBytesPerSecond;
    this.#copiesUntilMs.set(node, untilMs);
    shard.servesFromMs.set(node, untilMs);
    this.copies += 1;
  }
}
