/**
 * Opens one connection as libpq would. The datastore and all connectors connect here.
 * https://www.postgresql.org/docs/current/libpq-connect.html
 */
import { connect, type Socket } from "node:net";
import type { ConnectionOptions } from "node:tls";
import pg, { type ClientConfig } from "pg";
import { isLoginError, lacksTls, stateOf, UnboundLogin } from "./failure.ts";
import type { PostgresqlServer, PostgresqlTls, SslMode } from "./options.ts";

export interface ConnectionSettings extends PostgresqlTls, Pick<ClientConfig, "query_timeout" | "types"> {
  readonly password?: string | undefined;
  /** The application's name and the timeout, unless the server's address has its own. */
  readonly name: string;
  readonly connectTimeoutMs: number;
}

/** Whether to use TLS, for each attempt in turn. */
const attemptsOf: Readonly<Record<SslMode, readonly boolean[]>> = {
  disable: [false],
  allow: [false, true],
  prefer: [true, false],
  require: [true],
  "verify-ca": [true],
  "verify-full": [true],
};

/** The SQLSTATE with which `pg_hba.conf` refuses a kind of connection. */
const notAllowed = "28000";
/** The SQLSTATE of a statement that was cancelled or has timed out. */
const cancelled = "57014";
/** The time of silence after which TCP asks whether the server is still there. */
const keepAliveMs = 10_000;
/** The code of a CancelRequest in PostgreSQL's protocol. */
const cancelCode = 80_877_102;
const cancelBytes = 16;
const cancelTimeoutMs = 1_000;

/** Rejects with an error for `connectFailure`. */
export async function openConnection(server: PostgresqlServer, settings: ConnectionSettings): Promise<Connection> {
  const errors: unknown[] = [];
  for (const usesTls of attemptsOf[server.sslMode]) {
    const connection = new Connection(server, settings, usesTls);
    try {
      return await connection.logIn();
    } catch (error) {
      connection.close();
      if (!isLoginError(error) && stateOf(error) !== notAllowed) throw error;
      errors.push(error);
    }
  }
  throw errors.find((error) => !lacksTls(error)) ?? errors[0];
}

/** Fields that node-postgres has but does not declare in its types. */
interface Undeclared {
  readonly processID: number | null;
  readonly secretKey: number | null;
  readonly connection: { attachListeners(stream: Pick<Socket, "on">): void };
}

/** A client whose failures only reject its statements, at whatever moment they come. */
export class Connection extends pg.Client {
  /** True if the connection can no longer be used. */
  isLost: boolean = false;
  /**
   * True once the server has stopped waiting for the standby because a statement was cancelled. The server reports this
   * only in a warning, and the commit looks like any other.
   */
  isUnreplicated: boolean = false;
  readonly #server: PostgresqlServer;
  readonly #name: string;

  constructor(server: PostgresqlServer, settings: ConnectionSettings, usesTls: boolean) {
    const { host, port, user, database, sslMode, sslNegotiation, channelBinding } = server;
    const { password, name, connectTimeoutMs, query_timeout, types } = settings;
    super({
      host,
      port,
      user,
      database,
      password,
      ssl: usesTls && tlsOptions(sslMode, settings),
      sslnegotiation: usesTls ? sslNegotiation : "postgres",
      enableChannelBinding: usesTls && channelBinding !== "disable",
      connectionTimeoutMillis: server.connectTimeoutMs ?? connectTimeoutMs,
      keepAlive: true,
      keepAliveInitialDelayMillis: keepAliveMs,
      query_timeout,
      types,
    });
    this.#server = server;
    this.#name = name;
    this.on("error", (error) => {
      // During the login, only an error of the socket makes `connect` reject.
      this.connection.stream.destroy(error);
      this.close();
    });
    this.on("notice", ({ routine }) => {
      // The text depends on the language of the server, the name of the function does not.
      if (routine === "SyncRepWaitForLSN") this.isUnreplicated = true;
    });
    this.#catchParserErrors();
    this.#distrustLateCancellations();
  }

