/**
 * The log backend of an external-log node, which stores its log in etcd, ZooKeeper or PostgreSQL. It prepares the data
 * directory, connects to the service, and executes operators' requests.
 */
import { type ClusterNode, requireExternalLog, requireSameService, type ServiceMember } from "@quipu/cluster";
import {
  type Clock,
  type Disk,
  isServiceEngine,
  type KeyValueStore,
  QuipuError,
  type ServiceEngineName,
} from "@quipu/core";
import { fileMetadataStore, type MetadataStore } from "@quipu/log";
import type { ClusterAnswer, ClusterRequest } from "../api/cluster-requests.ts";
import type { Configuration } from "../config/settings.ts";
import { metadataDirectory } from "../data-directory/data-directory.ts";
import { servicePrefix, type ServiceEngines } from "./service-engines.ts";
import { switchEngine } from "./switch-engine.ts";

/** Returns the backend of an external-log node, or undefined if this is a single node or a node of a cluster. */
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

  /** The engine and its endpoints, for messages. */
  get place(): string {
    return `${this.#engine} at ${this.#service.endpoints?.join(",") ?? "?"}`;
  }

  /**
   * Prepares the data directory and connects to the service. Rejects with INVALID_CONFIGURATION if the directory
   * belongs to another kind of node, or to another service.
   */
  async open(
    disk: Disk,
    store: KeyValueStore,
    services: ServiceEngines,
    onFatal: (error: unknown) => void,
  ): Promise<ServiceMember> {
    if (!(await disk.exists(metadataDirectory))) await disk.makeDirectory(metadataDirectory);
    // Make the names of all directories created so far durable, including the store's, before anything in them is
    // relied on.
    await disk.syncDirectory(".");
    const metadata = await fileMetadataStore(disk, metadataDirectory, onFatal);
    this.#metadata = metadata;
    const backend = { engine: this.#engine, prefix: servicePrefix(this.#service) };
    await requireExternalLog(metadata);
    await requireSameService(metadata, store, backend);
    return { backend: { ...backend, metadata, service: await services.service(this.#engine) } };
  }

  /**
   * Executes an operator's request. These nodes form no cluster, so only a switch to another external service is
   * accepted.
   */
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
