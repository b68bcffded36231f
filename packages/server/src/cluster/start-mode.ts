/**
 * Decides how a process becomes a node of a cluster, from its settings and its data directory:
 *
 *     no cluster settings            runs as a single node, which no other node can join
 *     a member's data directory      restarts as that member, which knows where its peers are
 *     --cluster-peers                bootstraps a cluster together with the other listed nodes
 *     --join                         joins the cluster of the node at that address
 *     only the cluster secret        bootstraps a cluster of one node, which others can join
 */
import {
  type ClusterMembership,
  joinCluster,
  type JoinClusterOptions,
  type KnownCluster,
  type KnownDirectory,
  prepareAlone,
  prepareCluster,
  readKnownDirectory,
  requireSameCluster,
} from "@quipu/cluster";
import { type Disk, formatAddress, type KeyValueStore, type PeerAddress, QuipuError } from "@quipu/core";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import type { Log } from "@quipu/platform/process/log";
import { featureLevelMax } from "@quipu/state";
import type { ClusterSettings, OwnClusterSettings } from "../config/cluster-settings.ts";
import { openJoiningLink } from "./joining-link.ts";
import { ClusterPeers, type ClusterPeersOptions } from "./cluster-peers.ts";
import { guessHost } from "./own-address.ts";

export interface StartModeOptions extends Omit<ClusterPeersOptions, "cluster" | "clock"> {
  /** Undefined for a single node. */
  readonly cluster: ClusterSettings | undefined;
  /** The value of --shards, or undefined if it was not given. */
  readonly shards: number | undefined;
  readonly ports: NodePorts;
  readonly log: Log;
  readonly onFatal: (error: unknown) => void;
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
  #own: OwnClusterSettings | undefined;
  #directory: KnownDirectory = { identity: undefined, name: undefined, cluster: undefined };

  constructor(options: StartModeOptions) {
    this.#options = options;
  }

  get name(): string {
    return this.#own?.name ?? this.#options.cluster?.name ?? firstName;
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
    const { cluster } = this.#options;
    if (cluster === undefined) return;
    this.#directory = await readKnownDirectory(disk);
    const own = this.#ownSettings(cluster);
    if (own !== undefined) await this.#open(own);
  }

  /** Bootstraps, joins or resumes the membership, and resolves when the node may start. It may wait for other nodes. */
  async enter(disk: Disk, store: KeyValueStore): Promise<ClusterMembership> {
    const { cluster, ports, onFatal, onWaiting, signal } = this.#options;
    const common = { disk, store, random: new CryptoRandom(), onFatal };
    if (cluster === undefined) return await prepareAlone(common);
    const options = { ...common, clock: ports.clock, onWaiting, signal };
    const { clusterPeers } = this;
    if (clusterPeers === undefined) return await this.#join(cluster, options);
    await this.#checkSeeds(cluster, options);
    return await prepareCluster({ ...options, link: clusterPeers.bootstrapLink });
  }

  async #join(
    cluster: ClusterSettings,
    options: Omit<JoinClusterOptions, "link" | "request">,
  ): Promise<ClusterMembership> {
    const { cluster: before, name } = this.#directory;
    const remembered = before?.nodes.filter((node) => node.name !== before.name) ?? [];
    const joining = await openJoiningLink({
      ...this.#forLinks,
      settings: cluster,
      seeds: [...cluster.join, ...remembered],
    });
    try {
      const request = {
        name: cluster.name ?? name ?? null,
        host: cluster.advertise?.host ?? null,
        port: cluster.advertise?.port ?? cluster.listen.port,
        labels: cluster.labels,
        featureLevelMax,
        shards: this.#options.shards ?? null,
        settings: this.#options.settings?.forJoining,
      };
      const { membership, known } = await joinCluster({ ...options, link: joining.link, request });
      await joining.close();
      await this.#open(this.#settingsOf(cluster, known.name, known));
      return membership;
    } finally {
      await joining.close();
    }
  }

  /** Checks that the --join addresses belong to the same cluster as the data directory. */
  async #checkSeeds(cluster: ClusterSettings, options: Omit<JoinClusterOptions, "link" | "request">): Promise<void> {
    const { identity, cluster: known } = this.#directory;
    const addresses = known?.nodes.map(formatAddress) ?? [];
    const isKnown = cluster.join.some((seed) => addresses.includes(formatAddress(seed)));
    if (identity === undefined || cluster.join.length === 0 || isKnown) return;
    // Listen on a temporary port, since the peer port is in use for the connections to the known nodes.
    const settings = { ...cluster, listen: { host: "127.0.0.1", port: 0 } };
    const asking = await openJoiningLink({ ...this.#forLinks, settings, seeds: cluster.join });
    try {
      await requireSameCluster({ ...options, link: asking.link }, this.name, identity.cluster);
    } finally {
      await asking.close();
    }
  }

  get #forLinks(): Pick<Parameters<typeof openJoiningLink>[0], "clock" | "log" | "random"> {
    const { ports, log } = this.#options;
    return { clock: ports.clock, log, random: new CryptoRandom() };
  }

  /**
   * Combines the settings with what the data directory knows. Returns undefined if the node has to join its cluster
   * first.
   */
  #ownSettings(cluster: ClusterSettings): OwnClusterSettings | undefined {
    const { identity, cluster: known, name } = this.#directory;
    const hasList = cluster.peers.size > 0;
    if (identity === undefined && !hasList && (cluster.join.length > 0 || known !== undefined)) return undefined;
    const isAlone = identity?.initialMembers.length === 1 && (known?.nodes.length ?? 1) === 1;
    if (isAlone && !hasList && cluster.join.length > 0) {
      const advice = "Start this node with an empty --data, or without --join, and let the other nodes join it";
      throw refuse(`the data directory has counters of its own, which would be lost in another cluster. ${advice}`);
    }
    if (name !== undefined && cluster.name !== undefined && name !== cluster.name) {
      const text = `the data directory is that of ${name}, not of ${cluster.name}`;
      throw refuse(`${text}: start it with --name ${name}, or use another --data`);
    }
    return this.#settingsOf(cluster, name ?? cluster.name ?? firstName, known);
  }

  #settingsOf(cluster: ClusterSettings, name: string, known: KnownCluster | undefined): OwnClusterSettings {
    const { listen, secret, tls, labels } = cluster;
    const before = known?.nodes.find((node) => node.name === name)?.host;
    const own = cluster.advertise ?? { host: guessHost(listen.host, before), port: listen.port };
    const nodes = known?.nodes.map(({ name: each, host, port }) => [each, { host, port }] as const) ?? [];
    const peers = new Map([...nodes, ...cluster.peers, [name, own] as const]);
    const initialMembers = cluster.peers.size > 0 ? [...cluster.peers.keys()].sort() : [name];
    return { name, peers, initialMembers, listen, secret, tls, labels };
  }

  async #open(own: OwnClusterSettings): Promise<void> {
    this.#own = own;
    const clusterPeers = new ClusterPeers({ ...this.#options, cluster: own, clock: this.#options.ports.clock });
    await clusterPeers.open();
    this.clusterPeers = clusterPeers;
  }
}
