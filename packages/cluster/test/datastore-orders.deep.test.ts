/**
 * In every order of events, the datastore alone can rebuild each shard. The rules are the real ones; the blobs, the logs
 * and the replicas are a model. A node that was evicted may go on with what it has begun, and a collector may act on a
 * register of any age.
 */
import { QuipuError } from "@quipu/core";
import { ShardMap, SlotSet } from "@quipu/routing";
import { describe, expect, test } from "vitest";
import { toStoredMap } from "../src/metadata/stored-map.ts";
import { noGroupsOf } from "../src/topology/chain-changes.ts";
import { applyRules, type TopologyChange, TopologyViolation, writesOf } from "../src/topology/change.ts";
import { memberOfNode } from "../src/topology/datastore-nodes.ts";
import { isOrphan } from "../src/topology/orphans.ts";
import { everywhere, hasReplicaOn, toStoredPlacement } from "../src/topology/placement.ts";
import { nothingPublished } from "../src/topology/published.ts";
import { publishedOf, tiedTo, trimLimitOf, uploadsInUse } from "../src/topology/publishing.ts";
import { type TopologyState, withWrites } from "../src/topology/state.ts";

/** Shard 1 may split off shard 2, with the record at this position. Each log ends at position 3. */
const [parent, child, splitAt, lastPosition] = [1, 2, 2, 3];

interface Upload {
  readonly shard: number;
  readonly node: number;
  readonly upload: number;
  readonly position: number;
  /** The upload whose chunk it shares. */
  readonly base: number | undefined;
  readonly isWritten: boolean;
}

interface World {
  readonly topology: TopologyState;
  /** For each upload in the blobs, as "shard/upload": the uploads whose chunks its manifest names. */
  readonly blobs: Readonly<Record<string, readonly string[]>>;
  /** By shard, the position up to which its log is trimmed. */
  readonly trimmed: Readonly<Record<number, number>>;
  readonly uploads: readonly Upload[];
  /** The blobs that a collector has decided to spare, and those that it may delete. */
  readonly collector:
    | { readonly shard: number; readonly needed: readonly string[]; readonly below: number }
    | undefined;
  readonly uploadsLeft: number;
  readonly evictionsLeft: number;
  readonly movesLeft: number;
}

interface Scenario extends Pick<World, "uploadsLeft" | "evictionsLeft" | "movesLeft"> {
  readonly splits: boolean;
  /** Deliberate bugs. With `rules`, the invariants are not checked, so that only the model can see the loss. */
  readonly rules?: typeof applyRules;
  readonly trimLimit?: typeof trimLimitOf;
  readonly inUse?: typeof uploadsInUse;
}

function enter(generation: number): TopologyChange {
  const process = { generation, memoryBytes: 1, featureLevelMax: 2 };
  return { type: "enterNode", name: null, address: { host: "h", port: 1 }, labels: [], ...process };
}

function firstWorld(scenario: Scenario): World {
  const placed = { ...everywhere, phase: "placed", nodes: [1, 2] } as const;
  const empty: TopologyState = {
    ...{ registry: undefined, nodes: [], map: ShardMap.even(2), chainOf: () => undefined, groupsOf: noGroupsOf },
    placementOf: (shard) => (shard === parent ? placed : everywhere),
    datastore: { publishedOf: () => nothingPublished },
  };
  const topology = [1, 2].reduce((state, node) => withWrites(state, applyRules(state, enter(node))), empty);
  return { ...scenario, topology, blobs: {}, trimmed: { 1: 0, 2: 0 }, uploads: [], collector: undefined };
}

/** Returns why nodes with empty disks could not rebuild a shard, from its newest checkpoint or else from the older one. */
function lossOf({ topology, blobs, trimmed }: World, shard: number): string | undefined {
  const { checkpoints } = publishedOf(topology, shard);
  for (const { upload, position } of checkpoints) {
    const name = `${shard}/${upload}`;
    if (blobs[name]?.every((chunk) => chunk in blobs) !== true) return `checkpoint ${name} lacks blobs`;
    if ((trimmed[shard] ?? 0) > position) return `the log of shard ${shard} is trimmed beyond checkpoint ${name}`;
  }
  if (checkpoints.length > 0) return undefined;
  if (trimmed[shard] !== 0) return `the log of shard ${shard} is trimmed without a checkpoint`;
  if (shard === parent) return undefined;
  if (publishedOf(topology, parent).checkpoints.some(({ position }) => position >= splitAt))
    return "neither the child nor its parent has a checkpoint with the child's keys";
  const { nodes } = topology.placementOf(shard);
  return nodes.every((node) => hasReplicaOn(topology.placementOf(parent), node))
    ? undefined
    : "the child's nodes lack its parent";
}

const maps = new Map<string, ShardMap | undefined>();
const mapKeys = new WeakMap<ShardMap, string>();

function keyOfMap(map: ShardMap | undefined): string {
  if (map !== undefined && !mapKeys.has(map)) mapKeys.set(map, JSON.stringify(toStoredMap(map)));
  return (map && mapKeys.get(map)) ?? "";
}

