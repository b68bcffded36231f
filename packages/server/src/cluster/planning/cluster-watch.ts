/**
 * The cluster as this node sees it, for the planner: who is alive and since when, and how much work each shard makes. Every node watches all
 * the time, so that a new leader knows at once who has been away for how long.
 */
import type { SeenCluster, SeenShard } from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { NodeReport } from "../../api/node-report.ts";
import type { RegisteredNode } from "../../api/node-registry.ts";

export interface ClusterSight {
  readonly nodeRegistry: readonly RegisteredNode[];
  /** Of this node, and of those that can be reached; by name. */
  readonly reports: ReadonlyMap<string, NodeReport>;
  /** Numbers of nodes that are to be drained. */
  readonly draining: readonly number[];
  readonly shards: readonly number[];
  /** Grows with each split of the shard. */
  readonly epochOf: (shard: number) => number;
  readonly isSwitching: (shard: number) => boolean;
}

/** Loads change from second to second; half of what was measured is forgotten after this time. */
const halfLifeMs = 20_000;
/** After a split, the figures of the nodes need this time to show the two halves: they forget half of what was before in three seconds. */
const settlingMs = 10_000;
const mebibyte = 1024 * 1024;

interface Watched {
  isAlive: boolean;
  sinceMs: number;
}

interface Load {
  readonly commandsPerSecond: number;
  readonly epoch: number;
  /** When the shard was split, or began, as far as this node has seen it. */
  readonly splitMs: number;
}

/** A shard while the reports are being read. */
interface FoundShard {
  readonly commandsPerSecond: number;
  readonly isBusy: boolean;
  readonly isJustSplit: boolean;
  readonly serving: number[];
  /** Commands per second, by slot. */
  readonly busiestSlots: Map<number, number>;
  leader: number | undefined;
  bytes: number;
}

export class ClusterWatch {
  readonly #nodes: Map<string, Watched> = new Map();
  /** By shard. */
  #loads: ReadonlyMap<number, Load> = new Map();
  #lastMs: number | undefined;

  /** To be called some times a second. */
  look(nowMs: number, { nodeRegistry, reports, shards, epochOf }: ClusterSight): void {
    for (const { name } of nodeRegistry) {
      const isAlive = reports.has(name);
      const watched = this.#nodes.get(name);
      // Before the first look nothing is known: an absence begins now.
      if (watched?.isAlive !== isAlive) this.#nodes.set(name, { isAlive, sinceMs: nowMs });
    }
    for (const name of this.#nodes.keys())
      if (!nodeRegistry.some((node) => node.name === name)) this.#nodes.delete(name);
    const kept = this.#lastMs === undefined ? 0 : 0.5 ** ((nowMs - this.#lastMs) / halfLifeMs);
    const now = new Map<number, number>();
    for (const { loads = [] } of reports.values()) {
      for (const [shard, perSecond] of loads) now.set(shard, (now.get(shard) ?? 0) + perSecond);
    }
    const loadOf = (shard: number): Load => {
      const [last, epoch] = [this.#loads.get(shard), epochOf(shard)];
      const changedMs = this.#lastMs === undefined ? Number.NEGATIVE_INFINITY : nowMs;
      const splitMs = last?.epoch === epoch ? last.splitMs : changedMs;
      // The average from before a split is of both halves. With it, the planner would split the same shard again and again.
      const share = nowMs - splitMs < settlingMs ? 0 : kept;
      const commandsPerSecond = share * (last?.commandsPerSecond ?? 0) + (1 - share) * (now.get(shard) ?? 0);
      return { commandsPerSecond, epoch, splitMs };
    };
    this.#loads = new Map(shards.map((shard) => [shard, loadOf(shard)]));
    this.#lastMs = nowMs;
  }

  /** Undefined: a node that can be reached has not told about its work yet, or the node registry is not known. */
  see(nowMs: number, sight: ClusterSight): SeenCluster | undefined {
    const { nodeRegistry, reports, draining } = sight;
    if (nodeRegistry.length === 0) return undefined;
    if ([...reports.values()].some(({ work }) => work === undefined)) return undefined;
    const nodes = nodeRegistry.map(({ name, node, labels = [] }) => {
      const { isAlive, sinceMs } = this.#nodes.get(name) ?? { isAlive: false, sinceMs: nowMs };
      const work = reports.get(name)?.work;
      return {
        node,
        name,
        labels: Object.fromEntries(labels.map((label) => label.split("=", 2) as [string, string])),
        isAlive,
        sinceMs: nowMs - sinceMs,
        isDraining: draining.includes(node),
        cpuShare: (work?.busyPercent ?? 0) / 100,
        bytesMax: work === undefined ? undefined : work.memoryMebibytesMax * mebibyte,
      };
    });
    return { nodes, shards: this.#shards(nowMs, sight) };
  }

  /** Reads each report once: a cluster may have a thousand shards, of which a hundred nodes tell every second. */
  #shards(nowMs: number, { reports, shards, epochOf, isSwitching }: ClusterSight): ReadonlyMap<number, SeenShard> {
    const found = new Map<number, FoundShard>(
      shards.map((shard) => {
        const known = this.#loads.get(shard);
        const isJustSplit = known?.epoch !== epochOf(shard) || nowMs - known.splitMs < settlingMs;
        const load = { commandsPerSecond: known?.commandsPerSecond ?? 0, isBusy: isSwitching(shard), isJustSplit };
        return [shard, { ...load, serving: [], busiestSlots: new Map(), leader: undefined, bytes: 0 }] as const;
      }),
    );
    for (const { member, ready, unserved, work } of reports.values()) {
      const node = nodeOf(member as MemberId);
      const without = new Set(unserved);
      if (ready) for (const [shard, { serving }] of found) if (!without.has(shard)) serving.push(node);
      for (const [shard, kibibytes] of work?.led ?? []) {
        const led = found.get(shard);
        if (led === undefined) continue;
        led.leader = node;
        led.bytes = Math.max(led.bytes, kibibytes * 1024);
      }
      for (const [shard, slot, percent] of work?.busiest ?? []) {
        const busy = found.get(shard);
        if (busy === undefined) continue;
        const perSecond = (percent / 100) * busy.commandsPerSecond;
        busy.busiestSlots.set(slot, Math.max(perSecond, busy.busiestSlots.get(slot) ?? 0));
      }
    }
    return new Map([...found].map(([shard, each]) => [shard, { ...each, busiestSlots: slotsOf(each) }]));
  }
}

function slotsOf({ busiestSlots }: FoundShard): SeenShard["busiestSlots"] {
  return [...busiestSlots].map(([slot, commandsPerSecond]) => ({ slot, commandsPerSecond }));
}
