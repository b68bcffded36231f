/**
 * Computes how many nodes a cluster should have, and why, from CPU load, memory use and the usual daily pattern.
 *
 * This is a pure function. Its small state is stored in the cluster, so that the next leader continues with it.
 */
import { type DayShape, expectedUntil, learn, noShape } from "./day-shape.ts";

export interface NodeLoad {
  /** The share of the node's processor time in use over the last minutes, from 0 to 1. */
  readonly busyShare: number;
  /** The share of the node's memory for shards that is in use, from 0 to 1. */
  readonly memoryShare: number;
}

export interface AutoscaleLimits {
  readonly min: number;
  readonly max: number;
  /** The largest number of nodes that can share the work: see {@link usefulNodes}. Absent if there is no such limit. */
  readonly useful?: number;
}

/**
 * Returns the largest number of nodes that can share the work of a cluster. Every node has shard 0, and each other
 * shard has replicas on only some nodes. So with one shard, an extra node stores and applies everything, and relieves
 * no other node.
 */
export function usefulNodes(shards: number, replicas: number): number {
  return replicas * Math.max(1, shards - 1);
}

/** The state that the autoscaler keeps between calls of {@link recommend}. */
export interface AutoscaleMemory {
  readonly wanted: number;
  /** The demand in nodes, smoothed over a few minutes. */
  readonly demand: number;
  /**
   * The time since which fewer nodes would suffice, and the number that would have sufficed throughout. Null if all
   * nodes are needed.
   */
  readonly fewer: { readonly sinceMs: number; readonly nodes: number } | null;
  readonly shape: DayShape;
}

/** The autoscaler's recommendation: the number of nodes (`wanted`), the reason, and the state for the next call. */
export interface Recommendation extends AutoscaleMemory {
  readonly reason: string;
}

export interface AutoscaleSettings {
  /** The target share of processor time in use. The headroom lets the nodes take on the work of one that fails. */
  readonly busyShareAim: number;
  readonly memoryShareAim: number;
  /** The horizon of the forecast: the time that a new machine needs to start and copy its shards. */
  readonly aheadMs: number;
  /**
   * The time for which fewer nodes must suffice before any is removed. Draining a node and later filling another costs
   * more than keeping it.
   */
  readonly calmMs: number;
  /** Set to false in tests that measure the benefit of the forecast. */
  readonly usesForecast: boolean;
}

export const defaultAutoscaleSettings: AutoscaleSettings = {
  busyShareAim: 0.6,
  memoryShareAim: 0.7,
  aheadMs: 30 * 60_000,
  calmMs: 20 * 60_000,
  usesForecast: true,
};

/**
 * The share by which measured demand must exceed the forecast to override it. The forecast is preferred because it is
 * not noisy.
 */
const surpriseMin = 0.15;
/**
 * The spare capacity, in nodes, that must remain after scaling down, so that a removed node is not needed again at
 * once.
 */
const spareMin = 0.05;
/**
 * A forecast adds no node for an excess smaller than this fraction of a node. An average is not noisy, so this is safe.
 */
const partMin = 0.1;

/** The half-life with which demand is smoothed, as a share of `calmMs`. */
const steadyShare = 0.05;

interface Need {
  readonly nodes: number;
  readonly reason: string;
}

/**
 * Returns the number of nodes that the cluster should have, the reason, and the state for the next call. Call it a few
 * times a minute.
 */
