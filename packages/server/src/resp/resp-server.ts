/** The RESP server. It listens, owns the connections, and provides the services that they share. */
import type { Server } from "node:net";
import type { ClientPositions } from "@quipu/cluster";
import { type Clock, type Lineage, type QuipuError, type Random, withTimeout } from "@quipu/core";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { ClientSlots, clientsMaxDefault } from "@quipu/platform/connections/client-slots";
import { type ClientStream, refuseConnection } from "@quipu/platform/connections/client-stream";
import { listenOn } from "@quipu/platform/process/listen-failure";
import type { Log } from "@quipu/platform/process/log";
import { RareWarning } from "@quipu/platform/process/rare-warning";
import { type ClientTls, createClientListener } from "@quipu/platform/tls/tls-listener";
import { type KeyEvents, machinesOf, type RequestHandler } from "@quipu/shard";
import type { SharedClients } from "../clients/shared-clients.ts";
import { logInternalError } from "../common/internal-error.ts";
import { connectionBacklog, type RespServerLimits, respServerLimits } from "../common/limits.ts";
import { Turns } from "../common/turns.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import type { User } from "../users/rights.ts";
import { failedLoginWarning, type Users } from "../users/users.ts";
import { ClusterPort, type RedisClusterView } from "./base/cluster-view.ts";
import type { NodeAddress } from "./base/connection-interface.ts";
import { LatencyEvents, ServerStatistics, SlowLog } from "./base/statistics.ts";
import { ScriptQueue } from "./base/script-queue.ts";
import { ServerSettings } from "./base/server-settings.ts";
import { Subscribers } from "./base/subscribers.ts";
import { Connection, type ConnectionOwner } from "./connection.ts";
import { crossProtocolWarning } from "./cross-protocol.ts";

export interface RespServerOptions {
  /** True to allow FLUSHDB and FLUSHALL, which are refused by default. */
  readonly allowFlush?: boolean;
  /** Quipu's version, for INFO. */
  readonly version?: string;
  readonly limits?: Partial<RespServerLimits>;
  /** Returns the addresses of all RESP servers of the cluster. By default only this one is listed. */
  readonly nodeAddresses?: () => readonly NodeAddress[] | undefined;
  /** Answers `Q.LINEAGE`. */
  readonly lineage?: () => Lineage | undefined;
  /** Answers `Q.POSITIONS`. */
  readonly positions?: () => ClientPositions | undefined;
  /** The limits that all servers of the process share. Otherwise the server has its own. */
  readonly clients?: Partial<SharedClients>;
  /** Makes this the server for Redis Cluster clients: database 0, `CLUSTER …`, MOVED. */
  readonly cluster?: () => RedisClusterView;
  /** Answers `Q.HISTORY`. Undefined if the node has no archive. */
  readonly history?: Pick<HistoryReader, "read"> | undefined;
  /** Undefined only in tests that need no events. */
  readonly events?: KeyEvents | undefined;
  /** If set, clients have to use TLS. */
  readonly tls?: ClientTls | undefined;
  /**
   * Set if the node does not serve yet; returns what it waits for. Until {@link RespServer.serve}, clients get LOADING.
   */
  readonly loading?: () => string;
  /** Returns the error for clients while the node is sick or full, and so may not learn of revoked tokens. */
  readonly aside?: () => QuipuError | undefined;
}

export interface RespServerSetup {
  readonly replica: RequestHandler;
  readonly users: Users;
  readonly clock: Clock;
  readonly random: Random;
  readonly bind: string;
  /** The port to listen on, or 0 for any free port. */
  readonly port: number;
  readonly options: RespServerOptions;
  readonly log: Log;
}

const keepAliveDelayMs = 300_000;

/** The interval at which connections that wait for an overloaded replica try again. */
const stallPollMs = 5;

/** Starts listening. Rejects with PORT_IN_USE or INVALID_CONFIGURATION. */
export async function startRespServer(setup: RespServerSetup): Promise<RespServer> {
  const server = new RespServer(setup);
  await server.listen();
  return server;
}

