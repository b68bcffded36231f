/** The options for an etcd cluster: how to reach it, and how much of it to use. */
import type { Clock } from "@quipu/core";

/**
 * The fill level of etcd's database. `warn`: half of the quota is in use. `full`: 80 % is in use, the file has
 * reached 95 % of the quota, or etcd has raised its alarm; appends fail with LOG_FULL, except those of the metadata.
 */
export interface Pressure {
  readonly level: "ok" | "warn" | "full";
  /** Size of the database file; only a defragmentation reduces it. */
  readonly fileBytes: number;
  /** The part of the file that is in use; the rest is free for new revisions. */
  readonly usedBytes: number;
  readonly quotaBytes: number;
  /** True while etcd refuses all writes with its alarm NOSPACE. */
  readonly hasAlarm: boolean;
}

/** PEM texts: the certificate authority of the servers, and this client's certificate and key. */
export interface EtcdTls {
  readonly ca?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

export interface EtcdLimits {
  /** The most that Quipu takes etcd's quota to be. If etcd reports a smaller one, that counts. Default: 2 GiB. */
  readonly quotaBytes?: number | undefined;
  /**
   * The operator's choice: revisions of all of etcd's clients are compacted at this age, or with 0 never. Without a
   * choice, etcd is compacted only while it has no keys but Quipu's.
   */
  readonly compactAfterMs?: number | undefined;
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
  /** True if the operator accepts a release that can lose acknowledged changes. */
  readonly allowsDataLoss?: boolean;
  /** Timeout of a request. Default: 5 s, about what etcd itself allows for an election. */
  readonly requestTimeoutMs?: number;
  /** Timeout of a connection attempt. Default: 1 s. */
  readonly connectTimeoutMs?: number;
  /** Maximum size of one value; etcd's `--max-request-bytes` must be at least 1.5 times as large. Default: 1 MiB. */
  readonly valueBytesMax?: number;
  /** Returns the limits in effect. It is called at each check, because they change while the service is open. */
  readonly limits?: () => EtcdLimits;
  /** False for a tool that only visits: it neither compacts nor defragments. Default: true. */
  readonly isMaintaining?: boolean;
  /** The history that stays if etcd has only Quipu's keys. Default: 5 minutes, far more than a watch lags. */
  readonly ownHistoryMs?: number;
  /**
   * The interval at which the database's size is checked and it is compacted. Default: 5 s, in which a busy log writes
   * a few megabytes.
   */
  readonly checkIntervalMs?: number;
  /** Called at each check that finds that etcd can't be measured, compacted or freed without the operator. */
  readonly onProblem?: (text: string) => void;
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
  valueBytesMax: mebibyte,
  allowsDataLoss: false,
  isMaintaining: true,
  ownHistoryMs: 5 * 60_000,
  checkIntervalMs: 5000,
  limits: () => ({}),
  onProblem: () => undefined,
};

export function withDefaults(options: EtcdOptions): EtcdSettings {
  return { ...defaults, ...options };
}
