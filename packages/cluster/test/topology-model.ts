/**
 * Explores every order of events in a cluster of four nodes, on the real rules and steps of the topology. Only the logs
 * are a model: each has members, which copy the data and are dropped when the placement allows it.
 *
 * Operators make a limited number of requests, at any moment. One node may crash and return. Every step of a controller
 * may be delayed for any time and then arrive out of date, or be lost in a crash of its node.
 */
import { memberOf, nodeOf } from "@quipu/consensus";
import { lsn, QuipuError } from "@quipu/core";
import type { Chain } from "@quipu/log";
import { encodeGroupParameters } from "@quipu/log";
import { type ShardMap, SlotSet } from "@quipu/routing";
import { firstGroupOf, groupsOf, initialMembersIn } from "../src/metadata/group-numbers.ts";
import { toStoredMap } from "../src/metadata/stored-map.ts";
import { applyRules, type TopologyChange, TopologyViolation, writesOf } from "../src/topology/change.ts";
import { nextNodeStep, shardThatNeeds } from "../src/topology/node-life.ts";
import { isDeparting, isDraining, nodeNumbered } from "../src/topology/node-registry.ts";
import { awaitsReplicas, hasReplicaOn, staysOn, toStoredPlacement } from "../src/topology/placement.ts";
import { drainMoves, nextShardStep, type ObservedLog } from "../src/topology/shard-steps.ts";
import { liveShards, type TopologyState, withWrites } from "../src/topology/state.ts";
import { registryOf } from "./leader-admin.ts";
import { newTopology } from "./topology-states.ts";

/** The members of a log's current group, all of which vote, and the nodes that have the shard's data. */
interface Log {
  readonly members: readonly number[];
  readonly data: readonly number[];
}

interface World {
  readonly topology: TopologyState;
  /** The nodes in the metadata group. */
  readonly cluster: readonly number[];
  /** By shard. */
  readonly logs: readonly (Log | undefined)[];
  /** The node that is down, or 0. */
  readonly down: number;
  /** A step that is on its way to the metadata group. */
  readonly delayed: TopologyChange | undefined;
  readonly requestsLeft: number;
  readonly crashesLeft: number;
}

/** An engine switch is no change of its own: it reserves a group, and announces it later. */
export type Request =
  | TopologyChange
  | { readonly type: "switchEngine" | "cancelAnyMerge" | "recoverFromAnyCopy"; readonly shard: number };

export interface Scenario {
  /** The nodes that have both logs and their data at the start. The others have just joined the cluster. */
  readonly founders: readonly number[];
  /** The requests among which the operators choose, and the number of choices in one run. */
  readonly requests: readonly Request[];
  readonly requestsMax: number;
  readonly crashesMax: number;
  /** Deliberate bugs. */
  readonly rules?: typeof applyRules;
  readonly observe?: (log: ObservedLog) => ObservedLog;
}

const allNodes = [1, 2, 3, 4];
const replicas = 2;
const without = (nodes: readonly number[], node: number): readonly number[] => nodes.filter((each) => each !== node);
const including = (nodes: readonly number[], node: number): readonly number[] =>
  [...new Set([...nodes, node])].sort((left, right) => left - right);

/**
 * Returns the number of states. Throws, with the events that lead there, if a state is unsafe, or if the controllers
 * cannot bring it to rest.
 */
export function explore(scenario: Scenario): number {
  const model = new Model(scenario);
  const worlds: (World | undefined)[] = [model.first()];
  const numbers = new Map([[keyOf(worlds[0] as World), 0]]);
  const origins: (readonly [from: number, event: string])[] = [[-1, "start"]];
  /** For each state, those from which the cluster reaches it by itself. */
  const predecessors: number[][] = [[]];
  const resting: number[] = [];
  const pathTo = (at: number): string => (at <= 0 ? "" : `${pathTo(origins[at]?.[0] ?? 0)}\n  ${origins[at]?.[1]}`);
  for (const [at, world] of worlds.entries()) {
    if (world === undefined) continue;
    worlds[at] = undefined;
    if (isAtRest(world)) resting.push(at);
    try {
      checkSafety(world);
      for (const [event, next] of model.events(world)) {
        const key = keyOf(next);
        if (!numbers.has(key)) {
          numbers.set(key, worlds.push(next) - 1);
          origins.push([at, event]);
          predecessors.push([]);
        }
        if (next.requestsLeft === world.requestsLeft) predecessors[numbers.get(key) ?? 0]?.push(at);
      }
    } catch (error) {
      throw new Error(`${(error as Error).message}, after:${pathTo(at)}`, { cause: error });
    }
  }
  const live = new Set(resting);
  for (const at of live) for (const before of predecessors[at] ?? []) live.add(before);
  const stuck = origins.findIndex((_, at) => !live.has(at));
  if (stuck >= 0) throw new Error(`there is no way to rest, after:${pathTo(stuck)}`);
  return origins.length;
}

