/**
 * The nodes behind a gateway. The gateway finds them through the cluster's status, asks each whether it is ready, and
 * chooses one with a {@link Balancer}. A node that refuses a connection is not used again until it reports that it is
 * ready.
 */
import { featureLevelOfChoice, type NodeStatus } from "@quipu/cluster";
import {
  type Clock,
  ClusterPin,
  hasCode,
  lineageHeader,
  messageOf,
  parseLineage,
  QuipuError,
  type Random,
} from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { RareWarning } from "@quipu/platform/process/rare-warning";
import type { ClientTls } from "@quipu/platform/tls/tls-listener";
import { Balancer, type BalancerName } from "@quipu/routing";
import { Controller } from "@quipu/shard";
import { fetchStatus } from "quipudb/admin/endpoint";
import { type NodeAddresses, nodesIn, requireCluster, urlOf, withoutParameters } from "./discovery.ts";
import { discoveryMs, probeMs, probeTimeoutMs } from "./limits.ts";

export interface GatewayNodesOptions {
  /** Called after each check of all nodes. */
  readonly onUpdate?: () => void;
  /** HTTP addresses of some nodes; the gateway finds the others. */
  readonly endpoints: readonly string[];
  readonly policy: BalancerName;
  /** The weights for `weighted` and the zones for `locality`, by node name. */
  readonly weights?: ReadonlyMap<string, number>;
  readonly zones?: ReadonlyMap<string, string>;
  /** Zone of the gateway itself. */
  readonly zone?: string | undefined;
  /** The token with which the gateway reads the cluster's status. Clients send their own tokens. */
  readonly token?: string | undefined;
  /** If true, only nodes that require a token are used, because the gateway accepts connections from other machines. */
  readonly mustRequireToken: boolean;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
}

export interface GatewayNode {
  readonly name: string;
  /** Index in the balancer. */
  readonly index: number;
  addresses: NodeAddresses;
  isReady: boolean;
  /** The monotonic time in milliseconds at which the node became not ready. */
  unreadySinceMs: number;
}

export class GatewayNodes {
  /** The feature level of the cluster. Undefined until a node has told it. */
  featureLevel: number | undefined;
  /** The cluster that the gateway serves. */
  readonly pin: ClusterPin;
  readonly #options: GatewayNodesOptions;
  /** The endpoints that have answered as standbys. */
  readonly #standbys = new Set<string>();
  readonly #balancer: Balancer;
  readonly #nodes = new Map<string, GatewayNode>();
  readonly #refused = new Set<string>();
  readonly #tokenRefused: RareWarning;
  #loop: readonly Controller[] = [];

  constructor(options: GatewayNodesOptions) {
    this.#options = { ...options, endpoints: options.endpoints.map(withoutParameters) };
    this.pin = ClusterPin.ofAddresses(options.endpoints);
    this.pin.onMove(() => {
      for (const node of this.all) this.#setReady(node, false, "its cluster has a successor");
    });
    const { policy, random, zone, log, clock } = options;
    const refused =
      "a node rejected QUIPU_TOKEN, so the gateway cannot discover new nodes: restart it with a valid token";
    this.#tokenRefused = new RareWarning(log, clock, refused);
    this.#balancer = new Balancer({ policy, random, zone });
  }

