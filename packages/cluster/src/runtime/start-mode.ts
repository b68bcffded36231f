/**
 * Decides how a process becomes a node of a cluster, from its settings and its data directory:
 *
 *     no cluster settings            runs as a single node, which no other node can join
 *     --datastore                    enters the cluster there as a new node, or waits for one (datastore-start.ts)
 *     a member's data directory      restarts as that member, which knows where its peers are
 *     --cluster-peers                bootstraps a cluster together with the other listed nodes
 *     otherwise                      joins a cluster through --join, or waits for `quipu cluster init`
 *
 * No settings let a node with an own log and a cluster secret create a cluster by itself, since it would do so again after losing its disk.
 */
import {
  clusterText,
  type Disk,
  formatAddress,
  invariant,
  isLoopback,
  newJoiningName,
  type PeerAddress,
  type PeerSelf,
  QuipuError,
} from "@quipu/core";
import { featureLevelMax, featureLevelMin } from "@quipu/state";
import type { StateStore } from "@quipu/store";
import { isBootstrappedAlone, prepareAlone } from "../bootstrap/alone.ts";
import { joinCluster, type JoinClusterOptions, requireSameCluster } from "../bootstrap/join.ts";
import { type JoiningLink, notCreated } from "../bootstrap/joining.ts";
import { type KnownDirectory, readKnownDirectory } from "../bootstrap/known-directory.ts";
import type { ClusterMembership } from "../bootstrap/membership.ts";
import { prepareCluster } from "../bootstrap/prepare.ts";
import { drawCluster } from "../bootstrap/protocol.ts";
import { BootstrapResponder } from "../bootstrap/responder.ts";
import { foundCluster } from "../datastore/root.ts";
import type { KnownCluster } from "../metadata/known-cluster.ts";
import { ControlChannel } from "../peers/control-channel.ts";
import type { ClusterOptions, NodeContext, OwnClusterSettings } from "../peers/node-context.ts";
import { ClusterPeers, type ClusterPeersOptions } from "./cluster-peers.ts";
import {
  type DatastoreEntry,
  type DatastoreStartOptions,
  enterDatastore,
  type EnteredDatastore,
} from "./datastore-start.ts";

export interface StartModeOptions extends ClusterPeersOptions {
  /** Undefined for a single node. */
  readonly cluster: ClusterOptions | undefined;
  /** The value of --shards, or undefined if it was not given. */
  readonly shards: number | undefined;
  /** Cancels any wait for other nodes. */
  readonly signal: { readonly isStopped: boolean };
}

/** The default name of the first node of a cluster. */
const firstName = "n1";

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}

export class StartMode {
  /** Undefined if this is a single node, or has not joined its cluster yet. */
  clusterPeers: ClusterPeers | undefined;
  readonly #options: StartModeOptions;
  /** Set once the node has entered a datastore. */
  datastore: EnteredDatastore | undefined;
  /** The cluster settings with which a node with an own log was admitted. Undefined for a single node. */
  #admitted: ClusterOptions | undefined;
  #own: OwnClusterSettings | undefined;
  #directory: KnownDirectory = { identity: undefined, name: undefined, cluster: undefined };
  #entering: Promise<ClusterMembership> | undefined;
  /** Set while the node waits for a cluster to join. */
  /** Set once the node begins to enter a datastore. */
  #service: DatastoreEntry["service"] | undefined;
  #init: (() => Promise<void>) | undefined;
  /** The id of the cluster, once the node has entered it. */
  #cluster: number | undefined;

  constructor(options: StartModeOptions) {
    this.#options = options;
  }

  get name(): string {
    return this.datastore?.name ?? this.#own?.name ?? this.#options.cluster?.name ?? firstName;
  }

  /** The peer addresses of the nodes that were known at the start, by name. */
  get listed(): ReadonlyMap<string, PeerAddress | undefined> {
    return this.#own?.peers ?? new Map([[this.name, undefined]]);
  }

