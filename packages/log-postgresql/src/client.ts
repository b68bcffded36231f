/**
 * Connections to the server that accepts writes. Each statement is a transaction of its own and leaves no state in its
 * session, so PgBouncer may run every statement on a different server connection.
 */
import { QuipuError } from "@quipu/core";
import pg, { type ClientBase, type QueryResultRow } from "pg";
import { type Connection, endpointOf, openConnection } from "./connection.ts";
import { Deadline } from "./deadline.ts";
import {
  conflicts,
  connectFailure,
  type Failure,
  readOnly,
  refusesPassword,
  refusesUser,
  statementFailure,
  type StatementKind,
  summaryOf,
  toError,
} from "./failure.ts";
import type { PostgresqlOptions, PostgresqlServer, PostgresqlTls } from "./options.ts";
import { SharedConnections } from "./sharing.ts";

/** Columns in the first row of a result that describe the server. */
export interface FromServer {
  /** True if the server is a standby, which may be behind. */
  readonly standby?: boolean;
  /** The server's wall clock when the statement arrived. */
  readonly wall_ms?: number;
}

/**
 * Decides which connections a statement may use. `own` is for the two shared statements, appends and heads: each runs
 * one at a time, and always finds a free connection.
 */
type Lane = "own" | "blobs" | "others";

type Send<Row> = (client: ClientBase) => Promise<{ readonly rows: readonly Row[] }>;

type Answer<Row> =
  | { readonly ok: true; readonly rows: readonly Row[] }
  | { readonly ok: false; readonly failure: Failure };

interface Server {
  readonly endpoint: string;
  readonly address: PostgresqlServer;
  /** The connections that run no statement, the most recently used last. The lanes limit their number. */
  readonly idle: Pooled[];
}

interface Pooled {
  readonly connection: Connection;
  readonly credentials: Credentials;
  /** Ends its statement, or closes it while it has none. */
  readonly deadline: Deadline;
}

/** The secrets with which a connection is opened. */
interface Credentials extends PostgresqlTls {
  readonly passwords: readonly string[] | undefined;
}

function areSame(old: Credentials, { passwords, ca, cert, key }: Credentials): boolean {
  return old.passwords?.join("\n") === passwords?.join("\n") && old.ca === ca && old.cert === cert && old.key === key;
}

function discard({ connection, deadline }: Pooled): void {
  deadline.cancel();
  connection.close();
}

const requestTimeoutMsDefault = 5_000;
const connectTimeoutMs = 3_000;
/** One for appends, one for heads, and two for everything else. */
const connectionsMax = 4;
/** A statement that takes longer tells the server's time too vaguely. */
const clockRoundTripMsMax = 500;
/** The server's time is forgotten after this time, in which an idle node polls several times. */
const clockAgeMsMax = 5_000;
/** An idle connection is closed after this time. */
const idleTimeoutMs = 30_000;
/** The time to wait for the server's reply after a statement was cancelled. */
const cancelTimeoutMs = 1_000;
/** The maximum number of attempts for one statement. Conflicts with other transactions are short. */
const attemptsMax = 6;

export class PostgresqlClient {
  readonly where: string;
  readonly #options: PostgresqlOptions;
  readonly #servers: readonly Server[];
  /** Index of the server in use. */
  #current = 0;
  readonly #shared = new SharedConnections(connectionsMax - 2);
  #serverClock: { readonly offsetMs: number; readonly atMs: number } | undefined;
  /** The password that a server refused last. The other one is tried first. */
  #refusedPassword: string | undefined;
  #isClosed = false;

  constructor(options: PostgresqlOptions) {
    this.#options = options;
    this.#servers = options.servers.map((address) => ({ endpoint: endpointOf(address), address, idle: [] }));
    this.where = this.#servers.map(({ endpoint }) => endpoint).join(",");
  }

