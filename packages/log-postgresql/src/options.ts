/**
 * The options for a PostgreSQL server: how to reach it, and where this node remembers the newest batches that it has
 * seen.
 */
import type { Clock } from "@quipu/core";
import type { MarkStore } from "@quipu/log";

/** PEM texts: the certificate authority of the server, and this client's certificate and key. */
export interface PostgresqlTls {
  readonly ca?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

export type SslMode = "disable" | "allow" | "prefer" | "require" | "verify-ca" | "verify-full";

/** How to reach one server. The fields mean what libpq's parameters mean. */
export interface PostgresqlServer {
  /** A name, an IP address without brackets, or the directory of a Unix socket. */
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly database: string;
  readonly sslMode: SslMode;
  readonly sslNegotiation?: "postgres" | "direct" | undefined;
  readonly channelBinding?: "disable" | "prefer" | "require" | undefined;
  readonly connectTimeoutMs?: number | undefined;
  /** Further fields of the startup message, such as `application_name` and `options`. */
  readonly startup?: Readonly<Record<string, string>>;
}

export interface PostgresqlOptions {
  /** May list a primary and its standbys, in any order; the client finds out which one accepts writes. */
  readonly servers: readonly PostgresqlServer[];
  /** All tables of Quipu are in this schema. Default: `quipu`. */
  readonly schema?: string;
  /** Returns one password, or two while one replaces the other. */
  readonly passwords?: (() => readonly string[]) | undefined;
  readonly tls?: () => PostgresqlTls;
  readonly clock: Clock;
  /** Timeout of a statement. Default: 5 s, enough for a standby to be promoted. */
  readonly requestTimeoutMs?: number;
  /** Maximum size of one value. Default: 1 MiB. */
  readonly valueBytesMax?: number;
  /** The minimum time from a deletion to the vacuum that frees its space. Default: 5 s. */
  readonly vacuumDelayMs?: number;
  readonly marks?: MarkStore;
  /** True if the operator says that the storage below the server is replicated. SQL does not show that. */
  readonly isStorageReplicated?: boolean | undefined;
  /** Called with the first head of a log, and whenever the server gains or loses its synchronous standby. */
  readonly onReplication?: (replication: Replication) => void;
}

/** What is known about the copies of a commit, for operators. */
export interface Replication {
  readonly text: string;
  /** True unless a second copy is known to exist. */
  readonly isWarning: boolean;
}
