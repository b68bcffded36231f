/**
 * Keeps a node in its cluster in a datastore, and evicts the nodes that have died (topology/datastore-nodes.ts). Peers
 * suspect, and the datastore decides: a node that still reaches it refutes the suspicion, whatever its links.
 *
 * The timeouts only affect speed. A node that is evicted by mistake loses nothing, and starts again as a new one.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { type Clock, clusterNodesMax, type Logger, QuipuError, sleep, waitUntil, withTimeout } from "@quipu/core";
import { Controller, type ControllerContext, longRestMs } from "@quipu/shard";
import {
  changeDatastoreNode,
  type EnterNode,
  enteredBy,
  isOnlyReplica,
  memberOfNode,
  registeredAs,
} from "../topology/datastore-nodes.ts";
import { nodeNamed, type RegisteredNode } from "../topology/node-registry.ts";
import { needsRepair, publishedOf } from "../topology/publishing.ts";
import { liveShards, noWrites } from "../topology/state.ts";
import { requireFeatureLevel } from "../topology/state.ts";
import type { Datastore } from "./datastore.ts";

export interface MembershipSettings {
  /** The time for which a new node may lack a link before it is suspected. */
  readonly linkMs: number;
  /** The time that a node has to refute a suspicion. It polls the datastore once a second. */
  readonly refuteMs: number;
  /** The time after a refutation before the node is suspected again. Some platforms never allow links. */
  readonly trustMs: number;
  /** The time after an outage of the datastore in which nobody is evicted, because nodes need it to connect again. */
  readonly calmMs: number;
  /** The number of changes after which the metadata gets a new checkpoint. */
  readonly checkpointRecords: number;
}

export const defaultMembershipSettings: MembershipSettings = {
  linkMs: 2_000,
  refuteMs: 4_000,
  trustMs: 30_000,
  calmMs: 20_000,
  checkpointRecords: 256,
};

export interface MembershipOptions extends Omit<ControllerContext, "random"> {
  readonly datastore: Datastore;
  readonly self: RegisteredNode;
  readonly clock: Clock;
  readonly log: Logger;
  readonly settings: MembershipSettings;
  /** Returns the names of the nodes that this one can reach. */
  readonly reachable: () => readonly string[];
  readonly isServing: () => boolean;
  /** True while this node is sick or has dropped out, and should lead nothing. */
  readonly isAside: () => boolean;
  /** Returns the memory that this node's shards may take. */
  readonly loadableBytes: () => number;
  /** True if the node had to wait for the datastore while it started. */
  readonly hasWaited: boolean;
  /** Called when this node finds that it was evicted, just before `onFatal` gets {@link Evicted}. */
  readonly onEvicted: () => void;
  readonly onFatal: (error: unknown) => void;
}

/** The node cannot go on as it is. No data is lost: its owner stops it, and starts a new node in its place. */
export class MustRejoin extends QuipuError {
  constructor(why: string, cause?: unknown) {
    super("NOT_READY", `${why}; it will rejoin its cluster as a new node`, { cause });
  }
}

/** The other nodes have taken this one for dead. */
export class Evicted extends MustRejoin {}

/** What a node has seen of another. All times are monotonic. */
interface Watched {
  /** The time from which it may be suspected. */
  trustedUntilMs: number;
  /** The suspicion that it has not refuted yet. */
  open: { readonly suspicion: number; readonly sinceMs: number } | undefined;
  /** The number of its suspicions at the last check. */
  suspicions: number;
}

/** The most warnings about one outage. Its cause may change with each attempt. */
const causesMax = 8;
const checkIntervalMs = 100;
/** With a twentieth of a core, a single garbage collection takes seconds. */
const slowRefuteFactor = 5;
/** The interval at which the leader scrubs the metadata. */
const scrubIntervalMs = 60_000;
/** A datastore that takes longer to answer counts as away. */
const slowMs = 2_000;
/** The longest wait for the datastore in each step of a stop. */
const stopMsMax = 1_000;
/** The longest wait of a stopping node for other nodes to load its shards. */
const handOverMsMax = 6_000;

