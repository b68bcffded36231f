/**
 * The engines that store the log in an external service: etcd, ZooKeeper and PostgreSQL. Their client code is loaded
 * only when it is needed. The chain of the log stores where a segment is (endpoints, prefix, name of the log). User,
 * password and certificates are settings of each node, and so are the endpoints of a service that has moved since the
 * chain was written.
 *
 * Clients of a server may request a switch, so a request alone must never send the log or a password to a foreign
 * server: the log moves only to services in the node's own settings, and the node sends user and password only to
 * those.
 */
import type { NodeStatus } from "@quipu/cluster";
import { type Clock, type EngineName, QuipuError, type Random, type ServiceEngineName } from "@quipu/core";
import { externalEngine, type ExternalService, type Loglet, type LogletEngine } from "@quipu/log";
import type { Replication } from "@quipu/log-postgresql";
import type { Log } from "@quipu/platform/process/log";
import type { ControllerMonitor } from "@quipu/shard";
import { z } from "zod";
import { amongOwn, endpointExamples, endpointsOf, type ServiceSettings } from "../config/service-settings.ts";

/** The part of a switch request that describes the service. */
export interface EngineRequest {
  readonly endpoints?: readonly string[] | undefined;
  readonly prefix?: string | undefined;
}

export interface ServiceEnginesOptions {
  readonly settings: ServiceSettings;
  /**
   * The engine that this node was started with, to which `settings.endpoints` belongs. If undefined, the endpoints are
   * used for any service.
   */
  readonly engine: EngineName | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
  /** Returns the limits on the use of etcd that are in effect. Without them, those of `@quipu/log-etcd` apply. */
  readonly etcd?: () => { readonly quotaBytes: number; readonly compactAfterMs: number } | undefined;
  /** The owner of the logs: see `ExternalEngineOptions`. */
  readonly owner?: string | undefined;
  /**
   * The node's data directory, where it stores the marks of logs in PostgreSQL. If undefined, the marks are lost when
   * the node stops.
   */
  readonly directory?: string;
}

/** The default of the setting `engine-prefix`. */
const prefixDefault = "/quipu";

/** Removes trailing slashes, which do not change the meaning of a prefix. */
function trimmed(prefix: string): string {
  return prefix.replace(/\/+$/, "");
}

const locationSchema: z.ZodType<Location> = z.object({
  endpoints: z.array(z.string()).min(1),
  prefix: z.string(),
  log: z.string().optional(),
});

/** The location of a segment, as stored in the chain. */
interface Location {
  readonly endpoints: readonly string[];
  readonly prefix: string;
  readonly log?: string | undefined;
}

interface OpenService {
  readonly service: ExternalService;
  readonly engine: LogletEngine<Loglet>;
}

export class ServiceEngines {
  readonly #options: ServiceEnginesOptions;
  /** The open connections, by engine, endpoints and prefix. */
  readonly #open: Map<string, Promise<OpenService>> = new Map();
  /** The location of the newest segment in the chain, by engine. */
  readonly #newest: Map<ServiceEngineName, Location> = new Map();

  /** Set while PostgreSQL may have only one copy of each change. */
  #warning: string | undefined;

  constructor(options: ServiceEnginesOptions) {
    this.#options = options;
  }

  /** The external engines, to be added to the node's table of engines. */
  get engines(): Readonly<Record<ServiceEngineName, LogletEngine>> {
    return {
      etcd: this.#engine("etcd"),
      zookeeper: this.#engine("zookeeper"),
      postgresql: this.#engine("postgresql"),
    };
  }

  /** Returns a notice for operators about the service that stores the log, if there is one. */
  noticeOf(engine: string): Pick<NodeStatus, "notice"> {
    return engine === "postgresql" && this.#warning !== undefined ? { notice: this.#warning } : {};
  }

