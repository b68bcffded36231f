/**
 * Takes a node out of its shards while its disk or its memory is full and the others have room
 * (docs/design/health.md#full-nodes). It then costs the cluster no more than a dead node.
 *
 *             full for a second, and the                 it leads nothing, and
 *             others have room without it                has answered its clients
 *     serving ─────────────────────────────► leaving ─────────────────────────────► out: it follows no shard's log
 *        ▲                                      │                                    │
 *        └────────────── returning ◄────────────┴────────────────────────────────────┘
 *       it has caught up                its shards fit again, or the others need it
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import type { WriteGate } from "@quipu/shard";
import type { Capacity, Ceilings } from "../controllers/capacity-watch.ts";
import { stateBytesMaxOf } from "../controllers/memory-account.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { ClusterOptions, NodeContext } from "../peers/node-context.ts";
import { canStandIn, type NodeReport, type Shortage } from "../peers/node-report.ts";

export interface DropOutOptions extends Pick<NodeContext, "clock" | "log" | "node"> {
  /** Undefined if no other node can ever join. */
  readonly cluster: ClusterOptions | undefined;
  readonly gate?: WriteGate | undefined;
  /** Returns the reports of the other reachable nodes. */
  readonly reports: () => readonly NodeReport[];
  /** Called when the other nodes should get a new report at once. */
  readonly onChange: () => void;
}

/** Nodes that share a volume are full at the same moment. After this time, each knows that of the others. */
const patienceMs = 1_000;
/** The longest wait for successors and for the requests in progress. */
const leavingMsMax = 2_000;
/** The longest wait for a replica that catches up. A single stuck shard must not keep the node unready. */
const returningMsMax = 30_000;
/** The time after its start in which a full node waits for the others to become ready. */
const startingMs = 2_000;
/** The shortest absence of a node that nobody needs. It doubles whenever the node is soon full again. */
const absenceMsMin = 5_000;
const absenceMsMax = 300_000;
const backoffResetMs = 600_000;
const mebibyte = 1024 ** 2;

type Resource = keyof Ceilings;
type Sizes = Readonly<Record<Resource, number>>;

/** The use of the node's own memory or disk. */
interface Use extends Capacity {
  readonly resource: Resource;
}

/** All times are monotonic. */
type State = { readonly type: "serving"; readonly fullSinceMs?: number } | Away;

interface Away {
  readonly type: "leaving" | "out" | "returning";
  readonly resource: Resource;
  readonly sinceMs: number;
  readonly isCollected?: true;
}

export class DropOut {
  /** What this node reports. Undefined if it has room. */
  shortage: Shortage | undefined;
  readonly #options: DropOutOptions;
  #state: State = { type: "serving" };
  #absenceMs = absenceMsMin;
  /** The time at which the node last returned because it had room. */
  #returnedMs = -Infinity;
  #firstServedMs = Infinity;
  #hasCheckedStart = false;
  /** The sizes of the shards, as their leaders last reported them while this node was starting or away. */
  readonly #sizes = new Map<number, Sizes>();
  /** While the node returns: the ends of its shards' logs, as far as they are known. */
  #tails = new Map<number, number>();
  #isHandingOver = false;

  constructor(options: DropOutOptions) {
    this.#options = options;
  }