/** Yields the world after a change, unless that is refused. */
function* make(world: World, change: TopologyChange, { rules }: Scenario): Iterable<readonly [string, World]> {
  let next: TopologyState;
  try {
    next = withWrites(world.topology, (rules ?? writesOf)(world.topology, change));
  } catch (error) {
    if (error instanceof QuipuError && !(error instanceof TopologyViolation)) return;
    throw error;
  }
  const placements = [0, 1, 2].map((shard) => next.placementOf(shard));
  const published = [0, 1, 2].map((shard) => publishedOf(next, shard));
  if (!maps.has(keyOfMap(next.map))) maps.set(keyOfMap(next.map), next.map);
  const topology: TopologyState = {
    ...next,
    map: maps.get(keyOfMap(next.map)),
    placementOf: (shard) => placements[shard] ?? everywhere,
    datastore: { publishedOf: (shard) => published[shard] ?? nothingPublished },
    ...{ chainOf: () => undefined, groupsOf: noGroupsOf },
  };
  yield [JSON.stringify(change), { ...world, topology }];
}

function shardsOf({ topology }: World): readonly number[] {
  return topology.map?.nextShard === child ? [parent] : [parent, child];
}

function* eventsOfCluster(world: World, scenario: Scenario): Iterable<readonly [string, World]> {
  const { topology, evictionsLeft, movesLeft } = world;
  const { nodes = [], nextNode = 0 } = topology.registry ?? {};
  for (const node of evictionsLeft > 0 ? nodes : [])
    yield* make(
      { ...world, evictionsLeft: evictionsLeft - 1 },
      { type: "evictNode", member: memberOfNode(node) },
      scenario,
    );
  if (nodes.length === 0 || (nextNode === 3 && movesLeft > 0)) yield* make(world, enter(nextNode), scenario);
  for (const shard of movesLeft > 0 && topology.nodes.includes(3) ? shardsOf(world) : [])
    yield* make({ ...world, movesLeft: 0 }, { type: "moveShard", shard, nodes: [3], reason: "", nowMs: 0 }, scenario);
  if (!scenario.splits) return;
  const leaving = SlotSet.of([[16_383, 16_383]]);
  if (topology.map?.splitOf(parent) !== undefined)
    yield* make(world, { type: "finishSplit", shard: parent, child }, scenario);
  else if (topology.placementOf(parent).split !== undefined)
    yield* make(world, { type: "announceSplit", shard: parent }, scenario);
  else if (shardsOf(world).length === 1 && publishedOf(topology, parent).lastUpload <= 1)
    yield* make(world, { type: "requestSplit", shard: parent, leaving, isPlanned: false }, scenario);
}

function* eventsOfShard(world: World, shard: number, scenario: Scenario): Iterable<readonly [string, World]> {
  const { topology, blobs, trimmed, uploads, uploadsLeft } = world;
  const published = publishedOf(topology, shard);
  const [upload, newest] = [published.lastUpload + 1, published.checkpoints.at(-1)];
  // Any replica may believe that it leads, and may be behind the others.
  const reached = scenario.splits && shardsOf(world).length === 1 ? splitAt - 1 : lastPosition;
  for (const node of uploadsLeft > 0 && uploads.length < 2 ? topology.placementOf(shard).nodes : []) {
    for (const position of new Set([1, Math.min(reached, (newest?.position ?? 0) + 1)])) {
      const begun = { shard, node, upload, position, base: newest?.upload, isWritten: false };
      const next = { ...world, uploads: [...uploads, begun], uploadsLeft: uploadsLeft - 1 };
      yield* make(next, { type: "beginUpload", shard, node, upload }, scenario);
    }
  }
  const limit = (scenario.trimLimit ?? trimLimitOf)(published);
  if (limit > (trimmed[shard] ?? 0))
    yield [`shard ${shard} is trimmed`, { ...world, trimmed: { ...trimmed, [shard]: limit } }];
  if (world.collector !== undefined || published.lastUpload === 0) return;
  const { kept, below } = (scenario.inUse ?? uploadsInUse)(published);
  const needed = kept.flatMap((each) => blobs[`${shard}/${each}`] ?? []);
  yield [`a collector reads shard ${shard}`, { ...world, collector: { shard, needed, below } }];
}