  /** Connects to the service in this node's own settings. */
  async service(name: ServiceEngineName): Promise<ExternalService> {
    return (await this.#at(name, this.#locationOf(name, {}))).service;
  }

  async close(): Promise<void> {
    for (const opening of this.#open.values()) {
      const opened = await opening.catch(() => undefined);
      await opened?.service.close();
    }
  }

  #engine(name: ServiceEngineName): LogletEngine {
    return {
      prepare: async (request) => {
        // Without a request, the log stays in the same service and continues in a new segment.
        const newest = request === undefined ? this.#newest.get(name) : undefined;
        const location =
          newest ?? this.#locationOf(name, request === undefined ? {} : (JSON.parse(request) as EngineRequest));
        const { engine } = await this.#at(name, location);
        const { log } = JSON.parse(await engine.prepare()) as { readonly log: string };
        return JSON.stringify({ ...location, log });
      },
      open: (parameters) => {
        this.#newest.set(name, decodeLocation(name, parameters));
        return this.#where(name, parameters, (engine, log) => engine.open(log));
      },
      discard: (parameters) => this.#where(name, parameters, (engine, log) => engine.discard(log)),
    };
  }

  /**
   * Runs `action` at the location in the chain. If that fails, tries this node's own endpoints, because the service may
   * have moved.
   */
  async #where<Result>(
    name: ServiceEngineName,
    parameters: string,
    action: (engine: LogletEngine<Loglet>, log: string) => Promise<Result>,
  ): Promise<Result> {
    const location = decodeLocation(name, parameters);
    const log = JSON.stringify({ log: location.log });
    try {
      return await action((await this.#at(name, location)).engine, log);
    } catch (error) {
      const own = this.#own(name, location);
      if (own === undefined || !(error instanceof QuipuError)) throw error;
      // That failed too: report the first error.
      return await action((await this.#at(name, own)).engine, log).catch(() => Promise.reject(error));
    }
  }

  /**
   * Returns the location with the same prefix at this node's own endpoints. Undefined if there is none that differs
   * from `location`.
   */
  #own(name: ServiceEngineName, location: Location): Location | undefined {
    if (this.#ownEndpoints(name) === undefined) return undefined;
    const own = this.#locationOf(name, {});
    return own.prefix === location.prefix && own.endpoints.join() !== location.endpoints.join() ? own : undefined;
  }

  #locationOf(name: ServiceEngineName, { endpoints, prefix }: EngineRequest): Location {
    const own = this.#ownEndpoints(name);
    const where = own === undefined || endpoints === undefined ? own : amongOwn(own, endpoints);
    if (where === undefined) {
      const what =
        own === undefined
          ? `this node has no ${name} endpoints in its settings`
          : `${endpoints?.join(",")} is not in the settings of this node`;
      const how = `start every node with --${name}-endpoints ${endpointExamples[name]},... (or QUIPU_${name.toUpperCase()}_ENDPOINTS)`;
      throw new QuipuError(
        "INVALID_ARGUMENT",
        `${what}, and the log can only move to services in the settings: ${how}`,
      );
    }
    return { endpoints: where, prefix: trimmed(prefix ?? this.#options.settings.prefix ?? prefixDefault) };
  }

  #ownEndpoints(name: ServiceEngineName): readonly string[] | undefined {
    return endpointsOf(name, this.#options.settings, this.#options.engine);
  }

  /**
   * Returns the node's settings for a service at `endpoints`. User and password are left out unless the settings
   * contain these endpoints.
   */
  #settingsAt(name: ServiceEngineName, endpoints: readonly string[]): ServiceSettings {
    const { settings, log } = this.#options;
    const own = this.#ownEndpoints(name);
    const hasPassword = settings.user !== undefined || settings.password !== undefined;
    if (!hasPassword || (own !== undefined && amongOwn(own, endpoints) !== undefined)) return settings;
    log.warn(
      { endpoints },
      `the log is in a ${name} that is not in this node's settings, so the node sends it no password; add it to --${name}-endpoints`,
    );
    return { ...settings, user: undefined, password: undefined };
  }

  #at(name: ServiceEngineName, { endpoints, prefix }: Location): Promise<OpenService> {
    const key = JSON.stringify([name, endpoints, prefix]);
    const known = this.#open.get(key);
    if (known !== undefined) return known;
    const opening = this.#connect(name, endpoints, prefix);
    this.#open.set(key, opening);
    opening.catch(() => this.#open.delete(key));
    return opening;
  }

  async #connect(name: ServiceEngineName, endpoints: readonly string[], prefix: string): Promise<OpenService> {
    const { clock, random, log, owner } = this.#options;
    const connect = { etcd, zookeeper: zooKeeper, postgresql }[name];
    const onReplication = ({ isWarning, text }: Replication): void =>
      void (this.#warning = isWarning ? text : undefined);
    const settings = this.#settingsAt(name, endpoints);
    const service = await connect({ ...this.#options, settings, endpoints, prefix, onReplication });
    log.info({ service: service.description }, `the log uses ${name}`);
    const onDamage = (error: QuipuError): void =>
      log.error({ error: error.message }, "the log in the service is damaged");
    return {
      service,
      engine: externalEngine({ service, clock, random, onDamage, ...(owner === undefined ? {} : { owner }) }),
    };
  }
}

interface ConnectOptions extends ServiceEnginesOptions, Pick<Location, "endpoints" | "prefix"> {
  readonly onReplication: (replication: Replication) => void;
}

async function etcd(options: ConnectOptions): Promise<ExternalService> {
  const { endpoints, prefix, clock, log, etcd: presentLimits } = options;
  const { user, tls } = options.settings;
  const health = options.monitor?.healthOf("etcd quota");
  const { etcdService } = await import("@quipu/log-etcd");
  return etcdService({
    endpoints: endpoints.map((each) =>
      each.includes("://") ? each : `${tls === undefined ? "http" : "https"}://${each}`,
    ),
    prefix: prefix.endsWith("/") ? prefix : `${prefix}/`,
    clock,
    presentLimits: () => presentLimits?.(),
    ...(user === undefined ? {} : { user }),
    ...(tls === undefined ? {} : { tls: () => ({ ca: tls.ca, cert: tls.certificate, key: tls.key }) }),
    onRefusal: (error) => health?.failed(error.message, 0),
    onPressure: (pressure) => {
      if (pressure.level === "ok") log.info({ ...pressure }, "etcd has room again");
      else
        log.warn({ ...pressure }, pressure.level === "full" ? "etcd is full: writes are refused" : "etcd is half full");
    },
  });
}

async function zooKeeper({ settings: { user, tls }, endpoints, prefix }: ConnectOptions): Promise<ExternalService> {
  if (tls !== undefined) throw new QuipuError("INVALID_CONFIGURATION", "TLS to ZooKeeper is not supported");
  const { zooKeeperService } = await import("@quipu/log-zookeeper");
  return zooKeeperService({
    endpoints: endpoints.map((each) => each.replace(/^[a-z]+:\/\//, "")),
    prefix: prefix.replace(/\/$/, ""),
    ...(user === undefined ? {} : { credentials: { user: user.name, password: user.password } }),
  });
}

async function postgresql(options: ConnectOptions): Promise<ExternalService> {
  const { endpoints, prefix, clock, log, directory, onReplication } = options;
  const { user, password = user?.password, tls } = options.settings;
  const { LogMarks, postgresqlService } = await import("@quipu/log-postgresql");
  return postgresqlService({
    endpoints,
    // The default prefix starts with a slash, because etcd and ZooKeeper need a path.
    schema: prefix.replace(/^\//, ""),
    clock,
    ...(password === undefined ? {} : { user: { name: user?.name, password } }),
    ...(tls === undefined ? {} : { tls: () => ({ ca: tls.ca, cert: tls.certificate, key: tls.key }) }),
    ...(directory === undefined ? {} : { marks: new LogMarks(directory, log) }),
    onReplication: (replication) => {
      onReplication(replication);
      log[replication.isWarning ? "warn" : "info"]({ endpoints }, replication.text);
    },
  });
}

function decodeLocation(name: string, parameters: string): Location {
  try {
    return locationSchema.parse(JSON.parse(parameters));
  } catch (cause) {
    throw new QuipuError("LOG_CORRUPT", `the chain contains no valid location of ${name}: ${parameters}`, { cause });
  }
}
