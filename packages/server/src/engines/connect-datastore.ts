/** Connects to a datastore: etcd, ZooKeeper or PostgreSQL. The client code of each is loaded only when it is needed. */
import type { Clock } from "@quipu/core";
import type { ExternalService, MarkStore } from "@quipu/log";
import type { EtcdLimits } from "@quipu/log-etcd";
import type { Log } from "@quipu/platform/process/log";
import type { ControllerMonitor } from "@quipu/shard";
import type { ServiceSettings } from "../config/datastore-url.ts";

export interface ConnectOptions {
  readonly settings: Omit<ServiceSettings, "login"> & {
    readonly login:
      | { readonly name: string | undefined; readonly passwords: { readonly values: readonly string[] } }
      | undefined;
  };
  readonly clock: Clock;
  readonly log: Log;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
  /** Returns the limits on the use of etcd that are in effect. Without them, those of `@quipu/log-etcd` apply. */
  readonly etcd?: () => EtcdLimits | undefined;
  /** True if this is no node. Only nodes compact etcd, because only they know the cluster's settings. */
  readonly isTool?: boolean;
  /** PostgreSQL checks its logs against these itself. If undefined, the marks are lost when the process stops. */
  readonly marks?: MarkStore;
  /** True if the operator says that the storage below PostgreSQL is replicated. */
  readonly isStorageReplicated?: boolean;
  /** Gets a warning while PostgreSQL may have only one copy of each change, and undefined when that is over. */
  readonly onNotice?: (notice: string | undefined) => void;
}

/** Sends no request yet, so it resolves even if the datastore is away. The caller closes the result. */
export async function connectDatastore(options: ConnectOptions): Promise<ExternalService> {
  const { engine, prefix = "/quipu" } = options.settings;
  const service = await { etcd, zookeeper: zooKeeper, postgresql }[engine](options, prefix.replace(/\/+$/, ""));
  options.log.info({ service: service.description }, `the datastore is ${engine}`);
  return service;
}

async function etcd(options: ConnectOptions, prefix: string): Promise<ExternalService> {
  const { clock, log, etcd: limits, isTool = false } = options;
  const { endpoints, login, tls, allowsDataLoss = false } = options.settings;
  const health = options.monitor?.healthOf("etcd quota");
  const { EtcdService } = await import("@quipu/log-etcd");
  return new EtcdService({
    endpoints: endpoints.map((each) => `${tls === undefined ? "http" : "https"}://${each}`),
    prefix: `${prefix}/`,
    clock,
    limits: () => limits?.() ?? {},
    isMaintaining: !isTool,
    allowsDataLoss,
    ...(login?.name === undefined ? {} : { user: { name: login.name, passwords: () => login.passwords.values } }),
    ...(tls === undefined ? {} : { tls: () => ({ ca: tls.ca, cert: tls.certificate, key: tls.key }) }),
    onProblem: (text) => health?.failed(text, 0, true),
    onPressure: (pressure) => {
      if (pressure.level === "ok") log.info({ ...pressure }, "etcd has free space again");
      else
        log.warn(
          { ...pressure },
          pressure.level === "full" ? "etcd is full; writes are rejected" : "etcd is half full",
        );
    },
  });
}

async function zooKeeper(
  { settings: { endpoints, login, tls, allowsDataLoss = false } }: ConnectOptions,
  prefix: string,
): Promise<ExternalService> {
  const { ZooKeeperService } = await import("@quipu/log-zookeeper");
  return new ZooKeeperService({
    endpoints,
    prefix,
    allowsDataLoss,
    tls: tls && (() => ({ ca: tls.ca, cert: tls.certificate, key: tls.key })),
    ...(login?.name === undefined
      ? {}
      : { credentials: { user: login.name, password: login.passwords.values[0] ?? "" } }),
  });
}

async function postgresql(options: ConnectOptions, prefix: string): Promise<ExternalService> {
  const { clock, log, marks, isStorageReplicated, onNotice } = options;
  const { servers = [], login, tls } = options.settings;
  const { endpointOf, PostgresqlService } = await import("@quipu/log-postgresql");
  return new PostgresqlService({
    servers,
    // The default prefix starts with a slash, because etcd and ZooKeeper need a path.
    schema: prefix.replace(/^\//, ""),
    clock,
    passwords: login && (() => login.passwords.values),
    ...(tls === undefined ? {} : { tls: () => ({ ca: tls.ca, cert: tls.certificate, key: tls.key }) }),
    ...(marks === undefined ? {} : { marks }),
    isStorageReplicated,
    onReplication: (replication) => {
      onNotice?.(replication.isWarning ? replication.text : undefined);
      log[replication.isWarning ? "warn" : "info"]({ endpoints: servers.map(endpointOf) }, replication.text);
    },
  });
}