  /** The server's wall clock minus this node's monotonic clock, if a recent statement has shown it. */
  get clockOffsetMs(): number | undefined {
    const { offsetMs, atMs = -Infinity } = this.#serverClock ?? {};
    return this.#options.clock.monotonicMs() - atMs <= clockAgeMsMax ? offsetMs : undefined;
  }

  /**
   * Runs one statement. If a server fails, is a standby or refuses the login, a `read` is repeated on another one, a
   * `write` only if it certainly did nothing. Rejects as specified by the datastore port.
   */
  run<Row extends QueryResultRow & FromServer>(
    kind: StatementKind,
    text: string,
    values: readonly unknown[],
    lane: Lane = "others",
  ): Promise<readonly Row[]> {
    const send: Send<Row> = (client) => client.query<Row>(text, [...values]);
    return lane === "own" ? this.#run(kind, send) : this.#shared.use(lane, () => this.#run(kind, send));
  }

  /**
   * Reads a large value. `first` is a SELECT of one row; `query` follows in the same transaction, and selects at most
   * one bytea. Neither has parameters.
   */
  async readLarge(first: string, query: string): Promise<Uint8Array | undefined> {
    const [row] = await this.#shared.use("blobs", () => this.#run("read", (client) => copyOut(client, first, query)));
    return row?.value;
  }

