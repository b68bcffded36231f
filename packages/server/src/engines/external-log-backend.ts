/**
 * The home of a node in front of an etcd, a ZooKeeper or a PostgreSQL: what such a node needs of the data directory and of the service, and what
 * operators can ask of it.
 */
import { type ClusterNode, requireExternalLog, requireSameService, type ServiceMember } from "@quipu/cluster";
import { type Clock, type Disk, type KeyValueStore, QuipuError } from "@quipu/core";
import { fileMetadataStore, type MetadataStore } from "@quipu/log";
import type { ClusterAnswer, ClusterRequest } from "../api/cluster-requests.ts";
import { isServiceEngine, type ServiceEngineName } from "../config/engine-names.ts";
import type { Configuration } from "../config/settings.ts";
import { metadataDirectory } from "../data-directory/data-directory.ts";
import { servicePrefix, type ServiceEngines } from "./service-engines.ts";
import { switchEngine } from "./switch-engine.ts";

/** Undefined: the node has a log of its own, alone or in a cluster. */
export function externalLogBackendOf(configuration: Configuration): ExternalLogBackend | undefined {
  const { engine, cluster } = configuration;
  if (cluster !== undefined || engine === undefined || !isServiceEngine(engine)) return undefined;
  return new ExternalLogBackend(engine, configuration.service);
}

export class ExternalLogBackend {
  readonly #engine: ServiceEngineName;
  readonly #service: Configuration["service"];
  #metadata: MetadataStore | undefined;

  constructor(engine: ServiceEngineName, service: Configuration["service"]) {
    this.#engine = engine;
    this.#service = service;
  }

  /** For people. */
  get place(): string {
    return `${this.#engine} at ${this.#service.endpoints?.join(",") ?? "?"}`;
  }

  /** Rejects with INVALID_CONFIGURATION if the data directory belongs to another kind of node, or to another service. */
  async open(
    disk: Disk,
    store: KeyValueStore,
    services: ServiceEngines,
    onFatal: (error: unknown) => void,
  ): Promise<ServiceMember> {
    if (!(await disk.exists(metadataDirectory))) await disk.makeDirectory(metadataDirectory);
    // The names of all directories made so far (the store's too) are durable before anything in them counts.
    await disk.syncDirectory(".");
    const metadata = await fileMetadataStore(disk, metadataDirectory, onFatal);
    this.#metadata = metadata;
    const backend = { engine: this.#engine, prefix: servicePrefix(this.#service) };
    await requireExternalLog(metadata);
    await requireSameService(metadata, store, backend);
    return { backend: { ...backend, metadata, service: await services.service(this.#engine) } };
  }

  /** There is no cluster, but the log can move to another service. */
  async operate(node: ClusterNode, clock: Clock, request: ClusterRequest): Promise<ClusterAnswer> {
    if (request.type !== "switchEngine") {
      const what = "these nodes do not form a cluster: you can start and stop them at any time";
      throw new QuipuError("INVALID_ARGUMENT", what);
    }
    if (!isServiceEngine(request.engine)) {
      const what = `these nodes share one log in ${this.#engine}`;
      const how =
        "it can move to etcd, zookeeper or postgresql; for other engines, start a cluster (--cluster-secret-file)";
      throw new QuipuError("INVALID_ARGUMENT", `${what}: ${how}`);
    }
    return await switchEngine({ log: node.log, handler: node.handler, clock }, request);
  }

  async close(): Promise<void> {
    await this.#metadata?.close?.();
  }
}
