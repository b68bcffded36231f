/**
 * The topology of a cluster: its nodes, its shards, the nodes of each shard, and what operators have asked
 * of the planner. All of it is in registers of the metadata group, so it has one order with the changes of the cluster's members.
 */
import type { Configuration } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { groupSettings, type MetadataStore, type Subscription } from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { z } from "zod";
import { mapKey, placementKey, registryKey } from "../metadata/register-names.ts";
import { type RegisterFormat, SharedRegister } from "../metadata/shared-register.ts";
import { fromStoredMap, type StoredMap, toStoredMap } from "../metadata/stored-map.ts";
import { type NodeRegistry, noRegistry, registrySchema } from "./node-registry.ts";
import { everywhere, type Placement, placementFormat, withMembers } from "./placement.ts";
import { noPlanning, type Planning, planningSchema } from "./planning.ts";

/**
 * The allowed values for the default number of replicas. An even number tolerates no more failures than the odd number
 * below it.
 */
const replicaCounts: readonly number[] = [1, 3, 5, 7];
const replicasDefault = 3;
/** The largest node registry. It leaves most of the metadata to the shards, and 768 bytes to each of 128 nodes. */
const registryBytesMax = 96 * 1024;

/** No split or merge begins in a larger map, so that it cannot fill the metadata. The planner uses half of it. */
const mapBytesMax = 512 * 1024;

const mapFormat: RegisterFormat<ShardMap> = { parse: (json) => fromStoredMap(json as StoredMap), toJson: toStoredMap };
const numbersSchema = z.array(z.number());

/** The values with which a cluster begins. A recovered cluster takes them from the one that it replaces. */
export interface InitialTopology {
  readonly registry?: NodeRegistry | undefined;
  readonly planning?: Planning | undefined;
  readonly replicas?: number | undefined;
}

/**
 * The topology as one node knows it. The getters read this node's copy, which may be stale. The `change` methods work
 * through a quorum, as {@link SharedRegister.change} describes.
 */
export class Topology {
  readonly #metadata: MetadataStore;
  readonly #members: () => Configuration;
  readonly #registry: SharedRegister<NodeRegistry>;
  readonly #draining: SharedRegister<readonly number[]>;
  readonly #map: SharedRegister<ShardMap>;
  readonly #placements: Map<number, SharedRegister<Placement>> = new Map();
  /** A cache of the placements on all nodes, with the values from which each was computed. */
  readonly #listed: Map<number, { stored: Placement; members: Configuration; placement: Placement }> = new Map();
  readonly #replicas: SharedRegister<number>;
  readonly #planning: SharedRegister<Planning>;

  /** `members` returns the configuration of the metadata group, as the same object until it changes. */
  constructor(metadata: MetadataStore, members: () => Configuration) {
    this.#members = members;
    this.#metadata = metadata;
    this.#registry = new SharedRegister(metadata, registryKey, registrySchema);
    this.#draining = new SharedRegister<readonly number[]>(metadata, "draining", numbersSchema);
    this.#map = new SharedRegister(metadata, mapKey, mapFormat);
    this.#replicas = new SharedRegister(metadata, "replicas", numbersSchema.element);
    this.#planning = new SharedRegister(metadata, "planning", planningSchema);
  }

  /** Calls `onChange` when anything may have changed. */
  watch(onChange: () => void): Subscription {
    return this.#metadata.watch?.(onChange) ?? { close: () => undefined };
  }

  /** Resolves when this node's copy has every change that was acknowledged before the call. It needs a quorum. */
  async sync(): Promise<void> {
    await this.#registry.get();
  }

  /** Stores those values that the cluster does not have yet. If the initial members disagree, the first one wins. */
  async initialize({ registry, planning, replicas }: InitialTopology): Promise<void> {
    await this.#registry.initialize(registry);
    await this.#planning.initialize(planning);
    await this.#replicas.initialize(replicas);
  }