/** A node deletes a replica as soon as the placement lacks it, and is switched off as soon as the registry does. */
function checkSafety({ topology, logs }: World): void {
  for (const shard of liveShards(topology)) {
    const [log, chain] = [logs[shard], topology.chainOf(shard)];
    if (log === undefined || chain === undefined) continue;
    const next = chain.next === undefined ? [] : initialMembersIn(chain, groupsOf(chain).at(-1) ?? 0).map(nodeOf);
    const lost = [...log.members, ...next].find((node) => !keeps(topology, shard, node));
    if (lost !== undefined) throw new Error(`the log of shard ${shard} relies on node ${lost}, which has deleted it`);
    if (log.data.length === 0 && topology.map?.shards.includes(shard) === true)
      throw new Error(`the data of shard ${shard} is lost`);
  }
}

function keeps(topology: TopologyState, shard: number, node: number): boolean {
  return topology.nodes.includes(node) && hasReplicaOn(topology.placementOf(shard), node);
}

function isAtRest({ topology, delayed }: World): boolean {
  const { registry, map } = topology;
  const isIdle = (shard: number): boolean => {
    const [placement, chain] = [topology.placementOf(shard), topology.chainOf(shard)];
    return (
      !awaitsReplicas(placement) &&
      !placement.split &&
      !placement.recovery &&
      chain?.segments.length === 1 &&
      !chain.next
    );
  };
  const areNodesDone = registry?.nodes.every(
    (node) => !isDeparting(node) && (!isDraining(node) || shardThatNeeds(topology, node) === undefined),
  );
  const isMapDone = map?.splits.length === 0 && map.merges.length === 0;
  return delayed === undefined && areNodesDone === true && isMapDone && liveShards(topology).every(isIdle);
}

const texts = new WeakMap<object, number>();
const textNumbers = new Map<string, number>();

/** Returns the same number for values with the same JSON form. */
function numberOf<Value extends object>(value: Value | undefined, toJson: (of: Value) => unknown = (of) => of): number {
  if (value === undefined) return 0;
  if (!texts.has(value)) {
    const text = JSON.stringify(toJson(value));
    if (!textNumbers.has(text)) textNumbers.set(text, textNumbers.size + 1);
    texts.set(value, textNumbers.get(text) ?? 0);
  }
  return texts.get(value) ?? 0;
}

function keyOf({ topology, cluster, logs, down, delayed, requestsLeft, crashesLeft }: World): string {
  const shards = liveShards(topology).map((shard) => {
    const placement = numberOf(topology.placementOf(shard), toStoredPlacement);
    return [placement, numberOf(topology.chainOf(shard)), numberOf(topology.groupsOf(shard)), numberOf(logs[shard])];
  });
  const whole = [numberOf(topology.registry), numberOf(topology.map, toStoredMap), numberOf(delayed)];
  return `${whole.join()} ${shards.join()} ${cluster.join("")} ${down}${requestsLeft}${crashesLeft}`;
}

type Event = readonly [text: string, next: World];