export function recommend(
  memory: AutoscaleMemory | undefined,
  nowMs: number,
  nodes: readonly NodeLoad[],
  limits: AutoscaleLimits,
  settings: AutoscaleSettings = defaultAutoscaleSettings,
): Recommendation {
  const busy = nodes.reduce((sum, { busyShare }) => sum + busyShare, 0) / settings.busyShareAim;
  const demand = smooth(memory, nowMs, busy, settings.calmMs * steadyShare);
  const shape = learn(memory?.shape ?? noShape, nowMs, demand);
  const need = needOf(nodes, demand, shape, nowMs, settings);
  const within = (count: number): number => Math.min(limits.max, Math.max(limits.min, Math.ceil(count)));
  const present = within(memory?.wanted ?? nodes.length);
  const known = { demand, shape, reason: limited(need, limits) };
  // Nodes beyond the useful number are removed like any others: after the waiting time, and never below the operator's
  // minimum.
  const useful = usefulWithin(limits);
  const needed = Math.min(useful, within(need.nodes));
  if (needed > present) return { ...known, wanted: needed, fewer: null };
  const enough = Math.min(useful, within(need.nodes + spareMin));
  if (enough >= present) return { ...known, wanted: present, fewer: null };
  const sinceMs = memory?.fewer?.sinceMs ?? nowMs;
  const fewer = { sinceMs, nodes: Math.max(enough, memory?.fewer?.nodes ?? enough) };
  const leftMs = settings.calmMs - (nowMs - sinceMs);
  if (leftMs <= 0) return { ...known, wanted: fewer.nodes, fewer: null };
  const left = leftMs > 60_000 ? `${Math.ceil(leftMs / 60_000)} min` : `${Math.ceil(leftMs / 1_000)} s`;
  return { ...known, wanted: present, fewer, reason: `${fewer.nodes} would be enough; scaling down in ${left}` };
}

/** Smooths the demand exponentially, so that a peak of a few seconds adds no node. */
function smooth(memory: AutoscaleMemory | undefined, nowMs: number, busy: number, halfLifeMs: number): number {
  if (memory === undefined) return busy;
  const kept = 0.5 ** (Math.max(0, nowMs - memory.shape.atMs) / halfLifeMs);
  return kept * memory.demand + (1 - kept) * busy;
}

function needOf(
  nodes: readonly NodeLoad[],
  busy: number,
  shape: DayShape,
  nowMs: number,
  { aheadMs, busyShareAim, memoryShareAim, usesForecast }: AutoscaleSettings,
): Need {
  const full = nodes.reduce((sum, { memoryShare }) => sum + memoryShare, 0) / memoryShareAim;
  const expected = usesForecast ? expectedUntil(shape, nowMs, nowMs + aheadMs) : undefined;
  const present = expected === undefined ? busy : busy * (1 - surpriseMin);
  const percent = (share: number): string => `${Math.round(100 * share)}%`;
  const average = nodes.length === 0 ? 0 : (busy * busyShareAim) / nodes.length;
  const share =
    average > busyShareAim && percent(average) === percent(busyShareAim)
      ? `over ${percent(average)}`
      : percent(average);
  const byLoad = `the nodes are busy ${share} of the time, and the target is ${percent(busyShareAim)}`;
  if (full > Math.max(present, expected ?? 0)) {
    return { nodes: full, reason: `the nodes should use at most ${percent(memoryShareAim)} of their memory` };
  }
  if (expected === undefined || present > expected) return { nodes: present, reason: byLoad };
  const isRising = expected > busy * (1 + surpriseMin);
  const next = `at this time of day the load usually rises within ${aheadMs / 60_000} minutes`;
  return { nodes: expected - partMin, reason: isRising ? next : byLoad };
}

function usefulWithin({ min, useful = Number.POSITIVE_INFINITY }: AutoscaleLimits): number {
  return Math.max(min, useful);
}

function limited({ nodes, reason }: Need, limits: AutoscaleLimits): string {
  const { min, max } = limits;
  const count = Math.ceil(nodes);
  const useful = usefulWithin(limits);
  if (count > useful && useful < max) {
    return `${reason}; that needs ${count} nodes, but the cluster has too few shards to use more than ${useful}`;
  }
  if (count > max) return `${reason}; that needs ${count} nodes, but the maximum is ${max}`;
  return count < min ? `${reason}; the minimum is ${min}` : reason;
}
