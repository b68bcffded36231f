/**
 * A small world around the real step function of a node's shards, and a search of all its states. The world has the
 * logs and the metadata of a cluster, the node's replicas, remote shards and store, and one client.
 */
import { invariant } from "@quipu/core";
import { ShardMap, type ShardMerge, type ShardSplit, type SlotSet } from "@quipu/routing";
import type { ReturnedRequest } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import {
  buffersRequests,
  type ShardEffect,
  type ShardEvent,
  type ShardOnNode,
  type ShardsOnNode,
  startingShards,
  step,
} from "../src/shards/shard-routes.ts";

export type StepFunction = typeof step;

/** `gap`: a replica needs a snapshot. `failure`: it starts again from the store. `move`: away, and perhaps back. */
type Fault = "crash" | "stop" | "gap" | "failure" | "move";

export interface Scenario {
  readonly shards: number;
  readonly changes: readonly ({ split: number; leaving: SlotSet } | { merge: number; into: number })[];
  /** The shards, also future ones, that are placed on the node at first. */
  readonly placed: readonly number[];
  /** True if there is no other node, and so no snapshot. */
  readonly isAlone?: boolean;
  /** One fault of each list may happen, at any moment and in any order. */
  readonly faults: readonly (readonly Fault[])[];
  /** The client's requests, which are all on one slot. */
  readonly requests?: readonly ("write" | "read")[];
  readonly slot?: number;
}

/** A record that raises the epoch of a shard. */
type LogRecord = { readonly shard: number; readonly epoch: number } & ({ split: ShardSplit } | { merge: ShardMerge });

interface Replica {
  phase: "loading" | "asking" | "inherited" | "replaying" | "ready" | "serving" | "fetching" | "stopped";
  epoch: number;
  /** The epoch at the tail of the log when the replay began. */
  tail: number;
  /** The child that is being split off; 0 if none. */
  dividing: number;
  /** The children since the last checkpoint. */
  children: number[];
  inFlight: number[];
}

/** What the node has of one shard, besides the state under test. Requests are known by their numbers. */
interface Surroundings {
  replica: Replica | undefined;
  /** The epoch of the stored state; 0 if there is none. */
  stored: number;
  isUnneeded: boolean;
  placement: "here" | "away" | "back" | "never";
  buffer: number[];
  /** The writes that the remote shard has not sent yet. */
  queued: number[];
  sent: { request: number; epoch: number }[];
  isRemoteClosed: boolean;
  /** The effects that have no answer yet. */
  pending: ("leave" | "handOver" | "drain")[];
  hasTimer: boolean;
}

interface World {
  node: ShardsOnNode;
  /** The number of committed records. */
  time: number;
  /** The index of the cluster's map that the node has. */
  learned: number;
  /** The indexes of the lists from which a fault has happened. */
  faults: number[];
  isStopping: boolean;
  requestsSent: number;
  lastWritten: number;
  of: Surroundings[];
}

interface Action {
  readonly name: string;
  /** True if the node must come to rest without it. */
  readonly isOptional: boolean;
  readonly take: () => void;
}

/** A scenario with more states takes too long for a test. */
const statesMax = 200_000;

/**
 * Visits every state, and returns their number. Throws with the shortest way to a state that is unsafe, or from which
 * the node cannot come to rest.
 */
export function explore(scenario: Scenario, stepOf: StepFunction = step): number {
  const model = new Model(scenario, stepOf);
  const keys = [model.save()];
  const numbers = new Map([[keys[0], 0]]);
  const cameFrom: (readonly [state: number, action: string] | undefined)[] = [undefined];
  const predecessors: number[][] = [[]];
  const canRest = new Set<number>();
  const wayTo = (state: number): string[] => {
    const from = cameFrom[state];
    return from === undefined ? [] : [...wayTo(from[0]), from[1]];
  };
  for (const [state, key] of keys.entries()) {
    invariant(state < statesMax, `more than ${statesMax} states`);
    model.load(key);
    if (model.isAtRest) canRest.add(state);
    for (const { name, isOptional, take } of model.actions()) {
      model.load(key);
      try {
        take();
      } catch (cause) {
        throw new Error(`${(cause as Error).message}, after: ${[...wayTo(state), name].join(", ")}`, { cause });
      }
      const next = model.save();
      if (!numbers.has(next)) {
        numbers.set(next, keys.push(next) - 1);
        cameFrom.push([state, name]);
        predecessors.push([]);
      }
      if (!isOptional) predecessors[numbers.get(next) as number]?.push(state);
    }
  }
  for (const state of canRest) for (const before of predecessors[state] ?? []) canRest.add(before);
  const stuck = keys.findIndex((_, state) => !canRest.has(state));
  if (stuck >= 0) throw new Error(`no way to rest after: ${wayTo(stuck).join(", ")}\n${keys[stuck]}`);
  return keys.length;
}