class Model {
  readonly #scenario: Scenario;
  /** A map has 64 KiB, so equal ones are shared. */
  readonly #maps = new Map<number, ShardMap | undefined>();

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
  }

  first(): World {
    const { founders, requestsMax, crashesMax } = this.#scenario;
    const chains = new Map([0, 1].map((shard) => [shard, firstChain(firstGroupOf(shard), founders)]));
    const topology = withWrites(newTopology(registryOf(allNodes), 2), { chains });
    const logs = [0, 1].map(() => ({ members: founders, data: founders }));
    const budgets = { requestsLeft: requestsMax, crashesLeft: crashesMax };
    return { topology, cluster: allNodes, logs, down: 0, delayed: undefined, ...budgets };
  }

  *events(world: World): Iterable<Event> {
    const { topology, down, delayed, requestsLeft, crashesLeft } = world;
    if (down !== 0) yield [`node ${down} returns`, { ...world, down: 0 }];
    else if (crashesLeft > 0)
      for (const node of [1, 4]) yield [`node ${node} crashes`, { ...world, down: node, crashesLeft: crashesLeft - 1 }];
    if (delayed !== undefined) {
      const arrived = { ...world, delayed: undefined };
      yield [`${delayed.type} is lost`, arrived];
      yield* this.#make(arrived, delayed);
    }
    if (requestsLeft > 0)
      for (const request of this.#scenario.requests)
        yield* this.#request({ ...world, requestsLeft: requestsLeft - 1 }, request);
    for (const step of this.#steps(world)) {
      yield* this.#make(world, step);
      if (delayed === undefined) yield [`${step.type} is delayed`, { ...world, delayed: step }];
    }
    const step = nextNodeStep(topology, world.cluster);
    if (step?.type === "removeMembers")
      yield [`node ${step.node} leaves the metadata group`, { ...world, cluster: without(world.cluster, step.node) }];
    for (const { node, state } of topology.registry?.nodes ?? []) {
      if (state === "active" && !world.cluster.includes(node))
        yield [`node ${node} joins again`, { ...world, cluster: including(world.cluster, node) }];
    }
    for (const shard of liveShards(topology)) yield* this.#logEvents(world, shard);
  }

  /** Yields the result of a change, unless that is refused. */
  *#make(world: World, change: TopologyChange): Iterable<Event> {
    let after: TopologyState;
    try {
      after = withWrites(world.topology, writesOf(world.topology, change, this.#scenario.rules));
    } catch (error) {
      if (error instanceof QuipuError && !(error instanceof TopologyViolation)) return;
      throw error;
    }
    const topology = this.#copyOf(after);
    const logs = [0, 1, 2].map((shard) => logAfter(world, topology, shard));
    yield [JSON.stringify(change), { ...world, topology, logs }];
  }

  /** Returns an equal topology that does not refer to earlier ones. */
  #copyOf(state: TopologyState): TopologyState {
    const parts = [0, 1, 2].map(
      (shard) => [state.placementOf(shard), state.chainOf(shard), state.groupsOf(shard)] as const,
    );
    const of = (shard: number) => parts[shard] as (typeof parts)[number];
    const number = numberOf(state.map, toStoredMap);
    if (!this.#maps.has(number)) this.#maps.set(number, state.map);
    const [{ registry, nodes }, map] = [state, this.#maps.get(number)];
    return {
      registry,
      nodes,
      map,
      placementOf: (at) => of(at)[0],
      chainOf: (at) => of(at)[1],
      groupsOf: (at) => of(at)[2],
    };
  }

  *#request(world: World, request: Request): Iterable<Event> {
    const { topology } = world;
    if (request.type === "cancelAnyMerge")
      for (const { id } of topology.map?.merges ?? [])
        yield* this.#make(world, { type: "cancelMerge", id, reason: "" });
    else if (request.type === "recoverFromAnyCopy") {
      const { shard } = request;
      const [{ revision }, shards] = [topology.placementOf(shard), withChild(topology, shard)];
      const copies = without(world.logs[shard]?.data ?? [], world.down);
      for (const survivor of new Set([copies.slice(0, 1), copies.slice(-1)].flat().map((node) => memberOf(node, 0))))
        yield* this.#make(world, { type: "recoverShards", shards, revision, survivor, position: 1, skip: 0 });
    } else if (request.type === "switchEngine") {
      const chain = topology.chainOf(request.shard);
      if (chain === undefined || chain.next !== undefined || world.delayed !== undefined) return;
      const announced = (next: LogletName): Chain => ({ ...chain, version: chain.version + 1, next });
      if (liveShards(topology).includes(request.shard)) yield* this.#prepare(world, request.shard, announced);
    } else if (request.type !== "requestSplit" || topology.map?.nextShard === 2)
      yield* this.#make(world, request as TopologyChange);
  }

  /** Reserves a group and chooses its members. The new chain is stored later. */
  *#prepare(world: World, shard: number, chainWith: (next: LogletName) => Chain): Iterable<Event> {
    for (const [, reserved] of this.#make(world, { type: "reserveGroup", shard })) {
      const { topology } = reserved;
      const members = membersOf(world).filter((node) => hasReplicaOn(topology.placementOf(shard), node));
      const chain = chainWith(logletOf(topology.groupsOf(shard).to, members));
      const delayed = { type: "storeChain", shard, chain, revision: topology.placementOf(shard).revision } as const;
      if (members.length > 0)
        yield [`a group of ${members.join()} is prepared for shard ${shard}`, { ...reserved, delayed }];
    }
  }

  /** The steps that the controllers would submit now. */
  *#steps(world: World): Iterable<TopologyChange> {
    const { topology, down } = world;
    const step = nextNodeStep(topology, world.cluster);
    if (step !== undefined && step.type !== "removeMembers") yield step;
    for (const { node } of topology.registry?.nodes.filter(isDraining) ?? []) {
      try {
        yield* drainMoves(topology, { node, running: without(world.cluster, down), replicas, nowMs: 0 });
      } catch {
        // Too few nodes run at present.
      }
    }
    for (const { id, phase } of topology.map?.merges ?? [])
      yield { type: ({ copying: "commitMerge", certain: "finishMerge", cancelled: "dropMerge" } as const)[phase], id };
    for (const shard of liveShards(topology)) {
      const { phase, leaving, split, recovery } = topology.placementOf(shard);
      if (recovery !== undefined && nodeOf(recovery.survivor) !== down && topology.map?.shards.includes(shard)) {
        const positionOf = (each: number): number => topology.placementOf(each).recovery?.jumpsTo ?? 0;
        const states = withChild(topology, shard).map((each) => ({ shard: each, position: positionOf(each) }));
        yield { type: "finishRecovery", survivor: recovery.survivor, states, nowMs: 0 };
      }
      const [drains] = phase === "releasing" ? without(leaving, down) : [];
      if (drains !== undefined) yield { type: "markDrained", shard, nodes: without(leaving, down) };
      const log = observe(world, shard);
      if (log === undefined) continue;
      const next = nextShardStep(topology, this.#scenario.observe?.(log) ?? log);
      if (next !== undefined) yield next;
      if (split !== undefined) yield { type: "announceSplit", shard };
      const child = topology.map?.splitOf(shard)?.child;
      if (child !== undefined && topology.chainOf(child) !== undefined) yield { type: "finishSplit", shard, child };
    }
  }

  /** What a shard's log does by itself. */
  *#logEvents(world: World, shard: number): Iterable<Event> {
    const { topology, logs, down } = world;
    const [log, chain, placement] = [logs[shard], topology.chainOf(shard), topology.placementOf(shard)];
    if (log === undefined || chain === undefined) {
      // The attempts to create the log of a new shard never end, so only the first one is delayed.
      const isFirst = topology.groupsOf(shard).to === firstGroupOf(shard);
      const first = (name: LogletName): Chain => ({ version: 1, segments: [{ base: lsn(1), ...name }] });
      for (const [text, prepared] of isFirst && world.delayed !== undefined ? [] : this.#prepare(world, shard, first)) {
        if (isFirst) yield [text, prepared];
        else yield* this.#make({ ...prepared, delayed: world.delayed }, prepared.delayed as TopologyChange);
      }
      return;
    }
    if (observe(world, shard) === undefined) return;
    const withLog = (changed: Log): World => ({ ...world, logs: logs.with(shard, changed) });
    const members = membersOf(world);
    const copies = members.find(
      (node) => node !== down && staysOn(placement, node) && !(log.members.includes(node) && log.data.includes(node)),
    );
    if (copies !== undefined && without(log.data, down).length > 0)
      yield [
        `node ${copies} copies shard ${shard}`,
        withLog({ members: including(log.members, copies), data: including(log.data, copies) }),
      ];
    const mayGo = (node: number): boolean =>
      !members.includes(node) || !(staysOn(placement, node) || placement.leaving.includes(node));
    const goes = log.members.find(mayGo);
    if (goes !== undefined && log.members.length > 1)
      yield [`shard ${shard} drops node ${goes}`, withLog({ ...log, members: without(log.members, goes) })];
    const { version, segments, next } = chain;
    const store = (changed: Chain["segments"]): Iterable<Event> =>
      this.#make(world, {
        type: "storeChain",
        shard,
        chain: { version: version + 1, segments: changed },
        revision: placement.revision,
      });
    if (next !== undefined) yield* store([...segments, { base: segments[0]?.base ?? lsn(1), ...next }]);
    else if (segments.length > 1) yield* store(segments.slice(1));
  }
}