  async #run<Row extends FromServer>(kind: StatementKind, send: Send<Row>): Promise<readonly Row[]> {
    const { clock, requestTimeoutMs = requestTimeoutMsDefault } = this.#options;
    const untilMs = clock.monotonicMs() + requestTimeoutMs;
    const failures: Failure[] = [];
    for (let attempt = 1; ; attempt++) {
      if (this.#isClosed) throw new QuipuError("NOQUORUM", "postgresql: the connection is closed");
      const index = this.#current;
      const server = this.#servers[index] as Server;
      const answer = await this.#attempt<Row>(server, send, Math.max(untilMs - clock.monotonicMs(), 1));
      if (answer.ok) return answer.rows;
      const { failure } = answer;
      const isConflict = conflicts.includes(failure.state ?? "");
      // Each server has a pg_hba.conf and a certificate of its own.
      const isOfServer = failure.code === undefined || (refusesUser(failure) && this.#servers.length > 1);
      if (isOfServer && !isConflict && this.#current === index) {
        this.#current = (index + 1) % this.#servers.length;
      }
      const mayRepeat = isConflict || (isOfServer && (failure.isUntouched || kind === "read"));
      if (!mayRepeat) throw toError(kind, failure);
      failures.push(failure);
      const attempts = isConflict ? attemptsMax : Math.min(attemptsMax, this.#servers.length + 1);
      if (attempt >= attempts || clock.monotonicMs() >= untilMs) throw toError(kind, summaryOf(failures));
    }
  }

  /** Closes the idle connections. The others are closed when their statements end. */
  close(): void {
    this.#isClosed = true;
    for (const pooled of this.#servers.flatMap(({ idle }) => idle.splice(0))) discard(pooled);
  }

  get #credentials(): Credentials {
    return { ...this.#options.tls?.(), passwords: this.#options.passwords?.() };
  }

  /** Returns an idle connection that was opened with the present secrets, and closes those that were not. */
  #reuse({ idle }: Server): Pooled | undefined {
    for (let last = idle.pop(); last !== undefined; last = idle.pop()) {
      if (!last.connection.isLost && areSame(last.credentials, this.#credentials)) return last;
      discard(last);
    }
    return undefined;
  }

  async #connect({ address }: Server): Promise<Pooled> {
    const credentials = this.#credentials;
    const { passwords = [] } = credentials;
    const untried = passwords[0] === this.#refusedPassword ? passwords.toReversed() : [...passwords];
    for (;;) {
      const password = untried.shift();
      try {
        const connection = await openConnection(address, { ...credentials, password, name: "quipu", connectTimeoutMs });
        return { connection, credentials, deadline: new Deadline(this.#options.clock) };
      } catch (error) {
        if (!refusesPassword(error) || untried.length === 0) throw error;
        this.#refusedPassword = password;
      }
    }
  }

  #release({ idle }: Server, pooled: Pooled): void {
    const { connection, deadline } = pooled;
    if (this.#isClosed || connection.isLost || connection.isUnreplicated) return discard(pooled);
    deadline.set(this.#options.clock.monotonicMs() + idleTimeoutMs, () => connection.close());
    idle.push(pooled);
  }

  /** With an idle connection, the statement has left when this returns. */
  async #attempt<Row extends FromServer>(server: Server, send: Send<Row>, timeoutMs: number): Promise<Answer<Row>> {
    const { clock } = this.#options;
    let pooled: Pooled;
    try {
      pooled = this.#reuse(server) ?? (await this.#connect(server));
    } catch (error) {
      return { ok: false, failure: connectFailure(server.endpoint, error) };
    }
    const { connection, deadline } = pooled;
    const sentAtMs = clock.monotonicMs();
    deadline.set(sentAtMs + timeoutMs, () => {
      void connection.cancelStatement();
      deadline.set(clock.monotonicMs() + cancelTimeoutMs, () => connection.close());
    });
    try {
      const { rows } = await send(connection);
      if (connection.isUnreplicated) return { ok: false, failure: unreplicated(server.endpoint) };
      if (rows[0]?.standby === true) {
        // After a failover, the same name leads to the new primary, but only on a new connection.
        connection.close();
        return { ok: false, failure: standby(server.endpoint) };
      }
      if (rows[0]?.wall_ms !== undefined) this.#learnTime(rows[0].wall_ms, sentAtMs);
      return { ok: true, rows };
    } catch (error) {
      if (connection.isUnreplicated) return { ok: false, failure: unreplicated(server.endpoint) };
      const isAlive = !connection.isLost && (await connection.query("SELECT 1").then(always, never));
      const failure = statementFailure(server.endpoint, error, isAlive);
      if (!isAlive || failure.state === readOnly) connection.close();
      return { ok: false, failure };
    } finally {
      this.#release(server, pooled);
    }
  }

  #learnTime(wallMs: number, sentAtMs: number): void {
    const atMs = this.#options.clock.monotonicMs();
    if (atMs - sentAtMs <= clockRoundTripMsMax) this.#serverClock = { offsetMs: wallMs - (sentAtMs + atMs) / 2, atMs };
  }
}

/** The first message of a binary COPY has a header and the first row: its number of columns, a length and the value. */
const copyValueOffset = 19 + 2 + 4;

/**
 * node-postgres decodes all columns as text, so a bytea has to arrive in hex digits. Only COPY delivers plain bytes,
 * which is three times as fast.
 */
function copyOut(
  client: ClientBase,
  first: string,
  query: string,
): Promise<{ readonly rows: readonly (FromServer & { readonly value: Uint8Array | undefined })[] }> {
  return new Promise((resolve, reject) => {
    let value: Uint8Array | undefined;
    const copy = new pg.Query(`${first}; COPY (${query}) TO STDOUT (FORMAT binary)`);
    let row: FromServer = {};
    copy.on("row", (selected: FromServer) => (row = selected));
    copy.on("error", reject);
    copy.on("end", () => resolve({ rows: [{ ...row, value }] }));
    const handleCopyData = ({ chunk }: { readonly chunk: Buffer }): void => {
      // Shorter messages have no row. The driver reuses the memory of a chunk.
      if (chunk.length >= copyValueOffset) value = Buffer.from(chunk.subarray(copyValueOffset));
    };
    client.query(Object.assign(copy, { handleCopyData }));
  });
}

const always = (): boolean => true;
const never = (): boolean => false;

function unreplicated(endpoint: string): Failure {
  const message = `postgresql ${endpoint}: the commit is on the primary, but no standby has confirmed it in time`;
  return { message, isUntouched: false };
}

function standby(endpoint: string): Failure {
  const message = `postgresql ${endpoint}: the server is a standby and accepts no writes (use the address of the primary)`;
  return { message, isUntouched: true, isStandby: true };
}
