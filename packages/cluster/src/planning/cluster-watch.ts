/**
 * Builds the planner's view of the cluster: which nodes are alive and since when, and the load of each shard. Every
 * node watches all the time, so that a new leader knows at once how long each node has been down.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { hasDroppedOut, type NodeReport } from "../peers/node-report.ts";
import { sum } from "../planner/draft.ts";
import type { RegisteredNode } from "../topology/node-registry.ts";
import type { ClientService } from "./pace.ts";
import type { ObservedCluster, ObservedShard } from "./planner-driver.ts";

export interface ClusterObservation {
  readonly nodeRegistry: readonly RegisteredNode[];
  /** The reports of this node and of all reachable nodes, by name. */
  readonly reports: ReadonlyMap<string, NodeReport>;
  /** The numbers of the nodes that are being drained. */
  readonly draining: readonly number[];
  readonly shards: readonly number[];
  /** Returns the epoch of a shard, which grows with each split. */
  readonly epochOf: (shard: number) => number;
  readonly isSwitching: (shard: number) => boolean;
}

/** The half-life of the moving average of a shard's load, which varies from second to second. */
const halfLifeMs = 20_000;
/**
 * The time after a split until the nodes' load figures reflect the two halves. Those figures have a half-life of three
 * seconds.
 */
const settlingMs = 10_000;
/** The planner waits this long for a node that is starting. Then it plans as if the node were down. */
const startingMsMax = 60_000;
const mebibyte = 1024 * 1024;

interface Watched {
  isAlive: boolean;
  sinceMs: number;
}

interface Load {
  readonly commandsPerSecond: number;
  readonly epoch: number;
  /** The time at which this node saw the shard being split or created. */
  readonly splitMs: number;
}

/** The data about one shard that is collected while the reports are read. */
interface FoundShard {
  readonly commandsPerSecond: number;
  readonly isBusy: boolean;
  readonly isJustSplit: boolean;
  readonly serving: number[];
  /** Commands per second, by slot. */
  readonly busiestSlots: Map<number, number>;
  leader: number | undefined;
  bytes: number;
  diskBytes: number;
  sampledSlots?: readonly number[];
}

export class ClusterWatch {
  readonly #nodes: Map<string, Watched> = new Map();
  /** The average load of each shard. */
  #loads: ReadonlyMap<number, Load> = new Map();
  #averageTotal = 0;
  /** The last sizes of each shard. Only its leader reports them, so nobody does for a moment after a hand-over. */
  #sizes: ReadonlyMap<number, Pick<FoundShard, "bytes" | "diskBytes">> = new Map();
  #lastMs: number | undefined;