  /**
   * True if the node bootstraps a cluster together with other nodes. Its log then needs a replicated engine from the
   * start.
   */
  get bootstrapsWithOthers(): boolean {
    return (this.#own?.initialMembers.length ?? 0) > 1;
  }

  /**
   * Connects to the other nodes, if they are known. It needs only the lock of the data directory, not the open store.
   */
  async begin(disk: Disk): Promise<void> {
    if (this.#options.cluster === undefined && this.#options.exposure?.risk === undefined) return;
    this.#directory = await readKnownDirectory(disk);
    const { identity, cluster: known } = this.#directory;
    this.#admitted = this.#admit(identity?.featureLevel, known?.nodes);
    if (this.#admitted === undefined) return;
    const own = this.#ownSettings(this.#admitted);
    if (own !== undefined) await this.#open(this.#admitted, own);
  }

  /** Returns the cluster settings for a cluster at this feature level. Throws as `ExposurePort.admit` does. */
  #admit(featureLevel: number | undefined, known?: readonly PeerAddress[]): ClusterOptions | undefined {
    const { cluster, exposure } = this.#options;
    const host = exposure?.admit(featureLevel, known);
    return cluster === undefined || host === undefined ? cluster : { ...cluster, listen: { ...cluster.listen, host } };
  }

  /** Bootstraps, joins or resumes the membership, and resolves when the node may start. It may wait for other nodes. */
  async enter(disk: Disk, store: StateStore): Promise<ClusterMembership> {
    this.#entering = this.#enter(disk, store);
    const membership = await this.#entering;
    this.#cluster = membership.cluster;
    return membership;
  }

  /** Takes the place of {@link begin} and {@link enter} in a datastore. */
  async enterDatastore(entry: DatastoreEntry): Promise<EnteredDatastore> {
    const { cluster, machine, signal } = this.#options;
    invariant(cluster !== undefined, "a node in a datastore has a peer port");
    const admit: DatastoreStartOptions["admit"] = (featureLevel, known) => {
      const { advertise, listen } = this.#admit(featureLevel, known) ?? cluster;
      const address = advertise ?? { host: guessHost(listen.host, undefined, machine.ownHosts()), port: listen.port };
      return { listen, address };
    };
    this.#service = entry.service;
    this.datastore = await enterDatastore(
      { ...this.#options, cluster, admit, isStopped: () => signal.isStopped },
      entry,
    );
    this.clusterPeers = this.datastore.peers;
    this.#cluster = this.datastore.member.cluster;
    return this.datastore;
  }

  /**
   * Makes a waiting node the first one of a new cluster, and resolves to the cluster's id when that is on disk. Rejects
   * with ABORTED if a cluster exists, or might exist.
   */
  async init(): Promise<number> {
    const belongs = (id: number): QuipuError => notCreated(`this node already belongs to cluster ${clusterText(id)}`);
    const present = this.#cluster ?? this.#directory.identity?.cluster;
    if (present !== undefined) throw belongs(present);
    if (this.#service !== undefined) {
      const wanted = drawCluster(this.#options.random);
      const found = await foundCluster(this.#service, wanted);
      if (found === wanted) return found;
      throw notCreated(`the datastore already contains cluster ${clusterText(found)}`);
    }
    if (this.bootstrapsWithOthers)
      throw notCreated("the nodes in --cluster-peers create it as soon as they are all running");
    if (this.#init === undefined || this.#entering === undefined)
      throw new QuipuError("OVERLOADED", "the node is starting; retry");
    await Promise.race([this.#init(), this.#entering]);
    const { cluster, origin } = await this.#entering;
    if (origin !== "bootstrapped") throw belongs(cluster);
    return cluster;
  }

  async #enter(disk: Disk, store: StateStore): Promise<ClusterMembership> {
    const { clock, random, onFatal, onWaiting, signal, failpoints } = this.#options;
    const cluster = this.#admitted;
    const common = { disk, store, random, onFatal };
    if (cluster === undefined) return await prepareAlone(common);
    const options = { ...common, clock, onWaiting, signal };
    const joined = this.clusterPeers === undefined ? await this.#join(cluster, options) : undefined;
    if (joined !== undefined) return joined;
    const clusterPeers =
      this.clusterPeers ?? (await this.#open(cluster, this.#settingsOf(cluster, this.name, undefined)));
    await this.#checkSeeds(cluster, clusterPeers, options);
    return await prepareCluster({
      ...options,
      featureLevelMax: this.#options.featureLevelMax,
      link: clusterPeers.bootstrapLink,
      failpoint: failpoints?.cluster,
    });
  }

  /** Resolves to undefined if an operator has told this node to create the cluster instead. */
  async #join(
    cluster: ClusterOptions,
    options: Omit<JoinClusterOptions, "link" | "request">,
  ): Promise<ClusterMembership | undefined> {
    const { cluster: before, name } = this.#directory;
    const remembered = before?.nodes.filter((node) => node.name !== before.name) ?? [];
    const joining = await openJoiningLink(this.#options, cluster.listen, [...cluster.join, ...remembered]);
    try {
      const request = {
        name: cluster.name ?? name ?? null,
        host: cluster.advertise?.host ?? null,
        port: cluster.advertise?.port ?? cluster.listen.port,
        labels: cluster.labels,
        featureLevelMin,
        featureLevelMax: this.#options.featureLevelMax ?? featureLevelMax,
        shards: this.#options.shards ?? null,
        settings: this.#options.settings?.forJoining,
      };
      const offerInit = (init: () => Promise<void>): void => void (this.#init = init);
      const result = await joinCluster({ ...options, link: joining.link, request, offerInit });
      if (result === "init") return undefined;
      const { membership, known } = result;
      await joining.close();
      await this.#open(cluster, this.#settingsOf(cluster, known.name, known));
      return membership;
    } finally {
      this.#init = undefined;
      await joining.close();
    }
  }

  /** Checks that the --join addresses belong to the same cluster as the data directory. */
  async #checkSeeds(
    cluster: ClusterOptions,
    { bootstrapLink: link }: ClusterPeers,
    options: Omit<JoinClusterOptions, "link" | "request">,
  ): Promise<void> {
    const { identity, cluster: known, name } = this.#directory;
    const addresses = known?.nodes.map(formatAddress) ?? [];
    const isKnown = addresses.length > 1 && cluster.join.some((seed) => addresses.includes(formatAddress(seed)));
    if (identity === undefined || cluster.join.length === 0 || isKnown) return;
    // Opening a single server to others creates a cluster. Like `init`, it has to rule out that the seeds have one.
    const isOpening = name === undefined && isBootstrappedAlone(identity) && cluster.peers.size === 0;
    if (isOpening) this.#options.onWaiting("a response from every node in --join: start them, or omit --join");
    // The seeds may include this node, and others that are making the same check.
    void new BootstrapResponder({ link, cluster: identity.cluster, numberOf: () => "unknown" });
    // Listen on a temporary port, since the peer port is in use for the connections to the known nodes.
    const asking = await openJoiningLink(this.#options, { host: "127.0.0.1", port: 0 }, cluster.join);
    try {
      await requireSameCluster({ ...options, link: asking.link }, this.name, identity.cluster, isOpening);
    } finally {
      await asking.close();
    }
  }

  /**
   * Combines the settings with what the data directory knows. Returns undefined if the node has to join its cluster
   * first.
   */
  #ownSettings(cluster: ClusterOptions): OwnClusterSettings | undefined {
    const { identity, cluster: known, name } = this.#directory;
    // A list of one is no agreement.
    if (identity === undefined && cluster.peers.size <= 1) return undefined;
    if (name !== undefined && cluster.name !== undefined && name !== cluster.name) {
      const text = `the data directory belongs to ${name}, not to ${cluster.name}`;
      throw refuse(`${text}: start the node with --name ${name}, or use a different --data`);
    }
    return this.#settingsOf(cluster, name ?? cluster.name ?? firstName, known);
  }

  #settingsOf(cluster: ClusterOptions, name: string, known: KnownCluster | undefined): OwnClusterSettings {
    const { listen, labels } = cluster;
    const before = known?.nodes.find((node) => node.name === name)?.host;
    const own = cluster.advertise ?? {
      host: guessHost(listen.host, before, this.#options.machine.ownHosts()),
      port: listen.port,
    };
    const nodes = known?.nodes.map(({ name: each, host, port }) => [each, { host, port }] as const) ?? [];
    const peers = new Map([...nodes, ...cluster.peers, [name, own] as const]);
    const initialMembers = cluster.peers.size > 0 ? [...cluster.peers.keys()].sort() : [name];
    return { name, peers, initialMembers, labels };
  }

  async #open(cluster: ClusterOptions, own: OwnClusterSettings): Promise<ClusterPeers> {
    this.#own = own;
    const clusterPeers = new ClusterPeers(this.#options, own);
    await clusterPeers.open(cluster.listen);
    this.clusterPeers = clusterPeers;
    return clusterPeers;
  }
}

/**
 * Returns the host to advertise. `bind` is the address that the node listens on, and `before` the host that it had at
 * its last start. `hosts` are the machine's addresses.
 */
function guessHost(bind: string, before: string | undefined, hosts: readonly string[]): string {
  if (bind !== "0.0.0.0" && bind !== "::") return bind;
  // Keep the previous host, which another node has seen or the operator has chosen, unless it is an IP address that
  // this machine no longer has.
  const isStale = before !== undefined && /^[\d.]+$|:/.test(before) && !isLoopback(before) && !hosts.includes(before);
  if (before !== undefined && !isStale) return before;
  return hosts[0] ?? "127.0.0.1";
}

/**
 * Opens the temporary connections of a joining node: to the seed addresses that it was given, and from the seeds back to
 * it. Rejects with PORT_IN_USE or INVALID_CONFIGURATION.
 */
async function openJoiningLink(
  { machine, clock, random }: NodeContext,
  listen: PeerAddress,
  seeds: readonly PeerAddress[],
): Promise<{ readonly link: JoiningLink; close(): Promise<void> }> {
  // The cluster assigns the node's name, so until then the node connects under a unique temporary one.
  const name = newJoiningName(random);
  const control = new ControlChannel(name, { clock, random });
  let caller: PeerSelf | undefined;
  const transport = await machine.openLinks({
    self: { name, cluster: 0, node: 0 },
    listen,
    peers: new Map(seeds.map((seed) => [formatAddress(seed), seed])),
    onControl: (from, message) => control.receive(from, message),
    admit: (other) => {
      if (other.cluster !== 0) caller = other;
      return undefined;
    },
    acceptsAnyName: true,
  });
  control.attach(transport);
  const link: JoiningLink = {
    name,
    takeCaller: () => {
      const taken = caller;
      caller = undefined;
      return taken;
    },
    seeds: [...new Set(seeds.map(formatAddress))],
    send: (seed, message) => control.sendBootstrap(seed, message),
    onMessage: (handler) => control.receiveBootstrap(handler),
    problemOf: (seed) => {
      const peer = transport.peers().find((each) => each.name === seed);
      if (peer?.problem === undefined) return undefined;
      return { text: peer.problem.replaceAll(name, "this node"), isRefusal: peer.problemKind === "refused" };
    },
  };
  const close = async (): Promise<void> => {
    control.close();
    await transport.close();
  };
  return { link, close };
}
