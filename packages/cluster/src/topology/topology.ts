/**
 * The topology of a cluster: its nodes, its shards, the nodes and the log of each shard, and what operators have asked
 * of the planner. All of it is in registers of the metadata group, so it has one order with the changes of the cluster's
 * members. This file stores it; change.ts has the rules (docs/design/topology.md).
 */
import { type Configuration, emptyConfiguration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { groupSettings, type Register, type Subscription } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import type { ControllerMonitor } from "@quipu/shard";
import { featureLevelMin } from "@quipu/state";
import { z } from "zod";
import { registryKey } from "../metadata/register-names.ts";
import { decodeRegister, SharedRegister } from "../metadata/shared-register.ts";
import { transact, type TransactionalStore } from "../metadata/transaction.ts";
import { type TopologyChange, TopologyViolation, writesOf } from "./change.ts";
import { clusterLeaderOf, memberOfNode, shardLeaderOf } from "./datastore-nodes.ts";
import { staying } from "./node-life.ts";
import { isDraining, type NodeRegistry, registrySchema } from "./node-registry.ts";
import { ascending, type Placement, replicasMax, withMembers } from "./placement.ts";
import { noPlanning, type Planning, planningSchema } from "./planning.ts";
import { type TopologyState, withWrites } from "./state.ts";
import { registersOf, topologyIn } from "./stored-topology.ts";

/**
 * The allowed values for the default number of replicas. An even number tolerates no more failures than the odd number
 * below it.
 */
const replicaCounts: readonly number[] = [1, 3, 5, 7];
const replicasDefault = 3;
/** In a datastore, replicas are only warm spares, so there is no majority to keep. */
const datastoreReplicasDefault = 2;

/** The values with which a cluster begins. A recovered cluster takes them from the one that it replaces. */
export interface InitialTopology {
  readonly registry?: NodeRegistry | undefined;
  readonly planning?: Planning | undefined;
  readonly replicas?: number | undefined;
}

/** Returns the values that a recovery passes on to the new cluster. Drains and removals end with the old one. */
export function inheritedFrom(registers: ReadonlyMap<string, Register>): InitialTopology {
  const registry = decodeRegister(registryKey, registers.get(registryKey), registrySchema);
  return {
    registry: registry && { ...registry, nodes: registry.nodes.map(staying) },
    planning: decodeRegister("planning", registers.get("planning"), planningSchema),
    replicas: decodeRegister("replicas", registers.get("replicas"), z.number()),
  };
}

/** What follows from the node registry and the configuration of the metadata group. */
interface Membership {
  readonly registry: NodeRegistry | undefined;
  readonly configuration: Configuration;
  readonly members: Configuration;
  readonly draining: readonly number[];
}

/** The topology as one node knows it. The getters read this node's copy, which may be stale. */
export class Topology {
  /** This node's copy. It follows the changes, so it is consistent only within a turn of the event loop. */
  readonly state: TopologyState;
  readonly #metadata: TransactionalStore;
  readonly #configuration: (() => Configuration) | "datastore";
  readonly #monitor: ControllerMonitor | undefined;
  #membership: Membership | undefined;
  /** A cache of the placements on all nodes, with the values from which each was computed. */
  readonly #listed: Map<number, { stored: Placement; members: Configuration; placement: Placement }> = new Map();
  readonly #replicas: SharedRegister<number>;
  readonly #planning: SharedRegister<Planning>;

  /**
   * `configuration` returns that of the metadata group, as the same object until it changes. In a datastore, the
   * registered nodes are the members. `monitor` gets an alarm if a change would break an invariant.
   */
  constructor(
    metadata: TransactionalStore,
    configuration: (() => Configuration) | "datastore",
    monitor?: ControllerMonitor,
  ) {
    this.#metadata = metadata;
    this.#configuration = configuration;
    this.#monitor = monitor;
    this.state = topologyIn((key) => metadata.registers.get(key), this.#memberNodes, this.isInDatastore);
    this.#replicas = new SharedRegister(metadata, "replicas", z.number());
    this.#planning = new SharedRegister(metadata, "planning", planningSchema);
  }

  get isInDatastore(): boolean {
    return this.#configuration === "datastore";
  }

  /**
   * Makes a change in one transaction, and resolves to the topology right after it. Rejects with the errors of
   * {@link writesOf}, and with those of {@link transact}.
   */
  async change(change: TopologyChange): Promise<TopologyState> {
    // Appends may be waiting for a chain, and its version shows whether this node's copy was current.
    if (change.type !== "storeChain") await this.sync();
    try {
      return await transact(this.#metadata, (read) => {
        const state = topologyIn(read, this.#memberNodes, this.isInDatastore);
        const writes = writesOf(state, change);
        return { values: registersOf(state, writes), result: withWrites(state, writes) };
      });
    } catch (error) {
      if (error instanceof TopologyViolation) this.#monitor?.healthOf("topology").failed(error.message, 0, true);
      throw error;
    }
  }

  /** Calls `onChange` when anything may have changed. */
  watch(onChange: () => void): Subscription {
    return this.#metadata.watch(onChange);
  }

  /** Resolves when this node's copy has every change that was acknowledged before the call. It needs a quorum. */
  async sync(): Promise<void> {
    await this.#metadata.get(registryKey);
  }

  /** Stores those values that the cluster does not have yet. If the initial members disagree, the first one wins. */
  async initialize({ registry, planning, replicas }: InitialTopology): Promise<void> {
    if (registry !== undefined && this.registry === undefined) await this.change({ type: "createRegistry", registry });
    await this.#planning.initialize(planning);
    await this.#replicas.initialize(replicas);
  }

  /** The level at which nodes write. Only an operator raises it (docs/design/state-machine.md#feature-levels). */
  get featureLevel(): number {
    return this.state.featureLevel ?? featureLevelMin;
  }

  // Nodes

  /**
   * The members of the cluster, committed or not, without those of a leaving node. The shards' logs follow them. Empty
   * on a node that has not been admitted yet. It is the same object until it may have changed.
   */
  get members(): Configuration {
    return this.#present.members;
  }

  /** The numbers of the nodes that get no replicas, votes or leaderships. */
  get draining(): readonly number[] {
    return this.#present.draining;
  }

  get #present(): Membership {
    const [{ registry }, configuration, known] = [this, this.#groupConfiguration, this.#membership];
    if (known !== undefined && known.registry === registry && known.configuration === configuration) return known;
    const leaving = registry?.nodes.find(({ state }) => state === "leaving");
    const all = this.isInDatastore
      ? { ...emptyConfiguration, voters: ascending(registry?.nodes.map(memberOfNode) ?? []) }
      : configuration;
    const members = leaving === undefined ? all : without(all, leaving.node);
    const draining = registry?.nodes.filter(isDraining).map(({ node }) => node) ?? [];
    return (this.#membership = { registry, configuration, members, draining });
  }

  readonly #memberNodes = (): readonly number[] => [...new Set(membersOf(this.#groupConfiguration).map(nodeOf))];

  get #groupConfiguration(): Configuration {
    return this.#configuration === "datastore" ? emptyConfiguration : this.#configuration();
  }

  /** In a datastore: the member that runs the planner and operators' requests. Two nodes may disagree for a moment. */
  get clusterLeader(): MemberId | undefined {
    const leader = clusterLeaderOf(this.registry);
    return leader && memberOfNode(leader);
  }

  /** In a datastore: the member that writes and maintains a shard's log. It is only a hint, and no lease. */
  leaderOf(shard: number): MemberId | undefined {
    const leader = shardLeaderOf(this.registry, this.placementOf(shard));
    return leader && memberOfNode(leader);
  }

  /** The node registry. Undefined on a single server, and until the leader of a new cluster has written it. */
  get registry(): NodeRegistry | undefined {
    return this.state.registry;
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

  // Shards

  /** The map from slots to shards. Undefined until an initial member has created it. */
  get map(): ShardMap | undefined {
    return this.state.map;
  }

  /**
   * Resolves to the shard map. If the cluster has none yet, an initial member stores the result of `create`. Other nodes
   * pass undefined, and wait. An empty cluster begins at `featureLevel`.
   */
  async openMap(create: (() => ShardMap) | undefined, featureLevel: number | undefined): Promise<ShardMap> {
    if (this.map === undefined) await this.sync();
    if (this.map === undefined && create !== undefined)
      await this.change({ type: "createMap", map: create(), featureLevel });
    for (;;) {
      const { map } = this;
      if (map !== undefined) return map;
      await new Promise<void>((resolve) => {
        const watch = this.watch(() => resolve(watch.close()));
      });
    }
  }

  /** Returns the shard's placement. If it is on all nodes, the result lists the current members. */
  placementOf(shard: number): Placement {
    const stored = this.state.placementOf(shard);
    if (stored.phase !== "everywhere") return stored;
    const { members } = this;
    let listed = this.#listed.get(shard);
    if (listed?.stored !== stored || listed.members !== members) {
      listed = { stored, members, placement: withMembers(stored, shard, members) };
      this.#listed.set(shard, listed);
    }
    return listed.placement;
  }

  /** Drops the cached placement of a shard that has ended. */
  forget(shard: number): void {
    this.#listed.delete(shard);
  }

  // What operators have asked of the planner

  /** The default number of replicas of a shard, used unless an operator places it by hand. */
  get replicas(): number {
    return this.#replicas.known ?? (this.isInDatastore ? datastoreReplicasDefault : replicasDefault);
  }

  /** Sets {@link replicas}; the planner then adjusts the shards. Rejects with INVALID_ARGUMENT unless it is 1, 3, 5 or 7, or in a datastore 1 to 7. */
  async setReplicas(replicas: number): Promise<void> {
    if (this.isInDatastore ? replicas > replicasMax : !replicaCounts.includes(replicas)) {
      throw new QuipuError(
        "INVALID_ARGUMENT",
        `the replica count must be one of ${replicaCounts.join(", ")}, not ${replicas}`,
      );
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

/** Returns the configuration without the members of a node, unless that would leave no voter. */
function without(configuration: Configuration, node: number): Configuration {
  const { voters, outgoing, learners, learnersNext } = configuration;
  const others = (members: readonly MemberId[]): readonly MemberId[] => members.filter((each) => nodeOf(each) !== node);
  if (others(voters).length === 0) return configuration;
  return {
    voters: others(voters),
    outgoing: others(outgoing),
    learners: others(learners),
    learnersNext: others(learnersNext),
  };
}
