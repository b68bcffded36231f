/**
 * Connections to the server that accepts writes. Each statement is a transaction of its own and leaves no state in its
 * session, so PgBouncer may run every statement on a different server connection.
 */
import { connect } from "node:net";
import type { ConnectionOptions } from "node:tls";
import { QuipuError } from "@quipu/core";
import pg, { type ClientBase, type ClientConfig, type PoolClient, type QueryResultRow } from "pg";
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
import type { PostgresqlOptions, PostgresqlTls } from "./options.ts";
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

type Send<Row> = (client: ClientBase) => Promise<readonly Row[]>;

type Answer<Row> =
  | { readonly ok: true; readonly rows: readonly Row[] }
  | { readonly ok: false; readonly failure: Failure };

interface Server {
  readonly endpoint: string;
  readonly pool: pg.Pool;
  readonly host: string;
  readonly port: number;
}

/** The secrets with which a connection is opened. */
interface Credentials extends PostgresqlTls {
  readonly passwords: readonly string[] | undefined;
}

function areSame(old: Credentials | undefined, { passwords, ca, cert, key }: Credentials): boolean {
  return (
    old?.passwords?.join("\n") === passwords?.join("\n") && old?.ca === ca && old?.cert === cert && old?.key === key
  );
}

const requestTimeoutMsDefault = 5_000;
const connectTimeoutMsDefault = 3_000;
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
  readonly #openedWith = new WeakMap<ClientBase, Credentials>();
  #isClosed = false;

  /** Throws INVALID_CONFIGURATION for invalid endpoints. */
  constructor(options: PostgresqlOptions) {
    this.#options = options;
    if (options.endpoints.length === 0) throw new QuipuError("INVALID_CONFIGURATION", "postgresql: no endpoints");
    this.#servers = options.endpoints.map((endpoint) => {
      const configuration = parseEndpoint(endpoint, options);
      const { host = "", port = 0 } = configuration();
      return { endpoint: `${host}:${port}`, pool: this.#poolOf(configuration), host, port };
    });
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
    const send: Send<Row> = async (client) => (await client.query<Row>(text, [...values])).rows;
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

  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    await Promise.all(this.#servers.map(({ pool }) => pool.end()));
  }

  #poolOf(configuration: () => ClientConfig): pg.Pool {
    const { connectTimeoutMs = connectTimeoutMsDefault } = this.#options;
    const [openedWith, present] = [this.#openedWith, (): Credentials => this.#credentials];
    let refused: string | undefined;
    /** Uses the current password and certificates. The constructor must not throw, because the pool doesn't catch it. */
    class Connection extends pg.Client {
      constructor() {
        const credentials = present();
        const password = credentials.passwords?.find((each) => each !== refused) ?? credentials.passwords?.[0];
        const login = password === undefined ? {} : { password };
        super({ ...configuration(), ...login, keepAlive: true, connectionTimeoutMillis: connectTimeoutMs });
        openedWith.set(this, credentials);
        this.connection.on("errorMessage", (error) => {
          if (refusesPassword(error)) refused = password;
        });
        // After a login that node-postgres gives up itself, it leaves the socket open, which keeps the process alive.
        this.connection.on("error", () => this.connection.stream.destroy());
      }
    }
    const pool = new pg.Pool({
      Client: Connection,
      max: connectionsMax,
      connectionTimeoutMillis: connectTimeoutMs,
      idleTimeoutMillis: idleTimeoutMs,
    });
    // An idle connection was lost. The pool has removed it, and the next statement opens another one.
    pool.on("error", () => undefined);
    return pool;
  }

  get #credentials(): Credentials {
    return { ...this.#options.tls?.(), passwords: this.#options.user?.passwords() };
  }

  /** Returns a connection that was opened with the present secrets, and closes those that were not. */
  async #connect({ pool }: Server): Promise<PoolClient> {
    for (let refusals = 0; ;) {
      try {
        const client = await pool.connect();
        if (areSame(this.#openedWith.get(client), this.#credentials)) return client;
        client.release(true);
      } catch (error) {
        // The next connection tries the other password.
        if (!refusesPassword(error) || ++refusals >= (this.#credentials.passwords?.length ?? 0)) throw error;
      }
    }
  }

  async #attempt<Row extends FromServer>(server: Server, send: Send<Row>, timeoutMs: number): Promise<Answer<Row>> {
    let client: PoolClient;
    try {
      client = await this.#connect(server);
    } catch (error) {
      return { ok: false, failure: connectFailure(server.endpoint, error) };
    }
    const statement = new Statement(client, server, this.#options.clock, timeoutMs);
    try {
      const sentAtMs = this.#options.clock.monotonicMs();
      const rows = await send(client);
      if (statement.isUnreplicated) return { ok: false, failure: unreplicated(server.endpoint) };
      if (rows[0]?.standby === true) {
        // After a failover, the same name leads to the new primary, but only on a new connection.
        statement.isLost = true;
        return { ok: false, failure: standby(server.endpoint) };
      }
      if (rows[0]?.wall_ms !== undefined) this.#learnTime(rows[0].wall_ms, sentAtMs);
      return { ok: true, rows };
    } catch (error) {
      const isAlive = !statement.isLost && (await client.query("SELECT 1").then(always, never));
      const failure = statementFailure(server.endpoint, error, isAlive);
      if (!isAlive || failure.state === readOnly) statement.isLost = true;
      return { ok: false, failure };
    } finally {
      statement.end();
    }
  }

  #learnTime(wallMs: number, sentAtMs: number): void {
    const atMs = this.#options.clock.monotonicMs();
    if (atMs - sentAtMs <= clockRoundTripMsMax) this.#serverClock = { offsetMs: wallMs - (sentAtMs + atMs) / 2, atMs };
  }
}

/** A connection while it runs a statement. */
class Statement {
  /** True if the connection can no longer be used. */
  isLost = false;
  /**
   * True if the server stopped waiting for the standby because the statement was cancelled. The server reports this
   * only in a warning, and the commit looks like any other.
   */
  isUnreplicated = false;
  readonly #client: PoolClient;
  #stopTimer: () => void;
  readonly #onError = (): void => {
    this.isLost = true;
  };
  readonly #onNotice = (notice: { readonly routine?: string | undefined }): void => {
    // The text depends on the language of the server, the name of the function does not.
    if (notice.routine === "SyncRepWaitForLSN") this.isUnreplicated = true;
  };

  constructor(client: PoolClient, { host, port }: Server, clock: PostgresqlOptions["clock"], timeoutMs: number) {
    this.#client = client;
    client.on("error", this.#onError);
    client.on("notice", this.#onNotice);
    this.#stopTimer = clock.setTimer(timeoutMs, () => {
      void cancelStatement(client, host, port);
      this.#stopTimer = clock.setTimer(cancelTimeoutMs, () => this.#release(true));
    });
  }

  end(): void {
    this.#stopTimer();
    this.#release(this.isLost || this.isUnreplicated);
  }

  #isReleased = false;

  /** Returns the connection to the pool. If `isLost`, closes it instead; a running statement then fails. */
  #release(isLost: boolean): void {
    if (this.#isReleased) return;
    this.#isReleased = true;
    if (isLost) this.isLost = true;
    this.#client.off("notice", this.#onNotice);
    this.#client.release(isLost);
    // A closed connection may still report errors.
    if (!isLost) this.#client.off("error", this.#onError);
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
): Promise<(FromServer & { value: Uint8Array | undefined })[]> {
  return new Promise((resolve, reject) => {
    let value: Uint8Array | undefined;
    const copy = new pg.Query(`${first}; COPY (${query}) TO STDOUT (FORMAT binary)`);
    let row: FromServer = {};
    copy.on("row", (selected: FromServer) => (row = selected));
    copy.on("error", reject);
    copy.on("end", () => resolve([{ ...row, value }]));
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

/** The code of a CancelRequest in PostgreSQL's protocol. */
const cancelCode = 80_877_102;
const requestBytes = 16;
const timeoutMs = 1000;

/** Fields that node-postgres has on a connection but does not declare in its types. */
interface Connected {
  readonly processID: number | null;
  readonly secretKey: number | null;
}

/**
 * Cancels the running statement of a connection. Otherwise a commit that waits for a lost standby would occupy a server
 * connection forever, and each retry would occupy another.
 *
 * Sends a cancel request. Resolves when the server has it or cannot be reached; PgBouncer ignores the request if the
 * connection closes earlier. The statement then fails, or reports that it was cancelled. Like libpq, this does not use
 * TLS.
 */
export async function cancelStatement(client: ClientBase, host: string, port: number): Promise<void> {
  const { processID, secretKey } = client as unknown as Connected;
  if (processID === null || secretKey === null) return;
  const request = Buffer.alloc(requestBytes);
  for (const [i, word] of [requestBytes, cancelCode, processID, secretKey].entries()) request.writeInt32BE(word, 4 * i);
  const socket = host.startsWith("/") ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host);
  socket.setTimeout(timeoutMs, () => socket.destroy());
  socket.on("error", () => socket.destroy());
  socket.on("connect", () => socket.end(request));
  // The server closes the connection without a reply. Unread data would keep it open.
  socket.resume();
  await new Promise<void>((resolve) => void socket.once("close", () => resolve()));
}

// Addresses of servers: the part of libpq's connection URLs that Quipu supports.

const sslModes = ["disable", "require", "verify-ca", "verify-full"] as const;
type SslMode = (typeof sslModes)[number];

const known: readonly string[] = ["sslmode", "channel_binding", "application_name"];
/** For messages. The server handles the other parameters itself, and leaves them out of the endpoints. */
const supported = `schema, ${known.join(", ")}, sslrootcert, sslcert, sslkey`;

/** Throws INVALID_CONFIGURATION for an address that the client cannot use. */
function parseEndpoint(endpoint: string, { user, tls }: Pick<PostgresqlOptions, "user" | "tls">): () => ClientConfig {
  const url = urlOf(endpoint);
  if (url.password !== "") throw invalid(endpoint, "contains a password; use the separate setting for it");
  for (const name of url.searchParams.keys()) {
    if (!known.includes(name)) throw invalid(endpoint, `has the parameter ${name}; supported parameters: ${supported}`);
  }
  const mode = url.searchParams.get("sslmode") ?? (tls === undefined ? "disable" : "verify-full");
  if (!isSslMode(mode)) throw invalid(endpoint, `has sslmode=${mode}; expected ${sslModes.join(", ")}`);
  const name = user?.name ?? decodeURIComponent(url.username);
  if (name === "") throw invalid(endpoint, "has no user: use postgres://user@host/database");
  const base: ClientConfig = {
    host: decodeURIComponent(url.hostname),
    port: Number(url.port === "" ? 5432 : url.port),
    database: decodeURIComponent(url.pathname.slice(1)) || name,
    user: name,
    application_name: url.searchParams.get("application_name") ?? "quipu",
    enableChannelBinding: ["prefer", "require"].includes(url.searchParams.get("channel_binding") ?? ""),
  };
  // A function that is called for each connection, because certificates are renewed while the process runs.
  return () => ({ ...base, ssl: mode === "disable" ? false : tlsOptions(mode, tls?.() ?? {}) });
}

function tlsOptions(mode: SslMode, { ca, cert, key }: PostgresqlTls): ConnectionOptions {
  return {
    ...(ca === undefined ? {} : { ca }),
    ...(cert === undefined ? {} : { cert }),
    ...(key === undefined ? {} : { key }),
    // As in libpq: `require` without a certificate authority encrypts, but does not verify the server.
    rejectUnauthorized: mode !== "require" || ca !== undefined,
    ...(mode === "verify-full" ? {} : { checkServerIdentity: () => undefined }),
  };
}

function urlOf(endpoint: string): URL {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (url !== undefined && /^postgres(?:ql)?:$/.test(url.protocol) && url.hostname !== "") return url;
  throw invalid(endpoint, "is not an address like postgres://user@host:5432/database");
}

function isSslMode(mode: string): mode is SslMode {
  return (sslModes as readonly string[]).includes(mode);
}

function invalid(endpoint: string, what: string): QuipuError {
  // Parameters may be secrets too.
  const shown = endpoint.replace(/(:\/\/[^:@/]*):[^@]*@/, "$1:...@").replace(/\?.*/s, "");
  return new QuipuError("INVALID_CONFIGURATION", `postgresql: the endpoint ${shown} ${what}`);
}
