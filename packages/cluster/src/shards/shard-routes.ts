/**
 * The life of a shard on one node, as a pure function: {@link step} takes an event, changes the state, and returns what
 * the node has to do. docs/design/shard-routes.md has the invariants S1 to S6.
 *
 * Each shard has a route, which says where the requests of this node's clients go:
 *
 *        the parent's replica
 *        is splitting here            the replica serves
 *     unborn ────────────► awaiting ─────────────────────► local ◄─────────────┐ idle
 *        │                    │ timed out                  │   │ not wanted    │
 *        │                    │                    removed │   ▼               │
 *        │                    │                            │  leaving       arriving
 *        │                    ▼                            │   │ flushed       ▲ the replica serves,
 *        └─────────────────► remote ◄──────────────────────┴───┘               │ and is wanted
 *            otherwise        └────────────────────────────────────────────────┘
 *
 * A split or a merge takes the shard off its route, and puts it back when the node's map has the change:
 *
 *                           its replica is ahead of the map
 *     local, awaiting ────────────────────────────────────────► paused ──► the same route again
 *                                                                ▲   │
 *     remote, arriving ──────────────────────► draining ─────────┘   └───► ended (the source of a merge)
 *                any replica is ahead of the map         drained
 *
 * A shard may also have a replica on this node:
 *
 *            opened        needsState                                     replayed
 *     none ─────────► down ──────────► awaitingParent ──────► starting ─────────► ready ──────► serving
 *       ▲             ▲  └───────────────────────────────────────┘ loaded          the map explains its epoch
 *       │ removed     │ down (from any phase: to fetch a snapshot, after a failure, at a stop)
 *
 * An event only records a fact. The transitions then follow from the facts, in whatever order they have arrived.
 */
import { invariant, unreachable } from "@quipu/core";
import type { AnnouncedMerge, ShardMap, ShardMerge, ShardSplit, SlotSet } from "@quipu/routing";
import type { ReplicaEvent, ReturnedRequest } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";

export type Route =
  /** The node's map does not have the shard yet. */
  | { readonly type: "unborn" }
  /** Requests wait for the local replica of a split child. */
  | { readonly type: "awaiting" }
  | { readonly type: "local" }
  /** The local replica finishes its writes. New ones wait in the remote shard. */
  | { readonly type: "leaving" }
  | { readonly type: "remote" }
  /** The remote shard finishes its writes. New ones wait there, and the local replica takes them over. */
  | { readonly type: "arriving" }
  /** The remote shard finishes its writes of the old epoch, and returns the others. */
  | { readonly type: "draining" }
  /** The shard is ahead of the map, and has no write in flight. Requests wait until the map has followed. */
  | { readonly type: "paused"; readonly resume: "awaiting" | "local" | "remote" }
  /** A merge has given its slots to another shard. */
  | { readonly type: "ended" };

/** True if new requests go into the shard's buffer. On other routes than "local", they go to the remote shard. */
export function buffersRequests(route: Route | undefined): boolean {
  return route?.type === "awaiting" || route?.type === "paused";
}

const nextRoutes: Record<Route["type"], readonly Route["type"][]> = {
  unborn: ["awaiting", "remote"],
  awaiting: ["local", "remote", "paused"],
  local: ["leaving", "remote", "paused"],
  leaving: ["remote"],
  remote: ["arriving", "draining"],
  arriving: ["local", "remote", "draining"],
  draining: ["paused"],
  paused: ["awaiting", "local", "remote", "paused", "ended"],
  ended: [],
};

export interface LocalReplica {
  phase: "down" | "awaitingParent" | "starting" | "ready" | "serving";
  /** The epoch of its state; 0 until it has loaded one. */
  epoch: number;
  /** False while the clients should use other nodes, because the replica is new or about to be removed. */
  isWanted: boolean;
  /** The states that it has split off, until the replicas of these children no longer need them. */
  children: readonly ChildState[];
}

interface ChildState {
  readonly child: number;
  /** The epoch of the split. */
  readonly epoch: number;
  /** Undefined while the parent's state is being divided. */
  readonly machine: CounterMachine | undefined;
}

export interface ShardOnNode {
  route: Route;
  /** The highest epoch that the shard is known to have, on any node. */
  epoch: number;
  replica: LocalReplica | undefined;
}

export interface ShardsOnNode {
  /** The map by which this node routes its clients. It follows the cluster's map change by change. */
  map: ShardMap;
  readonly shards: Map<number, ShardOnNode>;
}