/** Until it listens, clients connect only with {@link RespServer.accept}. */
export class RespServer implements ConnectionOwner {
  replica: RequestHandler;
  readonly clock: Clock;
  readonly random: Random;
  readonly bind: string;
  readonly limits: RespServerLimits;
  readonly crossProtocol: RareWarning;
  readonly failedLogins: RareWarning;
  readonly statistics: ServerStatistics;
  readonly settings: ServerSettings = new ServerSettings();
  readonly subscribers: Subscribers = new Subscribers();
  readonly slowLog: SlowLog = new SlowLog();
  readonly latencyEvents: LatencyEvents = new LatencyEvents();
  readonly memory: ClientMemory;
  readonly slots: ClientSlots;
  readonly turns: Turns;
  readonly scriptQueue: ScriptQueue;
  lastTimeUs = 0;
  isFlushAllowed: boolean;
  readonly version: string;
  readonly runId: string;
  readonly startedAtMs: number;
  readonly cluster: ClusterPort | undefined;
  readonly #setup: RespServerSetup;
  readonly #server: Server;
  readonly #connections = new Map<number, Connection>();
  readonly #stalled = new Set<Connection>();
  #cancelStallPoll: (() => void) | undefined;
  #lastId = 0;
  #port: number;
  #closed: Promise<void> | undefined;
  readonly #forgetUsers: () => void;
  #onEmpty: (() => void) | undefined;
  #loading: (() => string) | undefined;