function* events(world: World, scenario: Scenario): Iterable<readonly [string, World]> {
  const { blobs, uploads, collector } = world;
  yield* eventsOfCluster(world, scenario);
  for (const shard of shardsOf(world)) yield* eventsOfShard(world, shard, scenario);
  for (const each of uploads) {
    const { shard, node, upload, position, base, isWritten } = each;
    const [name, others] = [`${shard}/${upload}`, uploads.filter((other) => other !== each)];
    if (isWritten) {
      const epoch = shard === parent && scenario.splits && position >= splitAt ? 2 : 1;
      const checkpoint = { shard, node, upload, position, epoch, featureLevel: 2, bytes: 0, memoryBytes: 0 };
      for (const isRepair of [true, false])
        yield* make({ ...world, uploads: others }, { type: "publishCheckpoint", ...checkpoint, isRepair }, scenario);
    } else {
      const chunks = base === undefined ? [name] : [name, `${shard}/${base}`];
      const written = {
        blobs: { ...blobs, [name]: chunks },
        uploads: uploads.with(uploads.indexOf(each), { ...each, isWritten: true }),
      };
      yield [`${name} is written`, { ...world, ...written }];
    }
  }
  if (collector === undefined) return;
  const stays = (name: string): boolean => {
    const [shard = 0, upload = 0] = name.split("/").map(Number);
    return shard !== collector.shard || upload >= collector.below || collector.needed.includes(name);
  };
  const left = Object.fromEntries(Object.entries(blobs).filter(([name]) => stays(name)));
  yield ["the collector deletes", { ...world, blobs: left, collector: undefined }];
}

function keyOf({ topology, blobs, trimmed, uploads, collector, uploadsLeft, evictionsLeft, movesLeft }: World): string {
  const ofShards = [parent, child].map((shard) => [
    toStoredPlacement(topology.placementOf(shard)),
    publishedOf(topology, shard),
  ]);
  const budgets = [uploadsLeft, evictionsLeft, movesLeft];
  const stored = Object.entries(blobs).toSorted(([left], [right]) => left.localeCompare(right));
  return (
    JSON.stringify([
      topology.nodes,
      topology.registry?.nextNode,
      ofShards,
      stored,
      trimmed,
      uploads,
      collector,
      budgets,
    ]) + keyOfMap(topology.map)
  );
}

/** Returns the number of states. Throws, with the events that lead there, if one of them has lost data or a shard. */
function explore(scenario: Scenario): number {
  const queue = [{ world: firstWorld(scenario), path: "" }];
  const seen = new Set<string>();
  for (const { world, path } of queue) {
    const { topology } = world;
    for (const shard of shardsOf(world)) {
      const isLeft = isOrphan(topology.placementOf(shard)) && topology.nodes.length > 0;
      const loss = lossOf(world, shard) ?? (isLeft ? `shard ${shard} has no node` : undefined);
      if (loss !== undefined) throw new Error(`${loss}, after:${path}`);
      const isFreed = publishedOf(topology, child).checkpoints.length > 0;
      if (isFreed && tiedTo(topology, shard) !== undefined) throw new Error(`shard ${shard} stays tied, after:${path}`);
    }
    for (const [event, next] of events(world, scenario)) {
      const key = keyOf(next);
      if (!seen.has(key)) queue.push({ world: next, path: `${path}\n  ${event}` });
      seen.add(key);
    }
  }
  return queue.length;
}

const uploads: Scenario = { splits: false, uploadsLeft: 3, evictionsLeft: 2, movesLeft: 0 };
const splits: Scenario = { splits: true, uploadsLeft: 2, evictionsLeft: 2, movesLeft: 1 };

test.each([
  ["three uploads, and the loss of all nodes", 16_148, uploads],
  ["a split, two uploads, a move, and the loss of all nodes", 60_441, splits],
])("%s: %i states", (_, states, scenario) => {
  expect(explore(scenario)).toBe(states);
});

describe("the model sees a deliberate bug", () => {
  /** Returns rules that see the topology through `distort` in changes of this type. */
  const rulesThat =
    (
      type: TopologyChange["type"],
      distort: (state: TopologyState, change: TopologyChange) => TopologyState,
    ): typeof applyRules =>
    (state, change) =>
      applyRules(change.type === type ? distort(state, change) : state, change);
  const withPublished = (state: TopologyState, fields: object): TopologyState => ({
    ...state,
    datastore: { publishedOf: (shard) => ({ ...publishedOf(state, shard), ...fields }) },
  });

  test.each<[string, string, Scenario]>([
    [
      "the log is trimmed to the newest checkpoint",
      "is trimmed beyond",
      { ...uploads, trimLimit: ({ checkpoints }) => checkpoints.at(-1)?.position ?? 0 },
    ],
    [
      "a collector deletes an open upload",
      "lacks blobs",
      { ...uploads, inUse: (published) => uploadsInUse({ ...published, uploader: undefined }) },
    ],
    [
      "a stale publisher is accepted",
      "lacks blobs",
      {
        ...uploads,
        rules: rulesThat("publishCheckpoint", (state, change) =>
          "upload" in change ? withPublished(state, { lastUpload: change.upload, uploader: change.node }) : state,
        ),
      },
    ],
    [
      "a parent publishes before its child",
      "neither the child nor",
      { ...splits, rules: rulesThat("publishCheckpoint", (state) => withPublished(state, { child: undefined })) },
    ],
    [
      "a tied shard moves",
      "lack its parent",
      {
        ...splits,
        rules: rulesThat("moveShard", (state) => withPublished(state, { child: undefined, parent: undefined })),
      },
    ],
  ])("%s", (_, message, scenario) => {
    expect(() => explore(scenario)).toThrow(message);
  });
});