/** Returns the shard, and the child of its announced split. */
function withChild({ map }: TopologyState, shard: number): readonly number[] {
  const split = map?.splitOf(shard);
  return split === undefined ? [shard] : [shard, split.child];
}

type LogletName = NonNullable<Chain["next"]>;

function logletOf(group: number, nodes: readonly number[]): LogletName {
  return {
    engine: "raft",
    parameters: encodeGroupParameters({ group, members: nodes.map((node) => memberOf(node, 0)) }),
  };
}

function firstChain(group: number, nodes: readonly number[]): Chain {
  return { version: 1, segments: [{ base: lsn(1), ...logletOf(group, nodes) }] };
}

/** The members of the cluster that the logs follow. */
function membersOf({ topology, cluster }: World): readonly number[] {
  return cluster.filter((node) => nodeNumbered(topology.registry, node)?.state !== "leaving");
}

/** Returns a shard's log after a change of the topology: with a new group, a share of a split, or deleted replicas. */
function logAfter({ topology: before, logs }: World, after: TopologyState, shard: number): Log | undefined {
  const chain = after.chainOf(shard);
  if (chain === undefined) return undefined;
  const currentOf = (of: Chain | undefined): number | undefined => of && groupsOf(of)[of.segments.length - 1];
  const group = currentOf(chain) ?? 0;
  const log = logs[shard] ?? { members: [], data: [] };
  const members = group === currentOf(before.chainOf(shard)) ? log.members : initialMembersIn(chain, group).map(nodeOf);
  const isBorn = after.map?.shards.includes(shard) === true && before.map?.shards.includes(shard) === false;
  const data = isBorn ? (logs[after.map?.originOf(shard)?.shard ?? 0]?.data ?? []) : log.data;
  // A machine that was replaced returns with an empty disk.
  const isReplaced = (node: number): boolean =>
    nodeNumbered(before.registry, node)?.state === "leaving" && nodeNumbered(after.registry, node)?.state === "active";
  return { members, data: data.filter((node) => keeps(after, shard, node) && !isReplaced(node)) };
}

