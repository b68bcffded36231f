/**
 * Reads a cluster over HTTP as a source of backups. Each shard is read from a node that has a replica, preferably a
 * follower.
 */
import { type Chunks, type FollowedCluster, type OpenedState, readFrames } from "@quipu/backup";
import type { NodeStatus } from "@quipu/cluster";
import { type ErrorCode, hasCode, QuipuError } from "@quipu/core";
import {
  askCluster,
  type ClientEnvironment,
  clusterLogin,
  fetchStatus,
  openStream,
  requestDocument,
} from "../admin/endpoint.ts";

/** The idle timeout of a stream. A node that is silent this long will not send the rest. */
const silenceMsMax = 20_000;
/** The timeout of a request that nobody waits for. It delays the end of the process. */
const releaseMsMax = 2_000;

/** The first frame of a state. `keptLog` is the id under which the node keeps the log above it. */
type StateHead = Omit<OpenedState, "chunks" | "releaseLog"> & { readonly keptLog: string };

export class RemoteSource implements FollowedCluster {
  readonly endpoints: readonly string[];
  readonly #environment: ClientEnvironment;
  /** The id of the only cluster that this source may read, if there is one. */
  readonly #required: string | undefined;
  /**
   * The id of the cluster to read from: the one that {@link cluster} has named last. Every read carries it, because
   * from this machine, the address that a node reports may lead to a different cluster.
   */
  #cluster: string | undefined;
  /**
   * The node chosen for each shard. Log positions are the same on all nodes, but each node may have trimmed a different
   * amount.
   */
  readonly #nodes = new Map<number, string>();
  /** The node that failed last, by shard. It may be cut off from its cluster, so other nodes are tried first. */
  readonly #failed = new Map<number, string>();
  /** Reported addresses that did not work from this machine, as behind a port forward. They are tried last, the oldest first. */
  readonly #unreachable = new Set<string>();

  /** `endpoints` are HTTP addresses of nodes of the cluster. It is enough if one of them answers. */
  constructor(endpoints: readonly string[], environment: ClientEnvironment, cluster?: string) {
    this.endpoints = endpoints;
    this.#environment = clusterLogin(environment, endpoints);
    this.#required = cluster;
    this.#cluster = cluster;
  }

