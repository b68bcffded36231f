/**
 * The log backend of an external-log node, which stores its log in etcd, ZooKeeper or PostgreSQL. It prepares the data
 * directory, and connects to the service.
 */
import { openExternalLogDirectory, type ServiceMember } from "@quipu/cluster";
import { type Disk, isServiceEngine, type ServiceEngineName } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { StateStore } from "@quipu/store";
import type { Configuration } from "../config/settings.ts";
import { type ServiceEngines, servicePrefix } from "./service-engines.ts";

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
  get location(): string {
    return `${this.#engine} at ${this.#service.endpoints?.join(",") ?? "?"}`;
  }

  /**
   * Prepares the data directory and connects to the service. Rejects with INVALID_CONFIGURATION if the directory
   * belongs to another kind of node, or to another service.
   */
  async open(
    disk: Disk,
    store: StateStore,
    services: ServiceEngines,
    onFatal: (error: unknown) => void,
  ): Promise<ServiceMember> {
    const backend = { engine: this.#engine, prefix: servicePrefix(this.#service) };
    const metadata = await openExternalLogDirectory(disk, store, backend, onFatal);
    this.#metadata = metadata;
    return { backend: { ...backend, metadata, service: await services.service(this.#engine) } };
  }

  async close(): Promise<void> {
    await this.#metadata?.close?.();
  }
}