  /** The values that a recovery passes on to the new cluster. */
  get inherited(): InitialTopology {
    return { registry: this.registry, planning: this.#planning.known, replicas: this.#replicas.known };
  }

  // Nodes

  /** The members of the cluster, committed or not. Empty on a node that has not been admitted yet. */
  get members(): Configuration {
    return this.#members();
  }

  /** The node registry. Undefined on a single server, and until the leader of a new cluster has written it. */
  get registry(): NodeRegistry | undefined {
    return this.#registry.known;
  }

  /** Rejects with OVERLOADED if there is no registry yet, and with INVALID_ARGUMENT if it would become too large. */
  changeRegistry(step: (present: NodeRegistry) => NodeRegistry): Promise<NodeRegistry> {
    return this.#registry.change((present) => {
      if (present === undefined) throw noRegistry();
      const next = step(present);
      if (new TextEncoder().encode(JSON.stringify(next)).length <= registryBytesMax) return next;
      const what = `the names, addresses and labels of all nodes may have ${registryBytesMax / 1024} KiB together`;
      throw new QuipuError("INVALID_ARGUMENT", `${what}. Use fewer or shorter labels`);
    });
  }

  zoneOf(node: number): string | undefined {
    return zoneIn(this.registry?.nodes.find((each) => each.node === node)?.labels);
  }

  /**
   * The most voters of a group that is on all nodes. With three or four zones, five would give a zone two votes, which is
   * worth it only if the operator has asked for that many replicas.
   */
  get votersMax(): number {
    const zones = new Set(this.registry?.nodes.map(({ labels }) => zoneIn(labels)));
    const hasFewZones = !zones.has(undefined) && (zones.size === 3 || zones.size === 4);
    return hasFewZones && this.replicas <= 3 ? 3 : groupSettings.votersMax();
  }

  /** The numbers of the nodes that are being drained. They get no replicas and no leaderships. */
  get draining(): readonly number[] {
    return this.#draining.known ?? [];
  }

  async changeDraining(step: (present: readonly number[]) => readonly number[]): Promise<void> {
    await this.#draining.change((present = []) => step(present));
  }

  // Shards

  /** The map from slots to shards. Undefined until an initial member has created it. */
  get map(): ShardMap | undefined {
    return this.#map.known;
  }

  changeMap(step: (present: ShardMap) => ShardMap): Promise<ShardMap> {
    return this.#map.change((present = ShardMap.even(1)) => {
      const next = step(present);
      const isAnnouncement = next.nextShard > present.nextShard || next.lastMergeId > present.lastMergeId;
      if (!isAnnouncement || JSON.stringify(toStoredMap(next)).length <= mapBytesMax) return next;
      const text =
        "the shard map and its history have too many ranges of slots, so shards are no longer split or merged";
      throw new QuipuError("INVALID_ARGUMENT", text);
    });
  }

  /**
   * Resolves to the shard map. If the cluster has none yet, an initial member stores the result of `create`. Other nodes
   * pass undefined, and wait.
   */
  async openMap(create: (() => ShardMap) | undefined): Promise<ShardMap> {
    let map = this.map ?? (await this.#map.change((present) => present ?? create?.()));
    while ((map ??= this.map) === undefined) {
      await new Promise<void>((resolve) => {
        const watch = this.watch(() => resolve(watch.close()));
      });
    }
    return map;
  }

  placementOf(shard: number): Placement {
    return this.#withMembers(shard, this.#placement(shard).known);
  }

  /** Resolves to the new placement. Rejects with INVALID_ARGUMENT if it would take shard 0 off a node. */
  async changePlacement(shard: number, step: (present: Placement) => Placement): Promise<Placement> {
    const changed = await this.#placement(shard).change((stored) => {
      const present = this.#withMembers(shard, stored);
      const next = step(present);
      if (shard === 0 && !next.isEverywhere) throw onEveryNode();
      return next === present ? stored : next;
    });
    return this.#withMembers(shard, changed);
  }

  /** Drops the cached placement of a shard that has ended. */
  forget(shard: number): void {
    this.#placements.delete(shard);
    this.#listed.delete(shard);
  }

  #withMembers(shard: number, stored: Placement = everywhere): Placement {
    if (!stored.isEverywhere) return stored;
    const { members } = this;
    let listed = this.#listed.get(shard);
    if (listed?.stored !== stored || listed.members !== members) {
      listed = { stored, members, placement: withMembers(stored, shard, members) };
      this.#listed.set(shard, listed);
    }
    return listed.placement;
  }

  #placement(shard: number): SharedRegister<Placement> {
    let register = this.#placements.get(shard);
    if (register === undefined) {
      register = new SharedRegister(this.#metadata, placementKey(shard), placementFormat);
      this.#placements.set(shard, register);
    }
    return register;
  }

  // What operators have asked of the planner

  /** The default number of replicas of a shard, used unless an operator places it by hand. */
  get replicas(): number {
    return this.#replicas.known ?? replicasDefault;
  }

  /** Sets {@link replicas}; the planner then adjusts the shards. Rejects with INVALID_ARGUMENT unless it is 1, 3, 5 or 7. */
  async setReplicas(replicas: number): Promise<void> {
    if (!replicaCounts.includes(replicas)) {
      throw new QuipuError("INVALID_ARGUMENT", `a shard has ${replicaCounts.join(", ")} replicas, not ${replicas}`);
    }
    await this.#replicas.change(() => replicas);
  }

  get planning(): Planning {
    return this.#planning.known ?? noPlanning;
  }

  async changePlanning(step: (present: Planning) => Planning): Promise<void> {
    await this.#planning.change((present) => step(present ?? noPlanning));
  }
}

function zoneIn(labels: readonly string[] = []): string | undefined {
  return labels.find((label) => label.startsWith("zone="));
}

/** Returns the error for an attempt to move shard 0. */
export function onEveryNode(): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", "shard 0 has the system database, and so a replica on every node");
}
