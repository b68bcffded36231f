/** The interfaces through which commands see their connection and the server. */
import type { ClientPositions } from "@quipu/cluster";
import type { Clock, Lineage, Lsn, QuipuError, Random } from "@quipu/core";
import type { ClientMemory } from "@quipu/platform/connections/client-memory";
import type { ClientSlots } from "@quipu/platform/connections/client-slots";
import type { RareWarning } from "@quipu/platform/process/rare-warning";
import type { RespVersion, RespWriter } from "@quipu/protocol";
import type { KeyEvents, RequestHandler, ShardPositions } from "@quipu/shard";
import type { Command } from "@quipu/state";
import type { CommandArguments, CommandDescription, Plan, ReplyFormat } from "@quipu/state/redis";
import type { RespServerLimits } from "../../common/limits.ts";
import type { Turns } from "../../common/turns.ts";
import type { HistoryReader } from "../../history/history-reader.ts";
import type { User } from "../../users/rights.ts";
import type { Users } from "../../users/users.ts";
import type { LookupWindow } from "./lookup-window.ts";
import type { ClusterPort, SlotInterval } from "./cluster-view.ts";
import type { CommandRow, LatencyEvents, ServerStatistics, SlowLog } from "./statistics.ts";
import type { ConnectionScripts } from "./connection-scripts.ts";
import type { PlanCommand, ReplyContext } from "./plan.ts";
import type { ScriptQueue } from "./script-queue.ts";
import type { ServerSettings } from "./server-settings.ts";
import type { Subscribers } from "./subscribers.ts";
import type { TransactionState } from "./transaction-state.ts";

/** Buffers of one connection, in bytes. */
export interface ClientBuffers {
  /** The socket's file descriptor; -1 once it is closed. */
  readonly descriptor: number;
  /** Input that is not parsed yet, or is part of the current command. */
  readonly input: number;
  /** Replies that were not given to the socket yet. */
  readonly reply: number;
  /** Replies that the socket holds because the client does not read them. */
  readonly unsent: number;
}

/** The freshness of a connection's reads. */
export type ReadMode =
  | { readonly type: "linearizable" }
  /** At least as new as `position`, and as everything that this connection has seen. */
  | { readonly type: "session"; readonly position: Lsn | ShardPositions }
  | { readonly type: "stale" };

export type ReplyMode = "on" | "off" | "skip";

/** The fields of CLIENT LIST, which CLIENT SET… changes and RESET resets. */
export interface ClientState {
  readonly id: number;
  readonly address: string;
  readonly localAddress: string;
  readonly connectedAtMs: number;
  isClosed: boolean;
  lastActiveAtMs: number;
  name: string;
  libraryName: string;
  libraryVersion: string;
  lastCommand: string;
  database: number;
  isNoEvict: boolean;
  /** The interval of heartbeats while a reply is due (`HELLO 3 HEARTBEAT ms`), or 0 for none. */
  heartbeatMs: number;
  /** True after `Q.LINEAGE`. It outlasts RESET, because a gateway may have asked. */
  isPinned: boolean;
  /** The logged-in user. Undefined if the client has to log in first. */
  user: User | undefined;
  readMode: ReadMode;
}

export interface RespConnection {
  readonly client: ClientState;
  readonly transaction: TransactionState<CommandEntry>;
  readonly scripts: ConnectionScripts;
  readonly server: ServerServices;
  /** Set from the first subscription on. */
  subscriptions: { readonly heldBytes: number; end(): Promise<void> } | undefined;
  protocol: RespVersion;
  /** The number of commands in the replica's batches. They get their replies in order. */
  pendingOrdered: number;
  readonly lookupWindow: LookupWindow;
  /** The number of linearizable reads that wait. Always 0 while `pendingOrdered` is above 0. */
  readonly pendingReads: number;
  readonly buffers: ClientBuffers;
  readonly replyMode: ReplyMode;
  setReplyMode(mode: ReplyMode): void;
  /** False if the user has reached its limit of connections. */
  hasRoomAs(user: User): boolean;
  /** Sets the client's user. */
  login(user: User | undefined): void;
  /** Sets the command to which the next replies belong, for statistics. */
  countFor(row: CommandRow): void;
  /** Replies from the connection itself, after all pending replies. Only allowed while no read is pending. */
  replyLocally(write: (reply: RespWriter) => void): void;
  /** Like `replyLocally`, for a message or the confirmation of a subscription. CLIENT REPLY does not silence it. */
  push(write: (reply: RespWriter) => void): void;
  /** Calls `run` when the pending reads have their replies. No command starts meanwhile. For one caller at a time. */
  afterReads(run: () => void): void;
  /** True while the socket accepts no more bytes. */
  readonly isCongested: boolean;
  /** Calls `run` when the socket accepts bytes again. For one caller at a time. */
  afterDrain(run: () => void): void;
  /** Submits a plan. Returns false if that is not possible yet; try the command again after the next reply. */
  submit(plan: Plan<RespWriter>): boolean;
  /** Submits a command to the log. Only allowed while no read is pending. */
  submitCommand(command: Command, format: ReplyFormat, context?: ReplyContext): void;
  /** Submits one of several reads for a single reply, which `context` writes. */
  submitRead(plan: Plan<RespWriter>, context: ReplyContext): void;
  /** Lets other connections have their turns before this one continues, or tries its current command again. */
  waitForTurn(): void;
  /** Makes the current command wait. It is tried again when the node serves requests. */
  waitUntilLoaded(): void;
  /** Call this after MULTI, EXEC and DISCARD, because the fast path does not know transactions. */
  transactionChanged(): void;
  /** Sends the replies, and continues with commands that wait. */
  flush(): void;
  /**
   * Calls `left` once the client has closed the connection, or its side of it. Returns a function that removes the
   * listener.
   */
  onLeave(left: () => void): () => void;
  /** Reads no more commands, sends the pending replies, and closes the connection. */
  closeWhenAnswered(): void;
  /** Stops reading and closes the connection. Sends `why` first, unless other replies are still due. */
  evict(why: string): void;
  /** Ends the connection after an exception, because its replies may be incomplete or out of order. */
  abort(error: unknown): void;
  /** Closes the connection at once. */
  destroy(): void;
}