  get all(): readonly GatewayNode[] {
    return [...this.#nodes.values()];
  }

  /**
   * Checks the nodes once, and then periodically. Resolves even if no node answers yet. Rejects if waiting cannot help:
   * a node refuses the token, or does not require one although the gateway accepts other machines.
   */
  async start(): Promise<void> {
    await this.#discover(true);
    await this.#probeAll();
    const { clock, random } = this.#options;
    this.#loop = [
      new Controller(
        { clock, random },
        { name: "discovery", intervalMs: discoveryMs, reconcile: () => this.#discover(false) },
      ),
      new Controller({ clock, random }, { name: "probes", intervalMs: probeMs, reconcile: () => this.#probeAll() }),
    ];
  }

  /** Does not wait for a check in progress, which may be waiting for a dead node. */
  close(): void {
    for (const controller of this.#loop) void controller.close();
  }

  /**
   * Chooses a node for a new connection or request, but none of `tried`. The caller reports the result with
   * {@link finished}.
   */
  take(tried: ReadonlySet<GatewayNode>): GatewayNode | undefined {
    const nodes = this.all;
    const triedIndexes = new Set([...tried].map(({ index }) => index));
    const index = this.#balancer.pick(this.#options.clock.monotonicMs(), (each) => !triedIndexes.has(each));
    const node = nodes.find((each) => each.index === index);
    if (node !== undefined) this.#balancer.started(node.index);
    return node;
  }

  /** Like {@link take}, but chooses the same node each time, as long as that node is ready. */
  takeSame(tried: ReadonlySet<GatewayNode>): GatewayNode | undefined {
    const ready = this.all.filter((node) => node.isReady && !tried.has(node));
    const [node] = ready.toSorted((left, right) => (left.name < right.name ? -1 : 1));
    if (node === undefined) return this.take(tried);
    this.#balancer.started(node.index);
    return node;
  }

  /** Reports that the node has accepted a connection. The connection counts as load until {@link finished}. */
  joined(node: GatewayNode, connectMs: number): void {
    this.finished(node, "succeeded", connectMs);
    this.#balancer.started(node.index);
  }

  finished(node: GatewayNode, result: "succeeded" | "failed", latencyMs?: number): void {
    this.#balancer.finished(node.index, result, latencyMs, this.#options.clock.monotonicMs());
  }

  /** Reports that the node accepts no connections, so that the next clients do not try it. */
  unreachable(node: GatewayNode): void {
    this.#setReady(node, false, "it is not accepting connections");
  }

  // Discovery

  async #discover(isFirst: boolean): Promise<void> {
    const ready = this.all.filter(({ isReady }) => isReady).map(({ addresses }) => urlOf(addresses));
    for (const endpoint of [...ready, ...this.#options.endpoints]) {
      try {
        const { token } = this.#options;
        const status = await fetchStatus(endpoint, token === undefined ? {} : { QUIPU_TOKEN: token });
        requireCluster(this.pin, endpoint, status);
        // A node that waits for a cluster does not even know its name.
        if (status.cluster?.id === null) continue;
        if (status.follows !== undefined && this.#waitsForPromotion(endpoint)) continue;
        this.featureLevel = featureLevelOf(status) ?? this.featureLevel;
        for (const addresses of nodesIn(status, endpoint)) await this.#add(addresses, isFirst);
        // The first time, ask all configured endpoints: each node knows best under which address this process reaches
        // it.
        if (!isFirst) return;
      } catch (error) {
        if (isFirst && error instanceof QuipuError && error.code !== "CONNECTION_LOST") throw error;
        const fields = { endpoint, error: messageOf(error) };
        const text = "could not read the cluster status from a node; retrying";
        const isRefused = hasCode(error, "UNAUTHENTICATED");
        if (isRefused) this.#tokenRefused.warn(fields);
        else if (isFirst) this.#options.log.warn(fields, text);
        else this.#options.log.debug(fields, text);
      }
    }
  }

  /** A standby refuses changes, so it is used only by a gateway that was given nothing but standbys. */
  #waitsForPromotion(standby: string): boolean {
    this.#standbys.add(standby);
    return !this.#options.endpoints.every((each) => this.#standbys.has(each));
  }

  async #add(addresses: NodeAddresses, isFirst: boolean): Promise<void> {
    const { name } = addresses;
    const known = this.#nodes.get(name);
    if (known !== undefined) {
      // The node may have moved to another port or machine.
      if (!known.isReady) known.addresses = addresses;
      return;
    }
    const { mustRequireToken, weights, zones, clock, log } = this.#options;
    const guard = mustRequireToken ? await requiredBy(addresses) : "a token";
    if (guard === "unknown") return;
    if (guard === "none") {
      const text = `${name} at ${urlOf(addresses)} requires no token, but this gateway accepts connections from other machines`;
      if (isFirst)
        throw new QuipuError(
          "PUBLIC_BIND_REFUSED",
          `${text}: start the nodes with --admin-secret-file, or --bind 127.0.0.1`,
        );
      if (!this.#refused.has(name)) log.error({ node: name }, `${text}; the gateway does not use this node`);
      this.#refused.add(name);
      return;
    }
    const index = this.#balancer.add({ weight: weights?.get(name) ?? 1, zone: zones?.get(name) });
    const nowMs = clock.monotonicMs();
    // Nodes found at the gateway's start are probably warm. Later ones get their load gradually, once they are ready.
    if (!isFirst) this.#balancer.setUp(index, false, nowMs);
    this.#nodes.set(name, { name, index, addresses, isReady: isFirst, unreadySinceMs: nowMs });
    log.info({ node: name, resp: addresses.resp, http: addresses.http }, "discovered a node");
  }

  // Health checks

  async #probeAll(): Promise<void> {
    await Promise.all(this.all.map((node) => this.#probe(node)));
    this.#options.onUpdate?.();
  }

  async #probe(node: GatewayNode): Promise<void> {
    const { clock } = this.#options;
    const startedMs = clock.monotonicMs();
    this.#balancer.started(node.index);
    const problem = await readiness(node.addresses, this.pin);
    const isReady = problem === undefined;
    // Probes also update the latency statistics, even of nodes that get no requests.
    this.finished(node, isReady ? "succeeded" : "failed", clock.monotonicMs() - startedMs);
    this.#setReady(node, isReady, problem ?? "");
  }

  #setReady(node: GatewayNode, isReady: boolean, why: string): void {
    if (node.isReady === isReady) return;
    const nowMs = this.#options.clock.monotonicMs();
    node.isReady = isReady;
    if (!isReady) node.unreadySinceMs = nowMs;
    this.#balancer.setUp(node.index, isReady, nowMs);
    if (isReady) this.#options.log.info({ node: node.name }, "a node is ready");
    else this.#options.log.warn({ node: node.name, why }, "a node is not ready and receives no requests");
  }
}

function featureLevelOf({ cluster, follows }: NodeStatus): number | null | undefined {
  if (follows === undefined) return cluster?.featureLevel;
  // A standby that tells no level is too old for a later one.
  return follows.featureLevel === undefined ? featureLevelOfChoice - 1 : follows.featureLevel;
}

/** Returns undefined if the node is ready, otherwise the reason. */
async function readiness(addresses: NodeAddresses, pin: ClusterPin): Promise<string | undefined> {
  try {
    const response = await fetch(`${urlOf(addresses)}/readyz`, { signal: AbortSignal.timeout(probeTimeoutMs) });
    await response.arrayBuffer();
    if (!response.ok) return `it returned ${response.status}`;
    return pin.check("it", parseLineage(response.headers.get(lineageHeader) ?? ""));
  } catch {
    return "it is not responding";
  }
}

/** Finds out if the node requires a token, by sending a request without one. */
async function requiredBy(addresses: NodeAddresses): Promise<"a token" | "none" | "unknown"> {
  try {
    await fetchStatus(urlOf(addresses), {});
    return "none";
  } catch (error) {
    return hasCode(error, "UNAUTHENTICATED") ? "a token" : "unknown";
  }
}

/** The options of the proxies that pass clients on to these nodes. */
export interface ProxyOptions {
  readonly nodes: GatewayNodes;
  readonly clock: Clock;
  readonly log: Log;
  readonly connectionsMax?: number;
  /** If set, clients of the gateway have to use TLS. */
  readonly tls?: ClientTls | undefined;
}
