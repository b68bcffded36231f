/**
 * How a process becomes a node of its cluster. Its settings and its data directory decide:
 *
 *   no settings of a cluster          alone, and no other node can join
 *   the directory is a member's    the same member, which knows where the others are
 *   --cluster-peers                   creates a cluster together with the others in the list
 *   --join                         joins the cluster of the node at that address
 *   only the secret                creates a cluster of one node, which others can join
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
import { type Disk, type KeyValueStore, QuipuError } from "@quipu/core";
import type { PeerAddress } from "@quipu/platform/peers/peer-status";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import type { Log } from "@quipu/platform/process/log";
import { featureLevelMax } from "@quipu/state";
import { type ClusterSettings, formatAddress, type OwnClusterSettings } from "../config/cluster-settings.ts";
import { openJoiningLink } from "./joining-link.ts";
import { ClusterPeers, type ClusterPeersOptions } from "./cluster-peers.ts";
import { guessHost } from "./own-address.ts";

export interface StartModeOptions extends Omit<ClusterPeersOptions, "cluster" | "clock"> {
  /** Undefined: the node is alone. */
  readonly cluster: ClusterSettings | undefined;
  /** --shards; undefined: not given. */
  readonly shards: number | undefined;
  readonly ports: NodePorts;
  readonly log: Log;
  readonly onFatal: (error: unknown) => void;
  /** What is waited for is given up. */
  readonly signal: { readonly isStopped: boolean };
}

/** Of the first node of a cluster, if it was given no name. */
const firstName = "n1";

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}

export class StartMode {
  /** Undefined: the node is alone, or has not joined its cluster yet. */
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

  /** Peer addresses of the nodes that it knows at its start. */
  get listed(): ReadonlyMap<string, PeerAddress | undefined> {
    return this.#own?.peers ?? new Map([[this.name, undefined]]);
  }

  /** It creates a cluster with other nodes: its log needs an engine of several nodes from the beginning. */
  get bootstrapsWithOthers(): boolean {
    return (this.#own?.initialMembers.length ?? 0) > 1;
  }

  /** Connects to the other nodes, if it knows who they are. Needs only the lock of the directory. */
  async begin(disk: Disk): Promise<void> {
    const { cluster } = this.#options;
    if (cluster === undefined) return;
    this.#directory = await readKnownDirectory(disk);
    const own = this.#ownSettings(cluster);
    if (own !== undefined) await this.#open(own);
  }

  /** Resolves when the node may start as a member of its cluster. May wait for other nodes. */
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

  /** The settings may name nodes of another cluster than the data directory. */
  async #checkSeeds(cluster: ClusterSettings, options: Omit<JoinClusterOptions, "link" | "request">): Promise<void> {
    const { identity, cluster: known } = this.#directory;
    const addresses = known?.nodes.map(formatAddress) ?? [];
    const isKnown = cluster.join.some((seed) => addresses.includes(formatAddress(seed)));
    if (identity === undefined || cluster.join.length === 0 || isKnown) return;
    // The peer port is in use by the connections to the known nodes.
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

  /** Undefined: the node has to join its cluster first. */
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