class Model {
  readonly #scenario: Scenario;
  readonly #stepOf: StepFunction;
  readonly #records: LogRecord[] = [];
  /** The cluster's maps, each with the number of records that are committed before it can exist. */
  readonly #maps: { readonly map: ShardMap; readonly time: number }[] = [];
  /** The node's maps by their content, because each takes 64 KiB. */
  readonly #nodeMaps = new Map<string, ShardMap>();
  readonly #names = new WeakMap<ShardMap, string>();
  readonly #hasCheckpoints: boolean;
  #world: World;

  constructor(scenario: Scenario, stepOf: StepFunction) {
    this.#scenario = scenario;
    this.#stepOf = stepOf;
    this.#hasCheckpoints = scenario.faults.flat().some((fault) => fault !== "gap" && fault !== "move");
    const first = ShardMap.even(scenario.shards);
    const last = this.#writeHistory(first);
    const of = Array.from({ length: last.nextShard }, (_, shard): Surroundings => {
      const isPlaced = scenario.placed.includes(shard);
      return {
        ...volatile(),
        stored: isPlaced && shard < scenario.shards ? 1 : 0,
        placement: isPlaced ? "here" : "never",
      };
    });
    const node = startingShards(first, new Map());
    this.#world = { node, time: 0, learned: 0, faults: [], isStopping: false, requestsSent: 0, lastWritten: -1, of };
    this.#start();
    for (const shard of first.shards.filter((each) => scenario.placed.includes(each))) {
      this.#begin(shard, 1);
      this.#replayed(shard);
    }
  }

