/**
 * How many nodes a cluster should have, and why: from how busy its nodes are, how full their memory is, and what the day usually brings next.
 * A pure function; what it has to remember is small, and stored in the cluster, so that the next leader goes on with it.
 */
import { type DayShape, expectedUntil, learn, noShape } from "./day-shape.ts";

export interface NodeLoad {
  /** Of its processor time, 0 to 1, over the last minutes. */
  readonly busyShare: number;
  /** Of the memory that it has for shards, 0 to 1. */
  readonly memoryShare: number;
}

export interface AutoscaleLimits {
  readonly min: number;
  readonly max: number;
  /** More nodes could take nothing over from the others; absent: any number of them could. */
  readonly useful?: number;
}

/**
 * How many nodes can share the work of a cluster. Every node has shard 0; each other shard has its replicas on some of them. So with one shard,
 * another node has as much in its memory, and applies as many changes, as those before it, and they have no less to do.
 */
export function usefulNodes(shards: number, replicas: number): number {
  return replicas * Math.max(1, shards - 1);
}

export interface AutoscaleMemory {
  readonly wanted: number;
  /** Nodes' worth of work, over some minutes. */
  readonly demand: number;
  /** Since when fewer would do, and how many would have done all that time. Null: no fewer. */
  readonly fewer: { readonly sinceMs: number; readonly nodes: number } | null;
  readonly shape: DayShape;
}

export interface Wish extends AutoscaleMemory {
  readonly reason: string;
}

export interface AutoscaleSettings {
  /** Nodes are to be busy for so much of their time: the others take over the work of one that fails. */
  readonly busyShareAim: number;
  readonly memoryShareAim: number;
  /** A new node is of use after this time: a machine starts, and copies its shards. */
  readonly aheadMs: number;
  /** So long must fewer do before any is given back: to empty a node and to fill another one costs more than to keep it. */
  readonly calmMs: number;
  /** False: tests compare what it is good for. */
  readonly usesForecast: boolean;
}

export const defaultAutoscaleSettings: AutoscaleSettings = {
  busyShareAim: 0.6,
  memoryShareAim: 0.7,
  aheadMs: 30 * 60_000,
  calmMs: 20 * 60_000,
  usesForecast: true,
};

/** Demand that the day explains is taken from its shape, which is not noisy. Only more than so much above that is a surprise. */
const surpriseMin = 0.15;
/** What is given back must not be wanted again at once: so much of a node has to be to spare. */
const spareMin = 0.05;
/** An average is not noisy either: no node is wanted for less than this part of one. */
const partMin = 0.1;

/** Of the time for which fewer nodes have to do: half of the demand before that is forgotten. */
const steadyShare = 0.05;

interface Need {
  readonly nodes: number;
  readonly reason: string;
}

/** To be asked some times a minute. */
export function wish(
  memory: AutoscaleMemory | undefined,
  nowMs: number,
  nodes: readonly NodeLoad[],
  limits: AutoscaleLimits,
  settings: AutoscaleSettings = defaultAutoscaleSettings,
): Wish {
  const busy = nodes.reduce((sum, { busyShare }) => sum + busyShare, 0) / settings.busyShareAim;
  const demand = smooth(memory, nowMs, busy, settings.calmMs * steadyShare);
  const shape = learn(memory?.shape ?? noShape, nowMs, demand);
  const need = needOf(nodes, demand, shape, nowMs, settings);
  const within = (count: number): number => Math.min(limits.max, Math.max(limits.min, Math.ceil(count)));
  const present = within(memory?.wanted ?? nodes.length);
  const known = { demand, shape, reason: limited(need, limits) };
  // Those that are too many already leave as others do: after some time, and never below what an operator has asked for.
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
  return { ...known, wanted: present, fewer, reason: `${fewer.nodes} would do; waits for ${left} more` };
}

/** A peak of some seconds is no reason for another node. */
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
  const percent = (share: number): string => `${Math.round(100 * share)} %`;
  const average = nodes.length === 0 ? 0 : (busy * busyShareAim) / nodes.length;
  const share =
    average > busyShareAim && percent(average) === percent(busyShareAim)
      ? `over ${percent(average)}`
      : percent(average);
  const byLoad = `the nodes are busy for ${share} of their time, and ${percent(busyShareAim)} is the aim`;
  if (full > Math.max(present, expected ?? 0)) {
    return { nodes: full, reason: `the nodes are to fill ${percent(memoryShareAim)} of their memory at most` };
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
    return `${reason}; that takes ${count} nodes, but the cluster has too few shards to give more than ${useful} anything to do`;
  }
  if (count > max) return `${reason}; that takes ${count} nodes, but ${max} are the most allowed`;
  return count < min ? `${reason}; ${min} are the fewest allowed` : reason;
}