export class Membership {
  readonly member: MemberId;
  readonly #options: MembershipOptions;
  readonly #loops: readonly Controller[];
  #watched = new Map<MemberId, Watched>();
  /** The time at which the datastore was last away. */
  #awayMs: number;
  /** The time at which it last confirmed this node's copy of the topology. */
  #syncedMs = -Infinity;
  /** The latest time at which this node is known to have been an unsuspected member. */
  #confirmedMs = -Infinity;
  #scrubbedMs: number;
  /** The causes of the present outage that are in the log. */
  readonly #causes = new Set<string>();

  constructor(options: MembershipOptions) {
    this.#options = options;
    this.member = memberOfNode(options.self);
    this.#scrubbedMs = options.clock.monotonicMs();
    this.#awayMs = options.hasWaited ? options.clock.monotonicMs() : -Infinity;
    // A change of the topology, of a link or of this node's health ends the rest.
    const every = (name: string, intervalMs: number, reconcile: () => Promise<void>): Controller =>
      new Controller(options, { name, intervalMs, restMs: longRestMs, reconcile });
    const checkpoints = { name: "metadata checkpoints", intervalMs: 1_000, reconcile: () => this.#checkpoint() };
    this.#loops = [
      every("membership", checkIntervalMs, () => this.#stayIn()),
      every("evictions", checkIntervalMs, () => this.#watchOthers()),
      every("orphans", 1_000, () => this.#placeOrphans()),
      new Controller(options, checkpoints),
    ];
  }

  /**
   * Rejects with OVERLOADED if this node was evicted. Returns undefined if it was above suspicion so recently that it
   * cannot be. A switchover asks only members to stop, so an evicted node must not write behind their last records.
   */
  confirm(): Promise<void> | undefined {
    const { datastore, clock, settings } = this.#options;
    const sinceMs = clock.monotonicMs();
    if (sinceMs - this.#confirmedMs < settings.refuteMs / 2) return undefined;
    return datastore.topology.sync().then(() => {
      const own = registeredAs(datastore.topology.registry, this.member);
      if (own === undefined) throw new QuipuError("OVERLOADED", "this node was evicted");
      if (own.process?.isSuspected !== true) this.#confirmedMs = sinceMs;
    });
  }

  /**
   * Begins to drain this node, and waits for some seconds until each of its shards has a replica elsewhere. Otherwise
   * clients would wait while another node loads it. It also waits for the repair of a damaged log, which may need its
   * state. Never rejects with an error of the datastore.
   */
  async handOverShards(): Promise<void> {
    const { datastore, clock } = this.#options;
    const { topology } = datastore;
    const node = nodeOf(this.member);
    const isNeeded = (): boolean =>
      (isOnlyReplica(topology.state, node) && !topology.planning.isPaused) ||
      liveShards(topology.state).some((shard) => needsRepair(publishedOf(topology.state, shard)));
    // Even if nothing depends on this node, the next one that stops must not count on it.
    await this.#drain();
    await waitUntil(clock, { timeoutMs: handOverMsMax, pollMs: checkIntervalMs }, () => !isNeeded());
  }

  /** Gives this node's leaderships to others. Never rejects with an error of the datastore. */
  async beginStop(): Promise<void> {
    for (const loop of this.#loops) void loop.close();
    await this.#drain();
  }

  /** Takes this node out of the cluster. If that fails, the others evict it a little later. */
  async leave(): Promise<void> {
    for (const loop of this.#loops) void loop.close();
    await this.#briefly(this.#options.datastore.topology.change({ type: "evictNode", member: this.member }));
  }

  async #drain(): Promise<void> {
    const { topology } = this.#options.datastore;
    if (registeredAs(topology.registry, this.member) === undefined) return;
    await this.#briefly(topology.change({ type: "drainNode", node: nodeOf(this.member) }));
  }

  async #briefly(change: Promise<unknown>): Promise<void> {
    const done = change.catch((error: unknown) => {
      if (!(error instanceof QuipuError)) this.#options.onFatal(error);
    });
    await withTimeout(this.#options.clock, stopMsMax, done);
  }

  async #stayIn(): Promise<void> {
    const { datastore, self, isServing, onEvicted, onFatal } = this.#options;
    const { topology } = datastore;
    const own = registeredAs(topology.registry, this.member);
    if (own === undefined) {
      for (const loop of this.#loops) void loop.close();
      onEvicted();
      return onFatal(new Evicted(`${self.name} stopped responding and was evicted`));
    }
    if (own.process?.isSuspected === true) await topology.change({ type: "refuteSuspicion", member: this.member });
    const isAside = this.#options.isAside();
    const memoryBytes = this.#options.loadableBytes();
    if ((own.process?.isAside ?? false) !== isAside || own.process?.memoryBytes !== memoryBytes)
      await topology.change({ type: "updateProcess", member: this.member, isAside, memoryBytes });
    if (own.state !== "joining" || !isServing()) return;
    const { node, address, labels = [] } = own;
    await topology.change({ type: "updateNode", node, from: address, address, labels, hasServed: true });
  }

  async #watchOthers(): Promise<void> {
    const { datastore, clock, settings } = this.#options;
    const others = (datastore.topology.registry?.nodes ?? []).filter((each) => memberOfNode(each) !== this.member);
    const nowMs = clock.monotonicMs();
    const reachable = this.#options.reachable();
    const { problem } = datastore.metadata;
    if (problem !== undefined) this.#awayMs = nowMs;
    this.#logOutage(problem);
    this.#watched = new Map(
      others.map((each) => [memberOfNode(each), this.#update(each, reachable.includes(each.name), nowMs)]),
    );
    const watched = [...this.#watched];
    const missed = watched.filter(([, { open, trustedUntilMs }]) => !open && nowMs >= trustedUntilMs);
    for (const [member, { suspicions }] of missed)
      await this.#timed(datastore.topology.change({ type: "suspectNode", member, suspicion: suspicions + 1 }));
    if (watched.every(([, { open }]) => open === undefined)) return;
    // A suspected node cannot answer while the datastore is away, so this node has to notice even a short outage.
    if (nowMs - this.#syncedMs >= slowMs / 4) await this.#timed(datastore.topology.sync());
    for (const other of others) {
      const { open } = this.#watched.get(memberOfNode(other)) ?? {};
      const dueMs = Math.max((open?.sinceMs ?? Infinity) + refuteMsOf(other, settings), this.#awayMs + settings.calmMs);
      if (open !== undefined && nowMs >= dueMs) await this.#evict(other, open.suspicion);
    }
  }

  #logOutage(problem: string | undefined): void {
    const { log } = this.#options;
    const causes = this.#causes;
    if (problem === undefined) {
      if (causes.size > 0) log.info({}, "the datastore is available again");
      causes.clear();
    } else if (!causes.has(problem) && causes.size < causesMax) {
      causes.add(problem);
      log.warn({ error: problem }, "the datastore is unavailable");
    }
  }

  #update(node: RegisteredNode, isReachable: boolean, nowMs: number): Watched {
    const { linkMs, trustMs } = this.#options.settings;
    const member = memberOfNode(node);
    const { suspicions = 0, isSuspected = false } = node.process ?? {};
    const watched = this.#watched.get(member) ?? { trustedUntilMs: nowMs + linkMs, open: undefined, suspicions };
    const hasRefuted = !isSuspected && (watched.open !== undefined || suspicions > watched.suspicions);
    // Until the next check.
    if (isReachable) watched.trustedUntilMs = nowMs + 1;
    else if (hasRefuted) watched.trustedUntilMs = nowMs + trustMs;
    if (!isSuspected) watched.open = undefined;
    else if (watched.open?.suspicion !== suspicions) watched.open = { suspicion: suspicions, sinceMs: nowMs };
    watched.suspicions = suspicions;
    return watched;
  }

  async #evict(node: RegisteredNode, suspicion: number): Promise<void> {
    const { datastore, log } = this.#options;
    const member = memberOfNode(node);
    const { registry } = await this.#timed(datastore.topology.change({ type: "evictNode", member, suspicion }));
    if (registeredAs(registry, member) === undefined)
      log.info(
        { node: node.name },
        `${node.name} is not responding and was evicted; other nodes are taking over its shards`,
      );
  }

  async #timed<Result>(request: Promise<Result>): Promise<Result> {
    const { clock } = this.#options;
    const sinceMs = clock.monotonicMs();
    try {
      const result = await request;
      this.#syncedMs = clock.monotonicMs();
      if (this.#syncedMs - sinceMs >= slowMs) this.#awayMs = this.#syncedMs;
      return result;
    } catch (error) {
      this.#awayMs = clock.monotonicMs();
      throw error;
    }
  }

  async #placeOrphans(): Promise<void> {
    const { topology } = this.#options.datastore;
    const change = { type: "placeOrphans" } as const;
    if (topology.clusterLeader !== this.member || changeDatastoreNode(topology.state, change) === noWrites) return;
    await topology.change(change);
  }

  async #checkpoint(): Promise<void> {
    const { metadata, topology } = this.#options.datastore;
    const isDue = metadata.recordsSinceCheckpoint >= this.#options.settings.checkpointRecords;
    const isLeader = topology.clusterLeader === this.member;
    const nowMs = this.#options.clock.monotonicMs();
    // Every node answers a request, because it may be the leader's.
    if ((isDue && isLeader) || metadata.isCheckpointRequested) return await metadata.checkpoint();
    if (!isLeader || nowMs - this.#scrubbedMs < scrubIntervalMs) return;
    this.#scrubbedMs = nowMs;
    await metadata.scrubCheckpoint();
  }
}

/**
 * A node that is known to load slowly gets more time to refute, because its successor would have to load everything again.
 * It has said so itself, or has refuted before. Other nodes that fail while they start are evicted as soon as any.
 */
function refuteMsOf({ state, process }: RegisteredNode, { refuteMs }: MembershipSettings): number {
  const isSlow = state === "joining" && (process?.isAside === true || (process?.suspicions ?? 0) > 1);
  return isSlow ? slowRefuteFactor * refuteMs : refuteMs;
}

/**
 * Registers this process as a new node. If its name is taken or the cluster is full, it waits whether the node in its
 * way answers. Rejects with INVALID_CONFIGURATION or INVALID_ARGUMENT if it does, and with SHUTTING_DOWN if the process is stopped first.
 */
export async function enterCluster(
  datastore: Datastore,
  request: EnterNode,
  { clock, settings }: Pick<MembershipOptions, "clock" | "settings">,
): Promise<RegisteredNode> {
  const { topology } = datastore;
  return await datastore.untilAnswered(async () => {
    await topology.sync();
    requireFeatureLevel(topology.state, request.featureLevelMax);
    const namesake = request.name === null ? undefined : nodeNamed(topology.registry, request.name);
    // Nodes that crash soon after their start evict nobody, so a full cluster may have none that runs.
    const { nodes = [] } = topology.registry ?? {};
    const oldest = nodes.length < clusterNodesMax ? undefined : nodes[0];
    const other = namesake ?? oldest;
    if (other?.process !== undefined && enteredBy(topology.registry, request) === undefined) {
      const member = memberOfNode(other);
      const { isSuspected, suspicions } = other.process;
      const suspicion = isSuspected ? suspicions : suspicions + 1;
      await topology.change({ type: "suspectNode", member, suspicion });
      await sleep(clock, settings.refuteMs);
      const { registry } = await topology.change({ type: "evictNode", member, suspicion });
      if (namesake !== undefined && registeredAs(registry, member) !== undefined) {
        const advice = "Start this node with a different --name, or without --name";
        throw new QuipuError("INVALID_CONFIGURATION", `a node named ${namesake.name} is already running. ${advice}`);
      }
    }
    const entered = enteredBy((await topology.change(request)).registry, request);
    if (entered === undefined) throw new QuipuError("OVERLOADED", "the node was not registered");
    return entered;
  });
}

/**
 * Resolves to the nodes that are running on this datastore: it suspects all, and they refute. The registered nodes may run
 * on the original of which this is a copy, so they are not contacted.
 */
export async function runningNodes(datastore: Datastore, clock: Clock): Promise<readonly RegisteredNode[]> {
  const { topology } = datastore;
  const nodes = (): readonly RegisteredNode[] => topology.registry?.nodes ?? [];
  const running = (): readonly RegisteredNode[] => nodes().filter(({ process }) => process?.isSuspected === false);
  await topology.sync();
  if (nodes().length === 0 || (await datastore.isSealed())) return [];
  for (const node of nodes()) {
    const suspicion = (node.process?.suspicions ?? 0) + 1;
    await topology.change({ type: "suspectNode", member: memberOfNode(node), suspicion });
  }
  const patience = { timeoutMs: defaultMembershipSettings.refuteMs, pollMs: 5 * checkIntervalMs };
  await waitUntil(clock, patience, () => topology.sync().then(() => running().length === nodes().length));
  return running();
}