export type ShardEvent =
  /** The shard map in the cluster's metadata has changed. */
  | { readonly type: "learned"; readonly map: ShardMap }
  | ({ readonly shard: number } & (ReplicaEvent | PlacementEvent | RouteEvent));

/** What the controllers decide. */
type PlacementEvent =
  | { readonly type: "opened" | "wanted"; readonly isWanted: boolean }
  /** The replica may never get another record, so no child may wait for it. */
  | { readonly type: "departing" }
  /** The node has no replica of the shard, and expects none. */
  | { readonly type: "removed" };

type RouteEvent =
  /** The answers to the effects `leave` and `handOver`. */
  | { readonly type: "flushed" | "idle" }
  /** The answer to `drain`. */
  | { readonly type: "drained"; readonly returned: readonly ReturnedRequest[] }
  /** The answer to `startTimer`. */
  | { readonly type: "timedOut"; readonly hasOtherReplica: boolean }
  /** Another node has refused requests, because the shard has left their epoch. */
  | { readonly type: "refused"; readonly epoch: number; readonly returned: readonly ReturnedRequest[] };

/** Each shard has one buffer for waiting requests. Where an effect has `slots`, its requests were meant for these. */
export type ShardEffect =
  /** The shard has another route. */
  | { readonly type: "routed"; readonly shard: number }
  /** Start the replica with this state. Without one, it fetches a snapshot. */
  | { readonly type: "inherit"; readonly shard: number; readonly machine: CounterMachine | undefined }
  | { readonly type: "serve" | "leave" | "handOver" | "drain" | "startTimer"; readonly shard: number }
  /** The shard's parent may be stored without it (S5). */
  | { readonly type: "declareUnneeded"; readonly shard: number }
  | { readonly type: "buffer"; readonly shard: number; readonly returned: readonly ReturnedRequest[] }
  /** Pass the buffer to the shard's present handler. */
  | { readonly type: "release"; readonly shard: number }
  /** Empty all these buffers, and then pass their requests to the router. */
  | { readonly type: "reroute"; readonly buffers: readonly { readonly shard: number; readonly slots: SlotSet }[] }
  | { readonly type: "sendAgain"; readonly returned: readonly ReturnedRequest[]; readonly slots: SlotSet };

/** Returns the state of a starting node. `replicas` says for each shard with a local replica whether it is wanted. */
export function startingShards(map: ShardMap, replicas: ReadonlyMap<number, boolean>): ShardsOnNode {
  const stateOf = (shard: number): ShardOnNode => {
    const isWanted = replicas.get(shard);
    const replica = isWanted === undefined ? undefined : newReplica(isWanted);
    return { route: { type: isWanted === true ? "local" : "remote" }, epoch: map.epochOf(shard), replica };
  };
  const shards = new Map(map.shards.map((shard) => [shard, stateOf(shard)]));
  return { map: map.with({ merges: certainMergesOf(map) }), shards };
}

/** Changes `node`. Its owner performs the effects in order, and reports no other event before it has done so. */
export function step(node: ShardsOnNode, event: ShardEvent): readonly ShardEffect[] {
  return new Step(node).run(event);
}

class Step {
  readonly #node: ShardsOnNode;
  readonly #mapBefore: ShardMap;
  readonly #effects: ShardEffect[] = [];

  constructor(node: ShardsOnNode) {
    this.#node = node;
    this.#mapBefore = node.map;
  }

