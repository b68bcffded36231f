/** The options for an etcd cluster: how to reach it, and how much of it to use. */
import type { Clock, QuipuError } from "@quipu/core";

/**
 * The fill level of etcd's database. `warn`: half of the quota is in use. `full`: 80 % is in use, or the file has
 * reached 95 % of the quota; appends fail with LOG_FULL, except those of the metadata.
 */
export interface Pressure {
  readonly level: "ok" | "warn" | "full";
  /** Size of the database file; only a defragmentation reduces it. */
  readonly fileBytes: number;
  /** The part of the file that is in use; the rest is free for new revisions. */
  readonly usedBytes: number;
  readonly quotaBytes: number;
}

/** PEM texts: the certificate authority of the servers, and this client's certificate and key. */
export interface EtcdTls {
  readonly ca?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

export interface EtcdOptions {
  /** `http://host:port` or `https://host:port` of members of one cluster; tried in this order. */
  readonly endpoints: readonly string[];
  /** All keys of Quipu are under this prefix. It must end with a slash. Default: `/quipu/`. */
  readonly prefix?: string;
  /** Returns the current certificates. `ca` replaces the certificates that the system trusts. */
  readonly tls?: () => EtcdTls;
  readonly user?: { readonly name: string; readonly passwords: () => readonly string[] };
  readonly clock: Clock;
  /** Timeout of a request. Default: 5 s, about what etcd itself allows for an election. */
  readonly requestTimeoutMs?: number;
  /** Timeout of a connection attempt. Default: 1 s. */
  readonly connectTimeoutMs?: number;
  /** etcd's `--quota-backend-bytes`, which the API does not report. Default: 2 GiB, like etcd's own. */
  readonly quotaBytes?: number;
  /** Maximum size of one value; etcd's `--max-request-bytes` must be at least 1.5 times as large. Default: 1 MiB. */
  readonly valueBytesMax?: number;
  /**
   * Compacts revisions of the whole cluster that are older than this. Default: 5 minutes. 0: never, because the
   * operator compacts the cluster.
   */
  readonly compactAfterMs?: number;
  /**
   * Called at each check, for limits that change while the service is open. If it returns undefined, the options
   * `quotaBytes` and `compactAfterMs` apply.
   */
  readonly presentLimits?: () => { readonly quotaBytes: number; readonly compactAfterMs: number } | undefined;
  /**
   * The interval at which the database's size is checked and it is compacted. Default: 5 s, in which a busy log writes
   * a few megabytes.
   */
  readonly checkIntervalMs?: number;
  /** Called when etcd refuses to report its size or to compact, for example because the user lacks the right. */
  readonly onRefusal?: (error: QuipuError) => void;
  /** Called when the pressure level has changed. */
  readonly onPressure?: (pressure: Pressure) => void;
}

/** The options with all defaults applied. */
export type EtcdSettings = Required<Omit<EtcdOptions, "tls" | "user" | "onPressure">> &
  Pick<EtcdOptions, "tls" | "user" | "onPressure">;

const mebibyte = 1024 * 1024;

const defaults = {
  prefix: "/quipu/",
  requestTimeoutMs: 5000,
  connectTimeoutMs: 1000,
  quotaBytes: 2048 * mebibyte,
  valueBytesMax: mebibyte,
  compactAfterMs: 5 * 60_000,
  checkIntervalMs: 5000,
  presentLimits: () => undefined,
  onRefusal: () => undefined,
};

export function withDefaults(options: EtcdOptions): EtcdSettings {
  return { ...defaults, ...options };
}