  /** Returns a source with the same endpoints that refuses to read from any cluster but this one. */
  ofCluster(cluster: string): RemoteSource {
    return new RemoteSource(this.endpoints, this.#environment, cluster);
  }

  async cluster(): ReturnType<FollowedCluster["cluster"]> {
    type Found = Awaited<ReturnType<FollowedCluster["cluster"]>>;
    const found = await this.#atAny(async (endpoint) => {
      const named = (await requestDocument(endpoint, "GET", "/v1/backup", this.#environment)) as Found;
      if (this.#required === undefined || named.cluster === this.#required) return named;
      const what = `${endpoint} belongs to cluster ${named.cluster}, not ${this.#required}`;
      throw new QuipuError("ABORTED", `${what}: it was restored, or it is a different node`);
    });
    if (found.cluster !== this.#cluster) this.#nodes.clear();
    this.#cluster = found.cluster;
    return found;
  }

  /** Returns the HTTP addresses of all nodes, by name. An address is undefined if the node has not reported it. */
  nodes(): Promise<ReadonlyMap<string, string | undefined>> {
    return this.#atAny(async (endpoint) => {
      const { cluster } = await fetchStatus(endpoint, this.#environment);
      if (cluster === null || cluster.nodes.length <= 1) return new Map([[cluster?.name ?? endpoint, endpoint]]);
      const joined = cluster.nodes.filter(({ member }) => member !== null);
      // The endpoint may be a load balancer, so it does not stand for the node that has answered.
      return new Map(joined.map((node) => [node.name, reportedAddressOf(node, endpoint)]));
    });
  }

  /** Resolves if the node that {@link nodes} has listed under `name` answers at this address. */
  async ping(address: string, name: string): Promise<void> {
    const identify = async (node: string): Promise<{ readonly id: string; readonly name: string }> => {
      const { lineage, cluster } = await fetchStatus(node, this.#environment);
      if (lineage?.id === undefined) throw new QuipuError("NOT_READY", "it is still starting");
      return { id: lineage.id, name: cluster?.name ?? node };
    };
    const [found, expected] = await Promise.all([identify(address), this.#atAny(identify)]);
    if (found.id !== expected.id) throw new QuipuError("ABORTED", `${address} leads to a different cluster`);
    if (found.name !== name) throw new QuipuError("ABORTED", `${address} leads to a different server`);
  }

  /** Tells the node at this address that the standby `by` replaces its cluster. */
  retire(address: string, cluster: string, by: string | undefined): Promise<unknown> {
    return askCluster(address, { type: "retire", cluster, by }, this.#environment);
  }

  async openState(shard: number, known: readonly string[]): Promise<OpenedState> {
    const frames = this.#frames(shard, `state?known=${known.join()}`);
    const { value: head } = await frames.next();
    if (head === undefined) throw new QuipuError("CONNECTION_LOST", `no data was received for shard ${shard}`);
    const { keptLog, ...state } = JSON.parse(Buffer.from(head).toString()) as StateHead;
    let keeper = this.#nodes.get(shard);
    const releaseLog = (): void => {
      if (keeper === undefined) return;
      const path = `/v1/backup/kept-logs/${keptLog}`;
      // If this fails, the node releases the log by itself.
      requestDocument(keeper, "DELETE", path, this.#environment, undefined, releaseMsMax).catch(() => undefined);
      keeper = undefined;
    };
    return { ...state, chunks: frames, releaseLog };
  }

  async *readLog(shard: number, after: number, pastMs: number): Chunks {
    yield* this.#frames(shard, `log?after=${after}&past=${pastMs}`);
  }

  async *readApplied(shard: number, after: number): Chunks {
    yield* this.#frames(shard, `log?after=${after}`);
  }

  async *#frames(shard: number, what: string): AsyncGenerator<Uint8Array, void> {
    const cluster = this.#cluster ?? (await this.cluster()).cluster;
    const { node, stream } = await this.#open(shard, `/v1/backup/shards/${shard}/${what}&cluster=${cluster}`);
    try {
      yield* readFrames(stream);
    } catch (error) {
      this.#forget(shard, node);
      throw error;
    }
  }

  /** Opens a stream at a node with the shard. If that node's reported address doesn't work, it tries the next node. */
  async #open(
    shard: number,
    path: string,
  ): Promise<{ readonly node: string; readonly stream: AsyncIterable<Uint8Array> }> {
    const tried = new Map<string, QuipuError>();
    for (;;) {
      const node = await this.#nodeOf(shard);
      const earlier = tried.get(node);
      if (earlier !== undefined) {
        this.#nodes.delete(shard);
        throw unreachableError(shard, [...tried.keys()], earlier);
      }
      this.#unreachable.delete(node);
      try {
        return { node, stream: await openStream(node, path, this.#environment, silenceMsMax) };
      } catch (error) {
        this.#forget(shard, node);
        if (this.endpoints.includes(node) || !hasCode(error, ...wrongAddressCodes)) throw error;
        this.#unreachable.add(node);
        tried.set(node, error);
      }
    }
  }

  /** Makes the next request choose a node again, because another one may have the shard by now. */
  #forget(shard: number, failed: string): void {
    this.#nodes.delete(shard);
    this.#failed.set(shard, failed);
  }

  async #nodeOf(shard: number): Promise<string> {
    const known = this.#nodes.get(shard);
    if (known !== undefined) return known;
    const failed = this.#failed.get(shard);
    const ask = async (endpoint: string): Promise<string> =>
      nodeFor(await fetchStatus(endpoint, this.#environment), shard, {
        endpoint,
        failed,
        unreachable: [...this.#unreachable],
      });
    const node = await this.#atAny(ask, failed);
    this.#nodes.set(shard, node);
    return node;
  }

  /** Tries the endpoints in turn until one answers, with `failed` last. If all fail, it rejects with the last error. */
  async #atAny<Result>(ask: (endpoint: string) => Promise<Result>, failed?: string): Promise<Result> {
    let last: unknown;
    for (const endpoint of this.endpoints.toSorted(
      (left, right) => Number(left === failed) - Number(right === failed),
    )) {
      try {
        return await ask(endpoint);
      } catch (error) {
        last = error;
      }
    }
    throw last;
  }
}

/** The errors of an address with no server, a certificate that doesn't fit, another cluster or another service. */
const wrongAddressCodes: readonly ErrorCode[] = [
  "CONNECTION_LOST",
  "INVALID_CONFIGURATION",
  "ABORTED",
  "UNAUTHENTICATED",
  "NOT_PERMITTED",
  "ORIGIN_REFUSED",
  "INVALID_ARGUMENT",
];

function unreachableError(shard: number, addresses: readonly string[], cause: QuipuError): QuipuError {
  const what = `cannot read shard ${shard} from ${addresses.join(" or ")}`;
  const why =
    cause.code === "CONNECTION_LOST" ? "this machine must be able to reach the HTTP port of each node" : cause.message;
  return new QuipuError(cause.code, `${what}: ${why}`, { outcome: "definite", cause });
}

/** The endpoint that reported a status, and the addresses to avoid. */
interface Choice {
  readonly endpoint: string;
  readonly failed: string | undefined;
  readonly unreachable: readonly string[];
}

type Cluster = NonNullable<NodeStatus["cluster"]>;

/** Chooses a node with a replica of the shard, and returns its HTTP address. */
function nodeFor({ cluster }: NodeStatus, shard: number, { endpoint, failed, unreachable }: Choice): string {
  const replicas = cluster?.shards.find((each) => each.shard === shard);
  if (cluster === null || replicas === undefined || cluster.nodes.length <= 1) return endpoint;
  // A node that is cut off reports all others as unreachable, so do not trust it after it has failed.
  const mayAnswer = cluster.nodes.filter(
    ({ name, isReady }) => replicas.replicas.includes(name) && (isReady || failed === endpoint),
  );
  const rank = (node: Cluster["nodes"][number]): number => {
    const address = addressOf(node, cluster, endpoint) ?? "";
    if (address === failed) return Number.MAX_SAFE_INTEGER;
    if (unreachable.includes(address)) return 3 + unreachable.indexOf(address);
    return node.isReady ? Number(node.name === replicas.leader) : 2;
  };
  const address = mayAnswer
    .toSorted((left, right) => rank(left) - rank(right))
    .map((node) => addressOf(node, cluster, endpoint))
    .find((each) => each !== undefined);
  if (address !== undefined) return address;
  throw new QuipuError("OVERLOADED", `no reachable node currently has shard ${shard}; see quipu status`);
}

function addressOf(node: Cluster["nodes"][number], cluster: Cluster, endpoint: string): string | undefined {
  return node.name === cluster.name ? endpoint : reportedAddressOf(node, endpoint);
}

function reportedAddressOf({ http }: Cluster["nodes"][number], endpoint: string): string | undefined {
  if (http === null) return undefined;
  return `${new URL(endpoint).protocol}//${http.host.includes(":") ? `[${http.host}]` : http.host}:${http.port}`;
}