  /** Replaces the method of node-postgres, which reads variables that libpq does not have. */
  getStartupConf(): Readonly<Record<string, string>> {
    const { user, database, startup } = this.#server;
    return { user, database, application_name: this.#name, ...startup };
  }

  /** node-postgres binds the channel only if the server offers that, and otherwise gives it the password. */
  async logIn(): Promise<this> {
    let isAccepted = this.#server.channelBinding !== "require";
    if (!isAccepted) {
      const refuse = (): void => void this.connection.stream.destroy(new UnboundLogin());
      this.connection.prependListener("authenticationCleartextPassword", refuse);
      this.connection.prependListener("authenticationMD5Password", refuse);
      this.connection.prependListener("authenticationSASL", ({ mechanisms }: { mechanisms: readonly string[] }) => {
        if (this.ssl === false || !mechanisms.includes("SCRAM-SHA-256-PLUS")) refuse();
      });
      // If the server's proof in this message is wrong, `connect` rejects.
      this.connection.on("authenticationSASLFinal", () => (isAccepted = true));
    }
    await this.connect();
    if (!isAccepted) throw new UnboundLogin();
    if (this.isLost) throw new Error("the server closed the connection after the login");
    return this;
  }

  /** Closes the connection without waiting for the server, which may hang. A running statement fails. */
  close(): void {
    this.isLost = true;
    void this.end();
    (this.connection.stream as Socket).destroySoon();
  }

  /**
   * Cancels the running statement. Otherwise a commit that waits for a lost standby would occupy a server connection
   * forever, and each retry would occupy another.
   *
   * Resolves when the server has the request or cannot be reached; PgBouncer ignores the request if the connection
   * closes earlier. The statement then fails, or reports that it was cancelled. Like libpq's `PQcancel`, this does not
   * use TLS.
   */
  async cancelStatement(): Promise<void> {
    const { processID, secretKey } = this as unknown as Undeclared;
    if (processID === null || secretKey === null) return;
    const { host, port } = this.#server;
    const request = Buffer.alloc(cancelBytes);
    for (const [i, word] of [cancelBytes, cancelCode, processID, secretKey].entries())
      request.writeInt32BE(word, 4 * i);
    const socket = host.startsWith("/") ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host);
    socket.setTimeout(cancelTimeoutMs, () => socket.destroy());
    socket.on("error", () => socket.destroy());
    socket.on("connect", () => socket.end(request));
    // The server closes the connection without a reply. Unread data would keep it open.
    socket.resume();
    await new Promise<void>((resolve) => void socket.once("close", () => resolve()));
  }

  /**
   * The server postpones a cancellation while it commits, and may report it afterwards, for example when it logs a slow
   * statement. Such an error proves no rollback, so it counts as the loss of the connection.
   */
  #distrustLateCancellations(): void {
    let isComplete = false;
    this.connection.on("commandComplete", () => (isComplete = true));
    this.connection.on("readyForQuery", () => (isComplete = false));
    this.connection.on("errorMessage", (error: unknown) => {
      if (isComplete && stateOf(error) === cancelled) this.isLost = true;
    });
  }

  /** node-postgres throws in the socket's listener if it cannot parse a message, such as a request for Kerberos. */
  #catchParserErrors(): void {
    const { connection } = this as unknown as Undeclared;
    const attach = connection.attachListeners.bind(connection);
    connection.attachListeners = (stream: Socket): void => {
      const on = (event: string, listener: (data: unknown) => void): Socket =>
        stream.on(event, (data: unknown) => {
          try {
            listener(data);
          } catch (error) {
            stream.destroy(error as Error);
          }
        });
      attach({ on } as Pick<Socket, "on">);
    };
  }
}

function tlsOptions(mode: SslMode, { ca, cert, key }: PostgresqlTls): ConnectionOptions {
  return {
    ...(ca === undefined ? {} : { ca }),
    ...(cert === undefined ? {} : { cert }),
    ...(key === undefined ? {} : { key }),
    // As in libpq: without a certificate authority, the weaker modes encrypt, but do not verify the server.
    rejectUnauthorized: mode.startsWith("verify-") || ca !== undefined,
    ...(mode === "verify-full" ? {} : { checkServerIdentity: () => undefined }),
  };
}

/** The server's host and port, for messages. */
export function endpointOf({ host, port }: PostgresqlServer): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}