  run(event: ShardEvent): readonly ShardEffect[] {
    const node = this.#node;
    if (event.type === "learned") this.#learn(event.map);
    else this.#record(event, this.#stateOf(event.shard));
    // Every transition has an effect.
    for (let count = -1; count < this.#effects.length;) {
      count = this.#effects.length;
      for (const [shard, state] of node.shards) {
        this.#advanceRoute(shard, state);
        if (state.replica !== undefined) this.#advanceReplica(shard, state.route, state.replica);
      }
    }
    for (const [shard, { route, replica }] of node.shards) {
      if (route.type === "ended" && replica === undefined) node.shards.delete(shard);
      const isSafe = route.type !== "local" || (replica !== undefined && replica.epoch <= node.map.epochOf(shard));
      if (!isSafe) invariant(isSafe, `S1: clients use shard ${shard} at epoch ${replica?.epoch}, ahead of the map`);
    }
    if (node.map.epoch !== this.#mapBefore.epoch) {
      const changed = [...new Set([...node.map.shards, ...this.#mapBefore.shards])].filter((shard) =>
        this.#hasOtherSlots(shard),
      );
      const buffers = changed.map((shard) => ({ shard, slots: this.#mapBefore.slotsOf(shard) }));
      this.#effects.push({ type: "reroute", buffers });
    }
    return this.#effects;
  }

  // Facts

  #learn(cluster: ShardMap): void {
    let map = this.#node.map.learn(cluster).learnMerges([...cluster.merged, ...certainMergesOf(cluster)]);
    for (const { source } of map.merged) if (cluster.isForgotten(source)) map = map.forget(source);
    this.#node.map = map;
    for (const [shard, epoch] of cluster.epochs) this.#heard(shard, epoch);
  }

  #record(event: Exclude<ShardEvent, { type: "learned" }>, state: ShardOnNode): void {
    const { shard } = event;
    switch (event.type) {
      case "opened":
        invariant(state.replica === undefined, `shard ${shard} is opened twice`);
        state.replica = newReplica(event.isWanted);
        return;
      case "wanted":
        if (state.replica !== undefined) state.replica.isWanted = event.isWanted;
        return;
      case "departing":
        for (const [child, { replica }] of this.#node.shards) {
          const waits = replica?.phase === "awaitingParent" && this.#node.map.originOf(child)?.shard === shard;
          if (waits) this.#inherit(child, replica, undefined);
        }
        return;
      case "removed":
        return this.#remove(shard, state);
      case "flushed":
        return this.#route(shard, { type: "remote" }, "leaving");
      case "idle":
        // The shard may have been drained meanwhile.
        if (state.route.type !== "arriving") return;
        return this.#route(shard, { type: this.#isUsable(shard, state) ? "local" : "remote" });
      case "drained":
        this.#returned(shard, this.#node.map.epochOf(shard), event.returned);
        return this.#route(shard, { type: "paused", resume: "remote" }, "draining");
      case "timedOut":
        if (state.route.type !== "awaiting") return;
        // Other nodes need just as long to divide a large state.
        if (event.hasOtherReplica && !this.#isBeingSplitOff(shard)) return this.#release(shard, "remote");
        return void this.#effects.push({ type: "startTimer", shard });
      case "refused":
        return this.#returned(shard, event.epoch, event.returned);
      default:
        invariant(state.replica !== undefined, `shard ${shard} has no replica that could report "${event.type}"`);
        return this.#recordOfReplica(shard, state.replica, event);
    }
  }

  #recordOfReplica(shard: number, replica: LocalReplica, event: ReplicaEvent): void {
    const node = this.#node;
    switch (event.type) {
      case "needsState":
        replica.phase = "awaitingParent";
        return;
      case "loaded":
        replica.phase = "starting";
        replica.epoch = event.epoch;
        return this.#heard(shard, event.epoch);
      case "replayed":
        replica.phase = "ready";
        return;
      case "down":
        replica.phase = "down";
        // These states share files with a state that may now be replaced. If it is not, it is split again.
        replica.epoch = Math.min(replica.epoch, ...replica.children.map(({ epoch }) => epoch - 1));
        replica.children = [];
        return;
      case "split": {
        const { child, epoch, leaving } = event.split;
        // The record may arrive before the metadata.
        if (!this.#shows(shard, epoch))
          node.map = node.map.learn({ past: [], splits: [{ shard, child, epoch, leaving }] });
        replica.epoch = epoch;
        replica.children = [...replica.children, { child, epoch, machine: undefined }];
        return this.#returned(shard, epoch - 1, event.returned);
      }
      case "divided": {
        const { child, machine } = event;
        replica.children = replica.children.map((each) => (each.child === child ? { ...each, machine } : each));
        return;
      }
      case "merged":
        replica.epoch = epochAfter(event.merge, shard);
        if (!this.#shows(shard, replica.epoch)) node.map = node.map.learnMerges([event.merge]);
        return this.#returned(shard, replica.epoch - 1, event.returned);
      default:
        return unreachable(event);
    }
  }

  #heard(shard: number, epoch: number): void {
    const state = this.#stateOf(shard);
    state.epoch = Math.max(state.epoch, epoch);
  }

  /** The shard has left `epoch`. Requests that were sent under it wait until the map has done so too (S4). */
  #returned(shard: number, epoch: number, returned: readonly ReturnedRequest[]): void {
    const { map } = this.#node;
    this.#heard(shard, epoch + 1);
    if (returned.length === 0) return;
    if (!this.#shows(shard, epoch + 1)) this.#effects.push({ type: "buffer", shard, returned });
    else this.#effects.push({ type: "sendAgain", returned, slots: slotsAt(map, shard, epoch) });
  }

  #remove(shard: number, state: ShardOnNode): void {
    const { type } = state.route;
    state.replica = undefined;
    if (type === "awaiting") this.#release(shard, "remote");
    else if (type === "local") this.#route(shard, { type: "remote" });
    else if (type === "paused") this.#route(shard, { type, resume: "remote" });
    for (const { replica } of this.#node.shards.values())
      if (replica !== undefined) replica.children = replica.children.filter(({ child }) => child !== shard);
    this.#effects.push({ type: "declareUnneeded", shard });
  }

  // Transitions

  #advanceRoute(shard: number, state: ShardOnNode): void {
    const { route, replica } = state;
    switch (route.type) {
      case "awaiting":
        if (this.#mustPause(shard, state)) this.#route(shard, { type: "paused", resume: "awaiting" });
        else if (this.#isUsable(shard, state)) this.#release(shard, "local");
        else if (replica?.isWanted === false) this.#release(shard, "remote");
        return;
      case "local":
        if (this.#mustPause(shard, state)) this.#route(shard, { type: "paused", resume: "local" });
        else if (replica?.isWanted === false) this.#route(shard, { type: "leaving" });
        return;
      case "remote":
      case "arriving":
        if (this.#isAhead(shard, state)) this.#route(shard, { type: "draining" });
        else if (route.type === "remote" && this.#isUsable(shard, state)) this.#route(shard, { type: "arriving" });
        return;
      case "paused": {
        const [split, merge] = [this.#node.map.splitOf(shard), this.#node.map.mergeOf(shard)];
        if (split !== undefined) this.#divide(split);
        else if (merge?.target === shard && this.#isPausedFor(merge, merge.source)) this.#join(merge);
        return;
      }
      case "unborn":
      case "leaving":
      case "draining":
      case "ended":
        return;
      default:
        return unreachable(route);
    }
  }

  #divide({ shard, child }: ShardSplit): void {
    this.#node.map = this.#node.map.divide(child);
    this.#resume(shard);
    this.#route(child, { type: this.#isBeingSplitOff(child) ? "awaiting" : "remote" }, "unborn");
  }

  #join({ id, source, target }: ShardMerge): void {
    this.#route(source, { type: "ended" });
    this.#node.map = this.#node.map.join(id);
    this.#resume(target);
  }

  #resume(shard: number): void {
    const { route } = this.#stateOf(shard);
    invariant(route.type === "paused", `S2: the slots of shard ${shard} change while its route is "${route.type}"`);
    this.#route(shard, { type: route.resume });
  }

  #release(shard: number, type: "local" | "remote"): void {
    this.#route(shard, { type }, "awaiting");
    if (!this.#hasOtherSlots(shard)) this.#effects.push({ type: "release", shard });
  }

  /** Changes the route, and starts the work that will end the new one. */
  #route(shard: number, to: Route, expected?: Route["type"]): void {
    const state = this.#stateOf(shard);
    const from = state.route.type;
    const isAllowed = nextRoutes[from].includes(to.type) && from === (expected ?? from);
    invariant(isAllowed, `S3: the route of shard ${shard} goes from "${from}" to "${to.type}"`);
    state.route = to;
    this.#effects.push({ type: "routed", shard });
    const work = workOf[to.type];
    if (work !== undefined) this.#effects.push({ type: work, shard });
  }

  #advanceReplica(shard: number, route: Route, replica: LocalReplica): void {
    const { map, shards } = this.#node;
    if (replica.phase === "awaitingParent") {
      const [origin, offered] = [map.originOf(shard), this.#childStateOf(shard)];
      const parent = origin && shards.get(origin.shard)?.replica;
      const waits = offered ? offered.machine === undefined : (parent?.epoch ?? Infinity) < (origin?.epoch ?? 0);
      if (!waits) this.#inherit(shard, replica, offered?.machine);
    } else if (replica.phase === "ready") {
      // Clients of a single shard have no router that a pause could stop. They get one when the map has a split (S1).
      const isUnexplained = (map.splitOf(shard) ?? map.mergeOf(shard)) === undefined;
      if (route.type === "paused" && route.resume === "local" && isUnexplained) return;
      replica.phase = "serving";
      this.#effects.push({ type: "serve", shard });
    }
    if (replica.children.length === 0) return;
    replica.children = replica.children.filter(({ child, machine }) => {
      const phase = shards.get(child)?.replica?.phase ?? "down";
      return machine === undefined || phase === "down" || phase === "awaitingParent";
    });
  }

  #inherit(shard: number, replica: LocalReplica, machine: CounterMachine | undefined): void {
    invariant(replica.phase === "awaitingParent", `S6: shard ${shard} gets a state while it is "${replica.phase}"`);
    replica.phase = "starting";
    this.#effects.push({ type: "inherit", shard, machine });
  }

  // Conditions

  #stateOf(shard: number): ShardOnNode {
    const { map, shards } = this.#node;
    let state = shards.get(shard);
    if (state === undefined) {
      state = { route: { type: map.hasEnded(shard) ? "ended" : "unborn" }, epoch: 0, replica: undefined };
      shards.set(shard, state);
    }
    return state;
  }

  /** True if the map has the change that gave the shard this epoch. */
  #shows(shard: number, epoch: number): boolean {
    return this.#node.map.epochOf(shard) >= epoch || this.#node.map.hasEnded(shard);
  }

  /** True if this step has changed the slots of the shard. */
  #hasOtherSlots(shard: number): boolean {
    return this.#node.map.epochOf(shard) !== this.#mapBefore.epochOf(shard);
  }

  /** True if the shard has a change that the map lacks. A source is frozen if its target has taken over. */
  #isAhead(shard: number, { epoch }: ShardOnNode): boolean {
    const { map, shards } = this.#node;
    if (epoch > map.epochOf(shard)) return true;
    const merge = map.mergeOf(shard);
    return merge !== undefined && (shards.get(merge.target)?.epoch ?? 0) >= merge.targetEpoch;
  }

  /**
   * A local replica returns its requests when it applies a change, so its route waits for that. But a source that does
   * not serve has none, and may never get the end of its log.
   */
  #mustPause(shard: number, state: ShardOnNode): boolean {
    const { map } = this.#node;
    if ((state.replica?.epoch ?? 0) > map.epochOf(shard)) return true;
    return state.replica?.phase !== "serving" && map.mergeOf(shard)?.source === shard && this.#isAhead(shard, state);
  }