  constructor(setup: RespServerSetup) {
    const { options, random, clock } = setup;
    this.#setup = setup;
    this.replica = setup.replica;
    this.clock = clock;
    this.random = random;
    this.bind = setup.bind;
    this.#port = setup.port;
    this.#loading = options.loading;
    this.limits = { ...respServerLimits, ...options.limits };
    this.crossProtocol = new RareWarning(setup.log, clock, crossProtocolWarning);
    this.failedLogins = new RareWarning(setup.log, clock, failedLoginWarning);
    this.memory = options.clients?.memory ?? new ClientMemory();
    this.slots = options.clients?.slots ?? new ClientSlots(clientsMaxDefault);
    this.turns = options.clients?.turns ?? new Turns(clock);
    this.scriptQueue = new ScriptQueue(clock, () => machinesOf(this.replica));
    this.isFlushAllowed = options.allowFlush ?? false;
    this.version = options.version ?? "0.0.0";
    this.startedAtMs = clock.monotonicMs();
    this.statistics = new ServerStatistics(clock);
    this.cluster = options.cluster === undefined ? undefined : new ClusterPort(options.cluster, clock);
    this.runId = Array.from({ length: 5 }, () => random.uint32().toString(16).padStart(8, "0")).join("");
    this.#forgetUsers = setup.users.onChange(() => {
      for (const connection of this.#connections.values()) connection.usersChanged();
    });
    this.#server = createClientListener(
      {
        // Otherwise Nagle's algorithm delays every second reply by 40 ms.
        noDelay: true,
        keepAlive: true,
        keepAliveInitialDelay: keepAliveDelayMs,
        // A client may close its side and still wait for replies.
        allowHalfOpen: true,
      },
      options.tls,
      "-ERR this port requires TLS: use rediss:// (redis-cli --tls), or quipus:// with the SDK\r\n",
      (socket) => this.#admit(socket),
      (socket) => this.#begin(socket),
    );
  }

  get port(): number {
    return this.#port;
  }

  get connectionCount(): number {
    return this.#connections.size;
  }

  get loading(): string | undefined {
    return this.#loading?.();
  }

  get isClosing(): boolean {
    return this.#closed !== undefined;
  }

  get aside(): QuipuError | undefined {
    return this.#setup.options?.aside?.();
  }

  /** Ends loading, and sends all further commands to `replica`. */
  serve(replica: RequestHandler): void {
    this.replica = replica;
    this.#loading = undefined;
    for (const connection of this.#connections.values()) connection.replicaChanged();
    for (const connection of this.#connections.values()) connection.resume();
  }

  /** Ends the connections that rely on a reply to `Q.LINEAGE`. Call it when that reply no longer holds. */
  endPinned(): void {
    for (const connection of this.#connections.values()) if (connection.client.isPinned) connection.closeWhenAnswered();
  }

  /**
   * Closes the current connections once they have their replies, so that their clients look for another node. Returns a
   * function that drops those that are still waiting, as the end of the process would.
   */
  endClients(): () => void {
    const connections = [...this.#connections.values()];
    for (const connection of connections) connection.closeWhenAnswered();
    return () => {
      for (const connection of connections) connection.destroy();
    };
  }

  get lineage(): Lineage | undefined {
    return this.#setup.options.lineage?.();
  }

  get positions(): ClientPositions | undefined {
    return this.#setup.options.positions?.();
  }

  get users(): Users {
    return this.#setup.users;
  }

  get events(): KeyEvents | undefined {
    return this.#setup.options.events;
  }

  get history(): RespServerOptions["history"] {
    return this.#setup.options.history;
  }

  nodeAddresses(): readonly NodeAddress[] {
    return (
      this.#setup.options.nodeAddresses?.() ?? [
        { name: "", host: this.bind, port: this.#port, isSelf: true, leads: [] },
      ]
    );
  }

  logInternalError(error: unknown, { address, lastCommand }: Connection["client"]): void {
    logInternalError(this.#setup.log, error, { protocol: "resp", address, lastCommand });
  }

  resetStatistics(): void {
    this.statistics.reset();
    for (const { lookups } of machinesOf(this.replica)) lookups.reset();
  }

  connections(): Iterable<Connection> {
    return this.#connections.values();
  }

  async listen(): Promise<void> {
    const setting = this.cluster === undefined ? "--resp-port" : "--cluster-port";
    this.#port = await listenOn(this.#server, setting, this.bind, this.#setup.port, connectionBacklog);
    this.#server.on("error", (error) => this.#setup.log.error({ error: error.message }, "the RESP listener failed"));
  }

  /** Adds a client that did not connect through the port. With `user`, it is logged in already. */
  accept(socket: ClientStream, user?: User, isSingle: boolean = false): void {
    if (this.#admit(socket)) this.#begin(socket, user, isSingle);
  }

  /**
   * Returns false if the connection is refused. With TLS this happens before the handshake, so that unfinished
   * handshakes count too.
   */
  #admit(socket: ClientStream): boolean {
    if (this.#closed !== undefined) {
      socket.destroy();
      return false;
    }
    if (!this.slots.admitResp(socket)) {
      this.statistics.connectionsRefused += 1;
      refuseConnection(socket, "-ERR max number of clients reached\r\n");
      return false;
    }
    return true;
  }

  #begin(socket: ClientStream, user?: User, isSingle: boolean = false): void {
    if (this.#closed !== undefined) {
      socket.destroy();
      return;
    }
    this.#lastId += 1;
    this.statistics.connectionsReceived += 1;
    const connection = new Connection(this, socket, this.#lastId);
    connection.isSingle = isSingle;
    this.#connections.set(this.#lastId, connection);
    this.memory.add(connection);
    if (user === undefined) return;
    connection.isCounted = false;
    connection.login(user);
  }

  connectionClosed(connection: Connection): void {
    this.#connections.delete(connection.client.id);
    this.memory.remove(connection);
    this.#stalled.delete(connection);
    if (this.#connections.size === 0) this.#onEmpty?.();
  }

  connectionStalled(connection: Connection): void {
    this.#stalled.add(connection);
    this.#cancelStallPoll ??= this.clock.setTimer(stallPollMs, () => {
      this.#cancelStallPoll = undefined;
      // The connections that have waited longest come first. Otherwise those that send most would always take all the
      // room.
      const stalled = [...this.#stalled].toSorted((left, right) => left.stalledSinceMs - right.stalledSinceMs);
      this.#stalled.clear();
      for (const each of stalled) each.resume();
    });
  }

  /** Accepts no more commands, replies to those in progress, and closes the connections. */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    const closed = this.#server.listening ? new Promise((resolve) => this.#server.close(resolve)) : undefined;
    this.endClients();
    if (this.#connections.size > 0) {
      await withTimeout(this.clock, this.limits.closeWaitMs, new Promise<void>((resolve) => (this.#onEmpty = resolve)));
    }
    for (const connection of this.#connections.values()) connection.destroy();
    this.#cancelStallPoll?.();
    this.#forgetUsers();
    await closed;
  }
}