  #writeHistory(first: ShardMap): ShardMap {
    const publish = (map: ShardMap): ShardMap => {
      this.#maps.push({ map, time: this.#records.length });
      return map;
    };
    let map = publish(first);
    for (const change of this.#scenario.changes) {
      if ("split" in change) {
        map = publish(map.announce(change.split, change.leaving));
        const split = map.splitOf(change.split) as ShardSplit;
        this.#records.push({ shard: split.shard, epoch: split.epoch, split });
        map = publish(map.divide(split.child));
      } else {
        map = publish(map.announceMerge(change.merge, change.into, 0).decideMerge(map.lastMergeId + 1, "certain"));
        const merge = map.mergeOf(change.merge) as ShardMerge;
        this.#records.push({ shard: merge.source, epoch: merge.sourceEpoch, merge });
        this.#records.push({ shard: merge.target, epoch: merge.targetEpoch, merge });
        map = publish(map.join(merge.id));
      }
    }
    return map;
  }

  // States as text

  save(): string {
    const { node, ...rest } = this.#world;
    const { map } = node;
    let name = this.#names.get(map);
    if (name === undefined) {
      name = `${map.epoch}/${map.splits.map(({ child }) => child).join()}/${map.merges.map(({ id }) => id).join()}`;
      name += `/${[...map.epochs].sort(([left], [right]) => left - right).join()}`;
      this.#names.set(map, name);
      if (!this.#nodeMaps.has(name)) this.#nodeMaps.set(name, map);
    }
    const shards = rest.of.map((_, shard) => {
      const state = node.shards.get(shard);
      return state === undefined ? null : [state.route, state.epoch, state.replica ?? null];
    });
    const of = rest.of.map((each) => fields.map((field) => each[field] ?? null));
    return JSON.stringify([name, shards, { ...rest, of }]);
  }

  load(key: string): void {
    type Saved = [ShardOnNode["route"], number, ShardOnNode["replica"] | null] | null;
    const [name, saved, rest] = JSON.parse(key) as [string, Saved[], Omit<World, "of"> & { of: unknown[][] }];
    const shards = new Map<number, ShardOnNode>();
    for (const [shard, each] of saved.entries())
      if (each !== null) shards.set(shard, { route: each[0], epoch: each[1], replica: each[2] ?? undefined });
    const of = rest.of.map((values) => {
      const each: Record<string, unknown> = {};
      for (const [at, field] of fields.entries()) each[field] = values[at] ?? undefined;
      return each as unknown as Surroundings;
    });
    this.#world = { ...rest, of, node: { map: this.#nodeMaps.get(name) as ShardMap, shards } };
  }

  // The cluster

  #of(shard: number): Surroundings {
    return this.#world.of[shard] as Surroundings;
  }

  #replica(shard: number): Replica {
    return this.#of(shard).replica as Replica;
  }

  get #learnedMap(): ShardMap {
    return this.#maps[this.#world.learned]?.map as ShardMap;
  }

  /** The epoch with which the shard begins. */
  #firstEpoch(shard: number): number {
    return this.#maps.at(-1)?.map.originOf(shard)?.epoch ?? 1;
  }

  /** The epoch at the tail of the shard's log; 0 before its split is committed. */
  #tail(shard: number): number {
    const committed = this.#records.slice(0, this.#world.time);
    const last = committed.findLast((each) => each.shard === shard || ("split" in each && each.split.child === shard));
    return last?.epoch ?? (shard < this.#scenario.shards ? 1 : 0);
  }

  #isPlaced(shard: number): boolean {
    const { placement } = this.#of(shard);
    return (placement === "here" || placement === "back") && !this.#learnedMap.hasEnded(shard);
  }

  #awaits(child: number): boolean {
    return this.#of(child).stored === 0 && !this.#of(child).isUnneeded;
  }

  /** True if the node has the last map, uses exactly the replicas that are placed on it, and owes nothing. */
  get isAtRest(): boolean {
    const { node, learned, requestsSent, isStopping, of } = this.#world;
    const map = this.#learnedMap;
    const isDone = learned === this.#maps.length - 1 && requestsSent === (this.#scenario.requests?.length ?? 0);
    if (!isDone || isStopping || node.map.epoch !== map.epoch) return false;
    return of.every(({ replica, stored, buffer, queued, sent, pending }, shard) => {
      const state = node.shards.get(shard);
      if (buffer.length + queued.length + sent.length + pending.length + (replica?.inFlight.length ?? 0) > 0)
        return false;
      if (map.hasEnded(shard)) return state === undefined;
      if (!this.#isPlaced(shard)) return state?.route.type === "remote" && replica === undefined;
      const isStored = !this.#hasCheckpoints || stored === map.epochOf(shard);
      const isServing = replica?.phase === "serving" && replica.epoch === map.epochOf(shard);
      return state?.route.type === "local" && state.replica?.children.length === 0 && isServing && isStored;
    });
  }

  // The node

  #start(): void {
    const world = this.#world;
    const map = this.#learnedMap;
    const replicas = new Map<number, boolean>();
    for (const [shard, each] of world.of.entries()) {
      const hasReplica = map.shards.includes(shard) && (this.#isPlaced(shard) || each.replica !== undefined);
      Object.assign(each, volatile(), hasReplica ? { replica: newReplica("loading", 0) } : {});
      if (hasReplica) replicas.set(shard, this.#isPlaced(shard));
    }
    world.isStopping = false;
    world.node = startingShards(map, replicas);
  }

  #step(event: ShardEvent): void {
    const { node } = this.#world;
    for (const effect of this.#stepOf(node, event)) this.#perform(effect);
    for (const shard of node.map.shards) {
      const { replica, queued, sent } = this.#of(shard);
      const route = node.shards.get(shard)?.route.type;
      // The node ignores a timer that finds another route.
      if (route !== "awaiting") this.#of(shard).hasTimer = false;
      else invariant(this.#of(shard).hasTimer, `requests wait for shard ${shard} without a timer`);
      const isUsed = route === "local" && replica?.phase === "serving";
      invariant(
        !isUsed || replica.epoch === node.map.epochOf(shard),
        `S1: clients use shard ${shard} at another epoch`,
      );
      const isRemoteWriting = queued.length > 0 || sent.some(({ request }) => this.#isWrite(request));
      invariant(!isRemoteWriting || route !== "local", `S3: writes to shard ${shard} are on two ways`);
    }
  }

  #perform(effect: ShardEffect): void {
    if (effect.type === "sendAgain") return numbersOf(effect.returned).forEach((request) => this.#submit(request));
    if (effect.type === "reroute") {
      const all = effect.buffers.flatMap(({ shard, slots }) => {
        const requests = this.#of(shard).buffer.splice(0);
        invariant(requests.length === 0 || slots.has(this.#slot), `S4: shard ${shard} returns requests of other slots`);
        return requests;
      });
      return all.forEach((request) => this.#submit(request));
    }
    const { shard } = effect;
    const of = this.#of(shard);
    switch (effect.type) {
      case "routed":
        return;
      case "inherit":
        if (of.replica?.phase === "stopped") return;
        invariant(of.replica?.phase === "asking", `S6: shard ${shard} gets a state that it has not asked for`);
        of.replica = newReplica("inherited", effect.machine === undefined ? 0 : this.#firstEpoch(shard));
        return;
      case "serve":
        invariant(of.replica?.phase === "ready", `shard ${shard} is told to serve before it is ready`);
        of.replica.phase = "serving";
        return;
      case "leave":
      case "handOver":
      case "drain":
        of.pending = [...of.pending, effect.type].sort();
        return;
      case "startTimer":
        of.hasTimer = true;
        return;
      case "declareUnneeded":
        of.isUnneeded = this.#hasCheckpoints;
        return;
      case "buffer":
        return void of.buffer.push(...numbersOf(effect.returned));
      case "release":
        return of.buffer.splice(0).forEach((request) => this.#submit(request, shard));
    }
  }

  // The client

  get #slot(): number {
    return this.#scenario.slot ?? 0;
  }

  #isWrite(request: number): boolean {
    return this.#scenario.requests?.[request] === "write";
  }

  #submit(request: number, shard: number = this.#world.node.map.shardOf(this.#slot)): void {
    const { node } = this.#world;
    const [route, of] = [node.shards.get(shard)?.route, this.#of(shard)];
    if (buffersRequests(route)) of.buffer.push(request);
    else if (route?.type === "local") {
      if (of.replica?.phase === "serving") of.replica.inFlight.push(request);
      else invariant(this.#world.faults.length > 0, `request ${request} is refused without a fault`);
    } else if (of.isRemoteClosed) return;
    else if (this.#isWrite(request)) of.queued.push(request);
    else of.sent.push({ request, epoch: node.map.epochOf(shard) });
  }

  #execute(shard: number, request: number): void {
    const world = this.#world;
    const { map } = this.#maps.findLast(({ time }) => time <= world.time) as { map: ShardMap };
    const isOwner = map.shardOf(this.#slot) === shard && map.epochOf(shard) === this.#tail(shard);
    invariant(isOwner, `S1: shard ${shard} executes a request on a slot that it does not have`);
    if (!this.#isWrite(request)) return;
    invariant(request > world.lastWritten, `S3: write ${request} is executed after write ${world.lastWritten}`);
    world.lastWritten = request;
  }

  // Replicas

  #begin(shard: number, epoch: number): void {
    this.#of(shard).replica = { ...newReplica("replaying", epoch), tail: this.#tail(shard) };
    this.#step({ type: "loaded", shard, epoch });
  }

  #replayed(shard: number): void {
    Object.assign(this.#replica(shard), { phase: "ready", tail: 0 });
    this.#step({ type: "replayed", shard });
  }

  #down(shard: number, phase: Replica["phase"]): void {
    const wasRunning = isRunning(this.#replica(shard));
    this.#of(shard).replica = newReplica(phase, phase === "fetching" ? this.#replica(shard).epoch : 0);
    if (wasRunning) this.#step({ type: "down", shard });
  }

  #apply(shard: number): void {
    const replica = this.#replica(shard);
    const epoch = ++replica.epoch;
    const record = this.#records.find((each) => each.shard === shard && each.epoch === epoch) as LogRecord;
    const returned = requestsOf(replica.inFlight.splice(0));
    if ("merge" in record) return this.#step({ type: "merged", shard, merge: record.merge, returned });
    replica.dividing = record.split.child;
    if (this.#hasCheckpoints) replica.children.push(record.split.child);
    this.#step({ type: "split", shard, split: record.split, returned });
  }

  #checkpoint(shard: number): void {
    const replica = this.#replica(shard);
    for (const child of replica.children.splice(0)) {
      const isSafe = this.#of(child).stored > 0 || this.#of(child).placement !== "here" || !this.#isPlaced(child);
      invariant(isSafe, `S5: shard ${shard} is stored before its child, shard ${child}`);
    }
    this.#of(shard).stored = replica.epoch;
  }

  #close(shard: number): void {
    Object.assign(this.#of(shard), { replica: undefined, stored: 0 });
    this.#step({ type: "removed", shard });
  }

  #answer(shard: number, effect: Surroundings["pending"][number]): void {
    const of = this.#of(shard);
    of.pending.splice(of.pending.indexOf(effect), 1);
    if (effect === "leave") return this.#step({ type: "flushed", shard });
    if (effect === "drain") {
      const writes = of.sent.map(({ request }) => request).filter((request) => this.#isWrite(request));
      of.sent = of.sent.filter(({ request }) => !this.#isWrite(request));
      return this.#step({ type: "drained", shard, returned: requestsOf([...writes, ...of.queued.splice(0)]) });
    }
    const held = of.queued.splice(0);
    this.#step({ type: "idle", shard });
    const isAdopted = this.#world.node.shards.get(shard)?.route.type === "local";
    if (isAdopted) of.replica?.inFlight.push(...held);
    else of.queued.unshift(...held);
  }

  // What can happen next. An action runs on a fresh copy of the world, so it must look up what it changes.

  actions(): readonly Action[] {
    const all: Action[] = [];
    const { time, learned, faults, isStopping, requestsSent, of } = this.#world;
    const may: May = (name, isPossible, take, isOptional = false) => {
      if (isPossible) all.push({ name, isOptional, take });
    };
    const mayFail: MayFail = (fault, name, isPossible, take) => {
      for (const [index, list] of this.#scenario.faults.entries()) {
        const count = (): void => {
          this.#world.faults = [...faults, index].sort((left, right) => left - right);
          take();
        };
        may(name, isPossible && !isStopping && list.includes(fault) && !faults.includes(index), count, true);
      }
    };
    const record = this.#records[time];
    if (record !== undefined && this.#scenario.isAlone !== true) may("commit", true, () => this.#world.time++);
    else if (record !== undefined) {
      const { replica } = this.#of(record.shard);
      const isReady = replica?.phase === "serving" && replica.dividing === 0 && replica.epoch === record.epoch - 1;
      const isAnnounced =
        (this.#learnedMap.splitOf(record.shard) ?? this.#learnedMap.mergeOf(record.shard)) !== undefined;
      may(`commit and apply in ${record.shard}`, isReady && isAnnounced, () => {
        this.#world.time++;
        this.#apply(record.shard);
      });
    }
    for (const [index, { map, time: since }] of this.#maps.entries()) {
      may(`learn map ${index}`, index > learned && since <= time && !isStopping, () => {
        this.#world.learned = index;
        this.#step({ type: "learned", map });
      });
    }
    may("send", requestsSent < (this.#scenario.requests?.length ?? 0), () => this.#submit(this.#world.requestsSent++));
    mayFail("crash", "crash", true, () => this.#start());
    mayFail("stop", "stop", true, () => (this.#world.isStopping = true));
    may("restart", isStopping && of.every(({ replica }) => (replica?.phase ?? "stopped") === "stopped"), () =>
      this.#start(),
    );
    for (const shard of of.keys()) {
      this.#actionsOfRoute(shard, may);
      if (!isStopping) this.#actionsOfControllers(shard, may, mayFail);
      if (this.#of(shard).replica !== undefined) this.#actionsOfReplica(shard, may, mayFail);
    }
    return all;
  }

  #actionsOfControllers(shard: number, may: May, mayFail: MayFail): void {
    const { node } = this.#world;
    const { replica, placement, isRemoteClosed } = this.#of(shard);
    const [isPlaced, isInMap] = [this.#isPlaced(shard), node.map.shards.includes(shard)];
    const hasEnded = this.#learnedMap.hasEnded(shard);
    const isWanted = node.shards.get(shard)?.replica?.isWanted;
    const hasLog = placement === "here" ? this.#learnedMap.remembered.has(shard) : isInMap;
    // On a single server, only the parent's replica can have created that log.
    const parent = this.#scenario.isAlone === true ? this.#learnedMap.originOf(shard)?.shard : undefined;
    const isCreated = parent === undefined || this.#of(parent).replica !== undefined;
    may(`open ${shard}`, replica === undefined && isPlaced && hasLog && isCreated, () => {
      this.#of(shard).replica = newReplica("loading", 0);
      this.#step({ type: "opened", shard, isWanted: placement === "here" });
    });
    const want = (): void => this.#step({ type: "wanted", shard, isWanted: isPlaced });
    may(`serve ${shard} here`, isInMap && isPlaced && isWanted === false && replica?.phase === "serving", want);
    const isLeaving = isInMap && !isPlaced && !hasEnded;
    may(`serve ${shard} elsewhere`, isLeaving && isWanted === true, want);
    may(`let ${shard} depart`, isLeaving && isWanted === false, () => this.#step({ type: "departing", shard }), true);
    may(`close ${shard}`, isLeaving && isWanted === false, () => this.#close(shard));
    may(`end ${shard}`, hasEnded && !isRemoteClosed, () => {
      Object.assign(this.#of(shard), { isRemoteClosed: true, queued: [], sent: [] });
      this.#close(shard);
    });
    const isOffered = [...node.shards.values()].some((each) =>
      each.replica?.children.some(({ child }) => child === shard),
    );
    may(`expect no ${shard}`, isOffered && replica === undefined && !isPlaced, () =>
      this.#step({ type: "removed", shard }),
    );
    const mayMove = shard > 0 && placement === "here" && this.#tail(shard) > 0 && !hasEnded;
    mayFail("move", `move ${shard} away`, mayMove, () => (this.#of(shard).placement = "away"));
    may(`move ${shard} back`, placement === "away" && !hasEnded, () => (this.#of(shard).placement = "back"), true);
  }

  #actionsOfReplica(shard: number, may: May, mayFail: MayFail): void {
    const [{ stored }, replica, tail] = [this.#of(shard), this.#replica(shard), this.#tail(shard)];
    const { phase, epoch, dividing } = replica;
    const isAlone = this.#scenario.isAlone === true;
    may(`load ${shard}`, phase === "loading", () => {
      if (stored > 0) return this.#begin(shard, stored);
      this.#replica(shard).phase = "asking";
      this.#step({ type: "needsState", shard });
    });
    may(`start ${shard}`, phase === "inherited", () => {
      invariant(epoch > 0 || !isAlone, `S6: shard ${shard} starts empty, and no other node has its keys`);
      this.#begin(shard, Math.max(1, epoch));
      if (epoch === 0) this.#down(shard, "fetching");
    });
    for (let at = Math.max(epoch, this.#firstEpoch(shard)); phase === "fetching" && at <= tail; at++) {
      may(`install epoch ${at} of ${shard}`, true, () => {
        if (this.#hasCheckpoints) this.#of(shard).stored = at;
        this.#begin(shard, at);
      });
    }
    const isApplying = isRunning(replica) && dividing === 0;
    may(`apply in ${shard}`, isApplying && epoch < tail, () => this.#apply(shard));
    may(`replay ${shard}`, isApplying && phase === "replaying" && epoch >= replica.tail, () => this.#replayed(shard));
    may(`divide ${shard}`, dividing > 0, () => {
      this.#replica(shard).dividing = 0;
      this.#step({ type: "divided", shard, child: dividing, machine: {} as CounterMachine });
    });
    may(`execute in ${shard}`, isApplying && epoch === tail && replica.inFlight.length > 0, () =>
      this.#execute(shard, this.#replica(shard).inFlight.shift() as number),
    );
    const isHeld = replica.children.some((child) => this.#awaits(child));
    const isDue = this.#hasCheckpoints && isApplying && phase === "serving" && stored !== epoch;
    may(`store ${shard}`, isDue && !isHeld, () => this.#checkpoint(shard));
    may(`halt ${shard}`, this.#world.isStopping && phase !== "stopped", () => this.#down(shard, "stopped"));
    mayFail("gap", `gap in ${shard}`, isRunning(replica), () => this.#down(shard, "fetching"));
    // The only copy of a child that fails before its first checkpoint needs a restart of the node.
    mayFail("failure", `failure in ${shard}`, isRunning(replica) && (stored > 0 || !isAlone), () =>
      this.#down(shard, "loading"),
    );
  }

  #actionsOfRoute(shard: number, may: May): void {
    const { replica, queued, sent, pending, hasTimer } = this.#of(shard);
    const { node } = this.#world;
    const tail = this.#tail(shard);
    const writes = sent.filter(({ request }) => this.#isWrite(request));
    const [isFlushed, areVoid] = [(replica?.inFlight.length ?? 0) === 0, writes.every(({ epoch }) => epoch < tail)];
    may(`flush ${shard}`, pending.includes("leave") && isFlushed, () => this.#answer(shard, "leave"));
    may(`hand over ${shard}`, pending.includes("handOver") && writes.length === 0, () =>
      this.#answer(shard, "handOver"),
    );
    may(`drain ${shard}`, pending.includes("drain") && areVoid, () => this.#answer(shard, "drain"));
    may(`forward to ${shard}`, queued.length > 0 && pending.length === 0, () => {
      const of = this.#of(shard);
      of.sent.push({ request: of.queued.shift() as number, epoch: node.map.epochOf(shard) });
    });
    for (const [at, { request, epoch }] of sent.entries()) {
      may(`answer ${request} from ${shard}`, !this.#isWrite(request) || request === writes[0]?.request, () => {
        // A void record stays in the remote shard until that is drained.
        const isOver = epoch === tail || !this.#isWrite(request);
        if (isOver) this.#of(shard).sent.splice(at, 1);
        if (epoch === tail) this.#execute(shard, request);
        else this.#step({ type: "refused", shard, epoch, returned: requestsOf(isOver ? [request] : []) });
      });
    }
    may(`time out ${shard}`, hasTimer, () => {
      this.#of(shard).hasTimer = false;
      this.#step({ type: "timedOut", shard, hasOtherReplica: this.#scenario.isAlone !== true });
    });
  }
}

type May = (name: string, isPossible: boolean, take: () => unknown, isOptional?: boolean) => void;
type MayFail = (fault: Fault, name: string, isPossible: boolean, take: () => unknown) => void;

/** Returns the surroundings of a shard after a start, without those that are durable. */
function volatile(): Omit<Surroundings, "stored" | "placement"> {
  const remote = { queued: [], sent: [], isRemoteClosed: false };
  return { replica: undefined, isUnneeded: false, buffer: [], ...remote, pending: [], hasTimer: false };
}

const fields = ["stored", "placement", ...Object.keys(volatile())] as readonly (keyof Surroundings)[];

function newReplica(phase: Replica["phase"], epoch: number): Replica {
  return { phase, epoch, tail: 0, dividing: 0, children: [], inFlight: [] };
}

function isRunning({ phase }: Replica): boolean {
  return phase === "replaying" || phase === "ready" || phase === "serving";
}

function requestsOf(numbers: readonly number[]): readonly ReturnedRequest[] {
  return numbers.map((tag) => ({ tag }) as ReturnedRequest);
}

function numbersOf(returned: readonly ReturnedRequest[]): readonly number[] {
  return returned.map(({ tag }) => tag);
}