/** The services that the RESP server offers to its connections. */
export interface ServerServices {
  readonly replica: RequestHandler;
  /** The reason why the node cannot serve yet. Undefined once it serves. */
  readonly loading: string | undefined;
  /** The error for clients while the node is sick or full. */
  readonly aside: QuipuError | undefined;
  /** True once the server has begun to close its connections. */
  readonly isClosing: boolean;
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: RespServerLimits;
  readonly statistics: ServerStatistics;
  readonly crossProtocol: RareWarning;
  readonly failedLogins: RareWarning;
  readonly settings: ServerSettings;
  readonly slowLog: SlowLog;
  readonly latencyEvents: LatencyEvents;
  /** Logs a bug that has ended a request of this client. */
  logInternalError(error: unknown, client: ClientState): void;
  /** Resets the statistics, for CONFIG RESETSTAT. */
  resetStatistics(): void;
  /** The memory limit for all clients of the process. */
  readonly memory: ClientMemory;
  /** The limit for the number of clients. */
  readonly slots: ClientSlots;
  /** Chooses the connection whose commands run next. */
  readonly turns: Turns;
  readonly scriptQueue: ScriptQueue;
  /** The last reply to TIME, in µs since 1970. */
  lastTimeUs: number;
  readonly users: Users;
  /** Undefined if the node has no archive. */
  readonly history: Pick<HistoryReader, "read"> | undefined;
  /** Undefined only in tests that need no events. */
  readonly events: KeyEvents | undefined;
  readonly subscribers: Subscribers;
  readonly isFlushAllowed: boolean;
  /** The port of the listening socket. */
  readonly port: number;
  readonly bind: string;
  /** Identifies this run of the server: 40 hexadecimal digits, as in Redis. */
  readonly runId: string;
  readonly version: string;
  readonly startedAtMs: number;
  /** The RESP servers of the cluster that currently serve, this one first. */
  nodeAddresses(): readonly NodeAddress[];
  readonly lineage: Lineage | undefined;
  /** Undefined unless the node is in a datastore. */
  readonly positions: ClientPositions | undefined;
  /** Set only on the server for Redis Cluster clients. */
  readonly cluster: ClusterPort | undefined;
  connections(): Iterable<RespConnection>;
  readonly connectionCount: number;
}

export interface NodeAddress {
  readonly name: string;
  readonly host: string;
  readonly port: number;
  readonly isSelf: boolean;
  /** The slots of the shards that the node leads, as far as this node knows. */
  readonly leads: readonly SlotInterval[];
}

export interface FoundCommand {
  readonly entry: CommandEntry | undefined;
  /** Set if the first word is known but the second is not one of its subcommands. */
  readonly container?: CommandEntry;
}

/**
 * The command table as COMMAND and similar commands see it. They need this interface because they are in the table
 * themselves.
 */
export interface CommandTable {
  entries(): Iterable<CommandEntry>;
  find(words: CommandArguments): FoundCommand;
  findByName(name: string): CommandEntry | undefined;
}

export type CommandAction =
  /**
   * One operation of the state machine. `plan` has no side effects: it is called again if the command had to wait, and
   * later for a command in MULTI.
   */
  | { readonly type: "state"; plan: PlanCommand }
  /** The connection itself replies. */
  | {
      readonly type: "local";
      /**
       * True if all earlier commands must have their replies first. HELLO, for example, changes how replies are
       * written.
       */
      readonly isBarrier?: boolean;
      readonly run: (connection: RespConnection, args: CommandArguments, reply: RespWriter) => void;
    }
  /** The command decides itself what to submit. */
  | {
      readonly type: "flow";
      /** True if the command runs at once inside MULTI, instead of being queued. */
      readonly isImmediate?: boolean;
      mustWait?(connection: RespConnection, args: CommandArguments): boolean;
      run(connection: RespConnection, args: CommandArguments): void;
    }
  | {
      readonly type: "container";
      readonly subcommands: readonly CommandEntry[];
      /** The reply to the command without a subcommand (COMMAND). Most containers need a subcommand. */
      run?(reply: RespWriter): void;
    };

/** A row of the command table. It has everything needed to run a command, to check it, and to describe it to clients. */
export interface CommandEntry extends CommandDescription {
  readonly action: CommandAction;
}