/** Returns the view of the leader of a shard's log. Undefined if it has no majority. */
function observe(world: World, shard: number): ObservedLog | undefined {
  const { topology, logs, down } = world;
  const [log, chain] = [logs[shard], topology.chainOf(shard)];
  const up = without(log?.members ?? [], down);
  if (log === undefined || chain === undefined || 2 * up.length <= log.members.length) return undefined;
  const members = membersOf(world);
  const mayLead = (node: number): boolean =>
    topology.registry?.nodes.some((each) => each.node === node && isDraining(each)) !== true;
  const leader = up.find(mayLead) ?? up[0] ?? 0;
  const stored = up.filter((node) => log.data.includes(node) && members.includes(node));
  return {
    ...{ shard, leader, chainVersion: chain.version, stored, serving: stored },
    at: { group: groupsOf(chain)[chain.segments.length - 1] ?? 0, index: Number(log.members.join("")) },
    group: { voters: log.members, members: log.members },
    running: without(world.cluster, down),
    gone: allNodes.filter((node) => node === down || !members.includes(node)),
    hasApplied: log.data.includes(leader),
  };
}

const move = (...nodes: readonly number[]): Request => ({ type: "moveShard", shard: 1, nodes, reason: "", nowMs: 0 });

/** The requests of operators, by subject. Nodes 1 and 4 stand for a founder and for a node that has joined. */
export const requests = {
  drains: [1, 4].flatMap((node): Request[] => [
    { type: "drainNode", node },
    { type: "cancelDrain", node },
  ]),
  removals: [1, 4].flatMap((node): Request[] => [
    { type: "decommissionNode", node },
    { type: "cancelDrain", node },
  ]),
  replacements: [{ type: "decommissionNode", node: 1, replacedAt: { host: "h", port: 9 } }],
  moves: [move(1, 2), move(3, 4), { type: "cancelMove", shard: 1, nowMs: 0 }],
  splits: [
    { type: "requestSplit", shard: 1, leaving: SlotSet.of([[16_383, 16_383]]), isPlanned: false },
    { type: "cancelSplit", shard: 1 },
  ],
  merges: [
    { type: "announceMerge", source: 1, target: 0, base: 9, lastMergeId: 0 },
    { type: "cancelAnyMerge", shard: 1 },
  ],
  switches: [{ type: "switchEngine", shard: 1 }],
} satisfies Record<string, readonly Request[]>;

/** The rules do not ask whether the shard has a majority, so a recovery may meet any other work. */
export const recovery: Request = { type: "recoverFromAnyCopy", shard: 1 };