  /** Updates the liveness of nodes and the average loads. Call it a few times per second. */
  sample(nowMs: number, { nodeRegistry, reports, shards, epochOf }: ClusterObservation): void {
    for (const { name } of nodeRegistry) {
      const report = reports.get(name);
      // A node reports its work once it serves. So one that never gets that far is replaced too.
      const isAlive = report?.work !== undefined && isWell(report);
      const watched = this.#nodes.get(name);
      // Nothing is known from before the first pass, so a node that is down counts as down from now on.
      if (watched?.isAlive !== isAlive) this.#nodes.set(name, { isAlive, sinceMs: nowMs });
    }
    for (const name of this.#nodes.keys())
      if (!nodeRegistry.some((node) => node.name === name)) this.#nodes.delete(name);
    const kept = this.#lastMs === undefined ? 0 : 0.5 ** ((nowMs - this.#lastMs) / halfLifeMs);
    const now = new Map<number, number>();
    for (const { loads = [] } of reports.values()) {
      for (const [shard, perSecond] of loads) now.set(shard, (now.get(shard) ?? 0) + perSecond);
    }
    const total = sum([...now.values()], (perSecond) => perSecond);
    this.#averageTotal = kept * this.#averageTotal + (1 - kept) * total;
    const loadOf = (shard: number): Load => {
      const last = this.#loads.get(shard);
      const epoch = epochOf(shard);
      const changedMs = this.#lastMs === undefined ? Number.NEGATIVE_INFINITY : nowMs;
      const splitMs = last?.epoch === epoch ? last.splitMs : changedMs;
      const perSecond = now.get(shard) ?? 0;
      // The average from before a split covers both halves, so the planner would split the same shard again and again.
      // Each half gets its present share of the cluster's average instead, which compares with those of other shards.
      const commandsPerSecond =
        nowMs - splitMs < settlingMs
          ? (perSecond / Math.max(1, total)) * this.#averageTotal
          : kept * (last?.commandsPerSecond ?? 0) + (1 - kept) * perSecond;
      return { commandsPerSecond, epoch, splitMs };
    };
    this.#loads = new Map(shards.map((shard) => [shard, loadOf(shard)]));
    this.#lastMs = nowMs;
  }

  /**
   * Returns the planner's view. Undefined if the node registry is unknown, or if a node has just started and has not
   * reported its load yet.
   */
  observe(nowMs: number, observation: ClusterObservation): ObservedCluster | undefined {
    const { nodeRegistry, reports, draining } = observation;
    if (nodeRegistry.length === 0) return undefined;
    const isAwaited = ([name, report]: readonly [string, NodeReport]): boolean => {
      const watched = this.#nodes.get(name);
      return isWell(report) && watched?.isAlive === false && nowMs - watched.sinceMs < startingMsMax;
    };
    if ([...reports].some(isAwaited)) return undefined;
    const nodes = nodeRegistry.map(({ name, node, labels = [] }) => {
      const { isAlive, sinceMs } = this.#nodes.get(name) ?? { isAlive: false, sinceMs: nowMs };
      const { work, shortage } = reports.get(name) ?? {};
      return {
        node,
        name,
        labels: Object.fromEntries(labels.map((label) => label.split("=", 2) as [string, string])),
        isAlive,
        sinceMs: nowMs - sinceMs,
        isReachable: reports.has(name),
        isDraining: draining.includes(node),
        isFull: hasDroppedOut({ shortage }) || (shortage?.effect === "refusesKeys" && shortage.resource === "disk"),
        cpuShare: (work?.busyPercent ?? 0) / 100,
        bytesMax: work?.budget && work.budget.shardKibibytes * 1024,
        splitBytesMax: (work?.budget?.copyKibibytes ?? Infinity) * 1024,
        unfreedBytes: (work?.budget?.unfreedKibibytes ?? 0) * 1024,
        diskRoomBytes: (work?.diskRoomMebibytes ?? Infinity) * mebibyte,
      };
    });
    return { nodes, shards: this.#shards(nowMs, observation), service: serviceIn([...reports.values()]) };
  }

  /**
   * Collects the data of all shards. It reads each report only once, since a hundred nodes may report on a thousand
   * shards every second.
   */
  #shards(
    nowMs: number,
    { reports, shards, epochOf, isSwitching }: ClusterObservation,
  ): ReadonlyMap<number, ObservedShard> {
    const found = new Map<number, FoundShard>(
      shards.map((shard) => {
        const known = this.#loads.get(shard);
        const isJustSplit = known?.epoch !== epochOf(shard) || nowMs - known.splitMs < settlingMs;
        const load = { commandsPerSecond: known?.commandsPerSecond ?? 0, isBusy: isSwitching(shard), isJustSplit };
        return [
          shard,
          { ...load, serving: [], busiestSlots: new Map(), leader: undefined, bytes: 0, diskBytes: 0 },
        ] as const;
      }),
    );
    for (const { member, ready, unserved, work } of reports.values()) {
      const node = nodeOf(member as MemberId);
      const without = new Set(unserved);
      if (ready) for (const [shard, { serving }] of found) if (!without.has(shard)) serving.push(node);
      for (const [shard, kibibytes, diskKibibytes] of work?.led ?? []) {
        const led = found.get(shard);
        if (led === undefined) continue;
        led.leader = node;
        led.bytes = Math.max(led.bytes, kibibytes * 1024);
        led.diskBytes = Math.max(led.diskBytes, diskKibibytes * 1024);
      }
      for (const [shard, sampledSlots] of work?.sampled ?? []) Object.assign(found.get(shard) ?? {}, { sampledSlots });
      for (const [shard, slot, percent] of work?.busiest ?? []) {
        const busy = found.get(shard);
        if (busy === undefined) continue;
        const perSecond = (percent / 100) * busy.commandsPerSecond;
        busy.busiestSlots.set(slot, Math.max(perSecond, busy.busiestSlots.get(slot) ?? 0));
      }
    }
    for (const [shard, each] of found) if (each.leader === undefined) Object.assign(each, this.#sizes.get(shard));
    this.#sizes = new Map([...found].map(([shard, { bytes, diskBytes }]) => [shard, { bytes, diskBytes }]));
    return new Map([...found].map(([shard, each]) => [shard, { ...each, busiestSlots: slotsOf(each) }]));
  }
}

function serviceIn(reports: readonly NodeReport[]): ClientService {
  return {
    commandsPerSecond: sum(reports, ({ loads = [] }) => sum(loads, ([, perSecond]) => perSecond)),
    laggingNodes: reports.filter(({ lagMs, stalled }) => lagMs !== undefined || stalled !== undefined).length,
  };
}

/** A sick or full node gets nothing new, and is replaced as a dead one is. */
function isWell(report: NodeReport): boolean {
  return report.sickness === undefined && !hasDroppedOut(report);
}

function slotsOf({ busiestSlots }: FoundShard): ObservedShard["busiestSlots"] {
  return [...busiestSlots].map(([slot, commandsPerSecond]) => ({ slot, commandsPerSecond }));
}