  /** Takes each measurement. Returns true if no shard has to refuse new keys for this node's memory or disk. */
  check(capacities: readonly Capacity[], ceilings: Ceilings): boolean {
    const node = this.#options.node();
    const before = this.shortage;
    const uses = capacities.filter((each): each is Use => each.resource !== "datastore");
    if (node?.isServing === true && this.#firstServedMs === Infinity)
      [this.#firstServedMs, this.#hasCheckedStart] = [this.#nowMs, true];
    if (node !== undefined && this.#state.type === "returning") this.#whileReturning(node, this.#state);
    // A node that has just returned decides in the same check, before its shards refuse anything for it.
    const state = this.#state;
    if (state.type === "serving") this.#whileServing(node, uses, ceilings, state.fullSinceMs);
    else if (node !== undefined && state.type !== "returning") this.#whileAway(node, uses, ceilings, state);
    const isSpared = this.#state.type !== "serving" || this.#state.fullSinceMs !== undefined || this.#awaitsOthers;
    if (this.#state.type === "serving") this.shortage = shortageOf(capacities, isSpared);
    if (before?.effect !== this.shortage?.effect) this.#options.onChange();
    return isSpared;
  }

  /** True if this node is short of room, and the others are not. Its room then says nothing about that of the cluster. */
  get isShortAlone(): boolean {
    const node = this.#options.node();
    return this.shortage !== undefined && node !== undefined && canGoOn(node, this.#others, hasRoom);
  }

  get #nowMs(): number {
    return this.#options.clock.monotonicMs();
  }

  /** True if the node has just started, and nobody else is known to be short. A restart must not cause refusals. */
  get #awaitsOthers(): boolean {
    const { cluster, node } = this.#options;
    if (this.#nowMs - this.#firstServedMs >= startingMs || cluster === undefined || node()?.isAlone === true)
      return false;
    return this.#firstServedMs === Infinity || (this.#others.length > 0 && this.#others.every(hasRoom));
  }

  get #others(): readonly NodeReport[] {
    return this.#options.reports();
  }

  #whileServing(node: ClusterNode | undefined, uses: readonly Use[], ceilings: Ceilings, sinceMs?: number): void {
    const reached = uses.find(({ fullInSeconds }) => fullInSeconds === 0);
    const full = reached ?? (node && this.#outgrown(node, uses));
    if (full === undefined || node === undefined || !canGoOn(node, this.#others, hasRoom)) {
      this.#state = { type: "serving" };
      return;
    }
    const { resource, usedBytes, limitBytes } = full;
    const fullSinceMs = sinceMs ?? this.#nowMs;
    const nowMs = this.#nowMs;
    const isUrgent = resource === "memory" && 2 * usedBytes > limitBytes + ceilings.memory;
    // The others have room, but one of them is about to stop, and then they need this node. One that has yet to
    // load its shards drops out anyway, and returns if they fit into its memory at all.
    const isAwaited =
      reached !== undefined && !canGoOn(node, this.#others, (report) => hasRoom(report) && canStandIn(report));
    this.#state = isAwaited && isUrgent ? { type: "serving" } : { type: "serving", fullSinceMs };
    if (isAwaited) return;
    if (nowMs - fullSinceMs < patienceMs && node.isServing && !isUrgent) return;
    const isRelapse = nowMs - this.#returnedMs < backoffResetMs;
    this.#absenceMs = isRelapse ? Math.min(2 * this.#absenceMs, absenceMsMax) : absenceMsMin;
    this.#returnedMs = -Infinity;
    this.#enter({ type: "leaving", resource, sinceMs: nowMs });
    this.shortage = droppedOut(resource, missing(full, Math.max(0, this.#needs(node)[resource]), 1 / 2));
    const text = `the ${resource} is full: this node is dropping out, and the others will continue without it`;
    this.#options.log.warn({ usedBytes, limitBytes }, text);
    this.#handOver(node);
  }

  /**
   * Returns the memory if the shards have outgrown it while the node was down. Loading them could end the process before
   * a measurement shows that. It checks only once, because a state that is being loaded would count twice.
   */
  #outgrown(node: ClusterNode, uses: readonly Use[]): Use | undefined {
    if (this.#hasCheckedStart) return undefined;
    const isLoaded = node.openShards?.all().every(({ status }) => status.phase !== "loading") === true;
    if (!isLoaded || !canGoOn(node, this.#others, hasRoom)) return undefined;
    const { memory } = this.#needs(node);
    this.#hasCheckedStart = this.#sizes.size > 0;
    return uses.find((use) => use.resource === "memory" && missing(use, memory, 0) > 0);
  }

  #whileAway(node: ClusterNode, uses: readonly Use[], ceilings: Ceilings, state: Away): void {
    const others = this.#others;
    const needs = this.#needs(node);
    const awayMs = this.#nowMs - state.sinceMs;
    const isMinority = canGoOn(node, others, hasRoom);
    // The margin prevents flapping. If the others are short too, this node cannot drop out again anyway.
    const missingOf = (use: Use): number => missing(use, needs[use.resource], isMinority ? 1 / 2 : 0);
    const lacking = uses.find((use) => missingOf(use) > 0);
    const exceeded = uses.filter(({ resource, usedBytes }) => usedBytes + needs[resource] > ceilings[resource]);
    if (lacking === undefined && awayMs >= this.#absenceMs) {
      this.#returnedMs = this.#nowMs;
      return this.#return(node, state, "it has free space again");
    }
    // A full disk refuses writes, but a process without memory is killed.
    if (!exceeded.some(({ resource }) => resource === "memory") && !canGoOn(node, others, canStandIn))
      return this.#return(node, state, "the others need it");
    if (exceeded.length === 0 && !isMinority && refuseAnyway(node, others))
      return this.#return(node, state, "the others are full too");
    this.shortage = lacking ? droppedOut(lacking.resource, missingOf(lacking)) : droppedOut(state.resource, 0);
    this.#handOver(node);
    if (state.type === "out") return this.#collectOnce(state);
    const leads = node.leadsCluster || shardsOf(node).some((shard) => node.leads(shard));
    const hasAnswered = this.#options.gate?.hasAnsweredUntil(state.sinceMs) !== false;
    if ((!leads && hasAnswered) || awayMs >= leavingMsMax) this.#enter({ ...state, type: "out" });
  }

  /** The garbage of its clients, or of a load that was given up, would count as used for as long as the node is idle. */
  #collectOnce(state: Away): void {
    if (state.resource !== "memory" || state.isCollected || this.#nowMs - state.sinceMs < absenceMsMin / 2) return;
    this.#state = { ...state, isCollected: true };
    this.#options.gate?.resources.collectGarbage?.();
  }

  /** The node still votes on the metadata, so it may be elected there at any time. */
  #handOver(node: ClusterNode): void {
    if (this.#isHandingOver) return;
    this.#isHandingOver = true;
    void node.handOver().finally(() => (this.#isHandingOver = false));
  }

  #return(node: ClusterNode, { resource }: Away, why: string): void {
    this.#sizes.clear();
    this.#hasCheckedStart = true;
    this.#enter({ type: "returning", resource, sinceMs: this.#nowMs });
    this.shortage = droppedOut(resource, 0);
    this.#options.log.info({}, `this node is rejoining its shards: ${why}`);
    const tails = new Map(shardsOf(node).map((shard) => [shard, Infinity]));
    this.#tails = tails;
    for (const shard of tails.keys())
      node
        .logOf(shard)
        .log.tail()
        .then(
          ({ tail }) => tails.set(shard, tail),
          () => tails.delete(shard),
        );
  }

  /** A replica that finds a gap in its log stops serving, and keeps the node unready by itself. */
  #whileReturning({ openShards }: ClusterNode, { sinceMs }: Away): void {
    const isBehind = ([shard, tail]: readonly [number, number]): boolean => {
      const found = openShards?.find(shard);
      return found?.isServing === true && (found.parts.replica?.nextPosition ?? tail) < tail;
    };
    if (this.#nowMs - sinceMs >= returningMsMax || ![...this.#tails].some(isBehind)) this.#enter({ type: "serving" });
  }

  #enter(state: State): void {
    const { gate } = this.#options;
    this.#state = state;
    if (gate === undefined) return;
    if (state.type !== "out") gate.open("out");
    if (state.type === "serving") return gate.open("full");
    const error = new QuipuError("NOT_READY", `this node's ${state.resource} is full; use another node`);
    gate.close("full", error);
    if (state.type === "out") gate.close("out", error);
  }

  /** Returns the bytes that it would take to catch up. They are negative if the shards have shrunk. */
  #needs(node: ClusterNode): Sizes {
    for (const { work } of this.#others)
      for (const [shard, memory, disk] of work?.led ?? [])
        this.#sizes.set(shard, { memory: memory * 1024, disk: disk * 1024 });
    let memory = 0;
    let disk = 0;
    let largestBytes = 0;
    for (const [shard, { machine }] of node.openShards?.entries() ?? []) {
      const size = this.#sizes.get(shard);
      if (size === undefined || node.topology?.map?.hasEnded(shard) === true) continue;
      memory += size.memory - machine.memoryBytes - machine.filterBytes;
      disk += Math.max(0, size.disk - node.diskBytesOf(shard));
      largestBytes = Math.max(largestBytes, Math.min(size.disk, node.diskBytesOf(shard)));
    }
    // The old files of a shard stay until its snapshot is complete.
    return { memory, disk: disk + largestBytes };
  }
}

/**
 * The room below its limit that a node needs to stand in for a full one. Equal nodes with equal states differ by their
 * garbage and their clients, and none of them should drop out for that. On a small node, the process itself takes most of the limit.
 */
function marginOf({ resource, limitBytes }: Use): number {
  if (resource === "memory") return Math.min(limitBytes / 4, stateBytesMaxOf(limitBytes) / 3);
  return Math.min(limitBytes / 10, 2048 * mebibyte);
}

/** Returns the mebibytes that are missing for `moreBytes`, and for this share of the margin. */
function missing(use: Use, moreBytes: number, share: number): number {
  return Math.max(0, Math.ceil((use.usedBytes + moreBytes + share * marginOf(use) - use.limitBytes) / mebibyte));
}

/** Of added memory, up to a third goes to the reserve and the margin, which grow with it. So the node asks for more. */
function droppedOut(resource: Resource, roomMebibytes: number): Shortage {
  const missingMebibytes = resource === "memory" ? Math.ceil(1.5 * roomMebibytes) : roomMebibytes;
  return { resource, effect: "droppedOut", missingMebibytes };
}

function shortageOf(capacities: readonly Capacity[], isSpared: boolean): Shortage | undefined {
  const refusing = capacities.find(
    ({ resource, fullInSeconds }) => fullInSeconds === 0 && (resource === "datastore" || !isSpared),
  );
  if (refusing !== undefined) return { resource: refusing.resource, effect: "refusesKeys" };
  const low = capacities.find((each) => each.resource !== "datastore" && missing(each as Use, 0, 1) > 0);
  return low && { resource: low.resource, effect: "none" };
}

function hasRoom({ shortage }: NodeReport): boolean {
  return shortage === undefined;
}

function shardsOf({ openShards, topology }: ClusterNode): readonly number[] {
  return [...(openShards?.entries() ?? [])].flatMap(([shard]) =>
    topology?.map?.hasEnded(shard) === true ? [] : shard,
  );
}

/**
 * True if each shard of the node goes on with the other nodes that are ready and `isAble`: with a majority of its
 * replicas, or in a datastore with any one. It relies on the topology, because the groups of an absent node are out of date.
 */
function canGoOn(node: ClusterNode, others: readonly NodeReport[], isAble: (report: NodeReport) => boolean): boolean {
  const { topology, openShards } = node;
  if (topology === undefined || openShards === undefined) return false;
  const ready = others.filter((report) => report.ready);
  return shardsOf(node).every((shard) => {
    // A replica that has stopped still votes, but in a datastore it is of no use.
    const works = ({ stopped = [] }: NodeReport): boolean =>
      !topology.isInDatastore || !stopped.some((each) => each.shard === shard);
    const able = ready.filter((each) => isAble(each) && works(each)).map(({ member }) => nodeOf(member as MemberId));
    const suffice = (nodes: readonly number[]): boolean =>
      nodes.filter((each) => able.includes(each)).length > (topology.isInDatastore ? 0 : nodes.length / 2);
    const { phase, nodes, origin, leaving, drained } = topology.placementOf(shard);
    // A stalled shard may need this node for a reason that the topology does not show.
    if (ready.some(({ stalled }) => stalled?.includes(shard))) return false;
    if (phase === "everywhere") return suffice(topology.isInDatastore ? nodes : topology.members.voters.map(nodeOf));
    const old = phase === "copying" ? origin : topology.isInDatastore ? [] : [...nodes, ...leaving, ...drained];
    return (old.length === 0 || suffice(old)) && (suffice(nodes) || !nodes.includes(nodeOf(node.member)));
  });
}

/** True if each shard of the node already refuses new keys for another of its replicas. */
function refuseAnyway(node: ClusterNode, others: readonly NodeReport[]): boolean {
  const refusing = others.filter(({ shortage }) => shortage?.effect === "refusesKeys");
  const isRefusing = (each: number): boolean => refusing.some(({ member }) => nodeOf(member as MemberId) === each);
  return shardsOf(node).every((shard) => node.placementOf(shard).nodes.some(isRefusing));
}