  #isPausedFor(merge: ShardMerge, shard: number): boolean {
    return this.#node.shards.get(shard)?.route.type === "paused" && this.#node.map.mergeOf(shard) === merge;
  }

  #isUsable(shard: number, { replica }: ShardOnNode): boolean {
    return replica?.phase === "serving" && replica.isWanted && replica.epoch === this.#node.map.epochOf(shard);
  }

  #childStateOf(child: number): ChildState | undefined {
    const origin = this.#node.map.originOf(child);
    return origin && this.#node.shards.get(origin.shard)?.replica?.children.find((each) => each.child === child);
  }

  #isBeingSplitOff(child: number): boolean {
    const offered = this.#childStateOf(child);
    return offered !== undefined && offered.machine === undefined;
  }
}

const workOf: Partial<Record<Route["type"], "startTimer" | "leave" | "handOver" | "drain">> = {
  awaiting: "startTimer",
  leaving: "leave",
  arriving: "handOver",
  draining: "drain",
};

function newReplica(isWanted: boolean): LocalReplica {
  return { phase: "down", epoch: 0, isWanted, children: [] };
}

/** A node routes only by merges that will happen. */
function certainMergesOf({ merges }: ShardMap): readonly AnnouncedMerge[] {
  return merges.filter(({ phase }) => phase === "certain");
}

function epochAfter({ source, sourceEpoch, targetEpoch }: ShardMerge, shard: number): number {
  return shard === source ? sourceEpoch : targetEpoch;
}

/** Returns the slots that the shard had at an epoch that the map has reached. */
function slotsAt(map: ShardMap, shard: number, epoch: number): SlotSet {
  const split = map.past.find((each) => each.shard === shard && each.epoch === epoch + 1);
  if (split !== undefined) return slotsAt(map, shard, epoch + 1).with(split.leaving);
  const merge = map.merged.find(
    (each) => (each.source === shard || each.target === shard) && epochAfter(each, shard) === epoch + 1,
  );
  if (merge === undefined) return map.slotsOf(shard);
  return merge.source === shard ? merge.sourceSlots : merge.targetSlots;
}
