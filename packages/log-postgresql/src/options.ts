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

export interface PostgresqlOptions {
  /**
   * `postgres://user@host:port/database?sslmode=...`, without a password. May list a primary and its standbys, in any
   * order; the client finds out which one accepts writes.
   */
  readonly endpoints: readonly string[];
  /** All tables of Quipu are in this schema. Default: `quipu`. */
  readonly schema?: string;
  /**
   * The login. `name` overrides the user name in the endpoints. `passwords` returns one, or two while one replaces the
   * other.
   */
  readonly user?: { readonly name?: string | undefined; readonly passwords: () => readonly string[] };
  /** With certificates, `sslmode` is `verify-full` unless an endpoint says otherwise. */
  readonly tls?: () => PostgresqlTls;
  readonly clock: Clock;
  /** Timeout of a statement. Default: 5 s, enough for a standby to be promoted. */
  readonly requestTimeoutMs?: number;
  /** The time that a call waits for a connection. Default: 3 s. */
  readonly connectTimeoutMs?: number;
  /** Maximum size of one value. Default: 1 MiB. */
  readonly valueBytesMax?: number;
  /** The minimum time from a deletion to the vacuum that frees its space. Default: 5 s. */
  readonly vacuumDelayMs?: number;
  readonly marks?: MarkStore;
  /** Called with the first head of a log, and whenever the server gains or loses its synchronous standby. */
  readonly onReplication?: (replication: Replication) => void;
}

/** What is known about the copies of a commit, for operators. */
export interface Replication {
  readonly text: string;
  /** True if nothing suggests that there is a second copy. */
  readonly isWarning: boolean;
}
