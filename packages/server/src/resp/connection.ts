/**
 * One RESP connection: parses commands, submits them to the replica, and writes the replies in order. It needs no queue
 * of replies because of three rules: after pending writes, everything goes through the replica's batches; a
 * linearizable read only has reads before it; a command that would overtake a waiting read waits, and pauses the
 * socket.
 */
import { type Int64, InternalError, QuipuError } from "@quipu/core";
import type { MemoryHolder } from "@quipu/platform/connections/client-memory";
import { type ClientStream, onLeave, refuseConnection } from "@quipu/platform/connections/client-stream";
import { RespRequestParser, type RespVersion, type RespWriter } from "@quipu/protocol";
import type { Caller, RequestHandler } from "@quipu/shard";
import {
  type Command,
  costOf,
  costOfKeys,
  isDecision,
  isRead,
  lookupCountOf,
  type OutcomeValue,
  type ReadOperation,
} from "@quipu/state";
import { type CommandArguments, formatByContext, formatInteger, type Plan, type ReplyFormat } from "@quipu/state/redis";
import { Fifo } from "../common/fifo.ts";
import { bytesPerCommand, connectionBytes, unauthenticatedBytesMax } from "../common/limits.ts";
import type { TurnTaker } from "../common/turns.ts";
import { authorizingHandler } from "../users/authorizing-handler.ts";
import { everyone, haveSameLimits, haveSameRights, type User } from "../users/rights.ts";
import { buffersOf } from "./base/client-description.ts";
import { copyWords } from "./base/command-arguments.ts";
import type { CommandRow } from "./base/statistics.ts";
import type { ClientState, ReplyMode, RespConnection, ServerServices } from "./base/connection-interface.ts";
import { ConnectionScripts } from "./base/connection-scripts.ts";
import type { ReplyContext } from "./base/plan.ts";
import { contextOf } from "./base/planned-reply.ts";
import { Reading } from "./base/reading.ts";
import { evictedText, failureText } from "./base/refusal.ts";
import { Replies } from "./base/replies.ts";
import { commandTag, replyMask, silentFlag } from "./base/reply-format.ts";
import type { Turn } from "./base/script-queue.ts";
import { LookupWindow } from "./base/lookup-window.ts";
import { StepWindow } from "./base/step-window.ts";
import { heldBytesOf, TransactionState } from "./base/transaction-state.ts";
import { dispatch } from "./dispatch.ts";
import { type HotConnection, HotPath, hotPathNotTaken, hotPathStarted } from "./hot-path.ts";

/** The services that a connection needs from its server. */
export interface ConnectionOwner extends ServerServices {
  connectionClosed(connection: Connection): void;
  /**
   * Called when the replica accepts no commands at the moment. The server must then call {@link Connection.resume}
   * periodically.
   */
  connectionStalled(connection: Connection): void;
}

/**
 * The life of a connection. It only moves down this list, and may skip steps. Unless it is open, the socket is closed when
 * all commands that it still runs have their replies.
 */
type Life =
  | "open"
  /** The client has closed its side. The commands that have arrived still run. */
  | "ended"
  /** No more commands run. */
  | "closing"
  /** Like "closing", after an exception. Later replies may fail only because of that one, so they are not reported. */
  | "aborted";

/** What the connection does with its input. */
type Input =
  /** All complete commands have started. */
  | "idle"
  | "running"
  /**
   * It waits for one of {@link waitsFor}, or because too many replies are pending or unsent. The socket is usually
   * paused.
   */
  | "blocked";

/** The reasons to wait that a connection has to remember, as bits of a set. */
const waitsFor = {
  /** The parser's current command could not start, and is tried again. */
  retry: 1,
  /** The connection must not continue before {@link Connection.takeTurn}. */
  turn: 2,
  /** The handshake waits until the node serves. The socket is read meanwhile, to notice if the client gives up. */
  loading: 4,
  /** The last command is in the wait queue of long scripts. It counts as pending, and no later one may overtake it. */
  scriptQueue: 8,
} as const;

export class Connection implements RespConnection, HotConnection, Caller, MemoryHolder, TurnTaker {
  readonly client: ClientState;
  readonly server: ConnectionOwner;
  readonly transaction: RespConnection["transaction"] = new TransactionState();
  readonly scripts: ConnectionScripts = new ConnectionScripts(
    () => this.#replica,
    () => this.user,
  );
  /** At most one of `pendingOrdered` and `pendingReads` is above 0. */
  pendingOrdered = 0;
  pendingReads = 0;
  replyMode: ReplyMode = "on";
  /** The router's state for this caller. Only the router uses it. */
  routing: Caller["routing"];
  deciding: Caller["deciding"];
  user: Caller["user"];
  isSingle = false;
  subscriptions: RespConnection["subscriptions"];

  #life: Life = "open";
  #input: Input = "idle";
  /** A set of {@link waitsFor}. */
  #waits = 0;

  #replica: RequestHandler;
  readonly #socket: ClientStream;
  readonly #parser = new RespRequestParser();
  readonly #replies: Replies;
  readonly lookupWindow: LookupWindow;
  readonly #window = new StepWindow();
  /** The number of commands that have got their replies from the replica. */
  #settled = 0;
  /** The turns of long scripts in progress, oldest first. Each ends when `#settled` reaches its `settled`. */
  readonly #turns: { readonly turn: Turn; readonly settled: number }[] = [];
  #reading: Reading;
  #hotPath: HotPath;
  /** Chunks that arrived while a command was waiting. */
  readonly #backlog = new Fifo<Uint8Array>();
  #backlogBytes = 0;

  /**
   * True if the fast path is allowed: the client is authenticated, the node serves, no MULTI is open, replies are on.
   */
  #isPlain = false;
  /** True if the fast path is off because every command must be redirected, refused, or timed for SLOWLOG. */
  #isWatchful = false;
  /** `silentFlag` while the current command gets no reply, otherwise 0. */
  #silence = 0;
  /** The tag of the current command. */
  #command = 0;
  /** The words of the command that waits to be tried again, if they were copied. */
  #heldWords: CommandArguments | undefined;
  #isResumeScheduled = false;
  #afterReads: (() => void) | undefined;
  #afterDrain: (() => void) | undefined;
  /** The bytes received while the connection has had no user. */
  #unauthenticatedBytes = 0;
  countedPending = 0;
  /**
   * True if the connection counts against its user's limit. False if it serves an HTTP request, whose connection is
   * counted already.
   */
  isCounted = true;
  /** The monotonic time in ms since which this connection waits for an overloaded replica, or 0 if it does not. */
  stalledSinceMs = 0;
  /** Set while a read is being submitted to the replica, when a failure means that it was refused: then to that error. */
  #newRead: "submitting" | QuipuError | undefined;
  #cancelHeartbeat: (() => void) | undefined;

  constructor(server: ConnectionOwner, socket: ClientStream, id: number) {
    this.server = server;
    this.lookupWindow = new LookupWindow(server.clock);
    this.#replica = server.replica;
    this.#socket = socket;
    this.client = newClient(server, socket, id);
    this.#replies = new Replies(socket, server);
    this.#reading = new Reading(server.replica, this.#replica, this.client);
    this.#hotPath = new HotPath(this, server.replica, this.#parser, this.#replies, this.#reading);
    this.login(this.client.user);
    socket.on("data", (chunk: Buffer) => this.#received(chunk));
    socket.on("drain", () => this.#drained());
    socket.on("end", () => this.#ended());
    // "close" follows. A client that disconnects is not an error.
    socket.on("error", () => socket.destroy());
    socket.on("close", () => this.#closed());
  }

  // RespConnection

  get protocol(): RespVersion {
    return this.#replies.version;
  }

  set protocol(version: RespVersion) {
    this.#replies.version = version;
  }

  get buffers(): RespConnection["buffers"] {
    return buffersOf(this.#socket, this.#parser.bufferedBytes, this.#replies.writer.length);
  }

  setReplyMode(mode: ReplyMode): void {
    this.replyMode = mode;
    if (mode === "on") this.#silence = 0;
    this.#updatePlain();
  }

  hasRoomAs(user: User): boolean {
    return this.server.users.connections.hasRoom(this.#socket, user, this.server.slots.max);
  }

  login(user: User | undefined): void {
    this.client.user = user;
    // AUTH and HELLO wait for earlier commands. A removed user may have some in progress, and they keep the name.
    if (user !== undefined) this.user = user.sender;
    if (this.isCounted && !this.#socket.destroyed) this.server.users.connections.assign(this.#socket, user);
    this.#parser.authenticated = user !== undefined;
    if (user === undefined) this.server.slots.unauthenticated.loggedOut(this.#socket);
    else {
      this.server.slots.unauthenticated.loggedIn(this.#socket);
      this.#unauthenticatedBytes = 0;
    }
    this.replicaChanged();
  }

  /**
   * Called when users were changed. An open MULTI is aborted if the user's rights changed, because its commands were
   * accepted under the old rights.
   */
  usersChanged(): void {
    const { user } = this.client;
    if (user === undefined) return;
    const renewed = this.server.users.renewed(user);
    if (renewed === undefined || !haveSameRights(renewed, user)) this.transaction.isBroken ||= this.transaction.isOpen;
    else if (haveSameLimits(renewed, user)) return;
    // A subscriber sends no commands, so it would never find out that its user was removed.
    if (renewed === undefined && this.transaction.isSubscribed) this.#socket.destroy();
    this.login(renewed);
  }

  transactionChanged(): void {
    this.#updatePlain();
  }

  /** Called when the server has a new replica, or the connection a new user. */
  replicaChanged(): void {
    const { user } = this.client;
    this.#replica = user === undefined ? this.server.replica : authorizingHandler(this.server.replica, user);
    this.#reading = new Reading(this.server.replica, this.#replica, this.client);
    this.#hotPath = new HotPath(this, this.#replica, this.#parser, this.#replies, this.#reading);
    this.#updatePlain();
  }

  #updatePlain(): void {
    const { isOpen, isBlocking, isSubscribed } = this.transaction;
    const isReady = this.client.user !== undefined && this.server.loading === undefined;
    this.#isPlain = isReady && !isOpen && !isBlocking && !isSubscribed && this.replyMode === "on";
  }

  countFor(row: CommandRow): void {
    this.#command = commandTag(row.number);
  }

  replyLocally(write: (reply: RespWriter) => void): void {
    if (this.#silence !== 0) {
      this.#replies.writeNowhere(write);
    } else if (this.pendingOrdered === 0) {
      this.#replies.writeNow(write);
    } else {
      this.#replies.writeLater(write);
      this.pendingOrdered += 1;
      this.#replica.submit(this, 0, { type: "localReply" });
    }
  }

  push(write: (reply: RespWriter) => void): void {
    const silence = this.#silence;
    this.#silence = 0;
    this.replyLocally(write);
    this.#silence = silence;
  }

  afterReads(run: () => void): void {
    this.#afterReads = run;
  }

  get isCongested(): boolean {
    return this.#socket.writableNeedDrain;
  }

  afterDrain(run: () => void): void {
    this.#afterDrain = run;
  }

  submit({ operation, format, show }: Plan): boolean {
    // A command that has to wait comes here again, so it must leave nothing behind.
    if (!isRead(operation) && !this.mayWrite()) return false;
    if (this.deciding === undefined && this.pendingOrdered > 0 && isDecision(operation)) return false;
    if (show !== undefined) {
      // Its reply context must come after those of waiting reads.
      if (this.pendingReads > 0) return false;
      this.#replies.pushContext(contextOf(show));
    }
    const tag = format | this.#silence | this.#command;
    if (isRead(operation)) return this.read(operation, tag);
    this.pendingOrdered += 1;
    if (operation.type === "add") {
      const { database, key, delta } = operation;
      this.#replica.submit(this, tag, { type: "add", database, bytes: key, start: 0, end: key.length, delta });
    } else {
      this.#submitInOrder(tag, { type: "write", command: operation }, operation);
    }
    return true;
  }

  submitCommand(command: Command, format: ReplyFormat, context?: ReplyContext): void {
    if (context !== undefined) this.#replies.pushContext(context);
    this.pendingOrdered += 1;
    this.#submitInOrder(format | this.#silence | this.#command, { type: "write", command }, command);
  }

  /** Submits the request for the command, which counts as pending already. Long scripts wait for their turn first. */
  #submitInOrder(tag: number, request: Parameters<RequestHandler["submit"]>[2], command: Command): void {
    const { scriptQueue } = this.server;
    this.lookupWindow.perCommand = lookupCountOf(command) || this.lookupWindow.perCommand;
    if (!this.#countCost(command) || !scriptQueue.concerns(command)) return this.#replica.submit(this, tag, request);
    const silence = this.#silence;
    this.#waits |= waitsFor.scriptQueue;
    scriptQueue.enter(this, this.client.user?.owner, command, (turn) => {
      this.#waits &= ~waitsFor.scriptQueue;
      this.#turns.push({ turn, settled: this.#settled + this.pendingOrdered });
      const later = this.#silence;
      // A refusal comes at once, and is silent if its command is.
      this.#silence = silence;
      try {
        // Submit with the rights that the user has after the wait. Without a user, the request handler would check
        // nothing.
        if (this.client.user !== undefined) this.#replica.submit(this, tag, request);
        else this.refuse(tag, new QuipuError("NOT_PERMITTED", "the user was removed while its script was waiting"));
      } catch (error) {
        this.abort(error);
      }
      this.#silence = later;
      this.flush();
    });
  }

  /** Adds the cost of a command that will wait for the log to the window. Returns false if it costs nothing. */
  #countCost(command: Command): boolean {
    const cost = costOf(command);
    if (cost > 0) this.#window.add(cost, costOfKeys(command), this.server.clock.monotonicMs());
    return cost > 0;
  }

  /** True while costly commands have to get their replies before the next command. */
  #isWindowFull(): boolean {
    if (this.#window.used === 0) return false;
    if (this.pendingOrdered + this.pendingReads === 0) this.#window.drained(this.server.clock.monotonicMs());
    return this.#window.isFull;
  }

  submitRead({ operation, format }: Plan, context: ReplyContext): void {
    this.#replies.pushContext(context);
    if (isRead(operation)) this.read(operation, format | this.#silence | this.#command);
  }

  waitForTurn(): void {
    this.#waits |= waitsFor.turn;
  }

  waitUntilLoaded(): void {
    this.#waits |= waitsFor.loading;
  }

  #isWaiting(reasons: number): boolean {
    return (this.#waits & reasons) !== 0;
  }

  onLeave(left: () => void): () => void {
    return onLeave(this.#socket, left);
  }

  closeWhenAnswered(): void {
    this.#endCommands();
    this.#closeIfAnswered();
  }

  get #runsCommands(): boolean {
    return this.#life === "open" || this.#life === "ended";
  }

  #endCommands(): void {
    if (this.#runsCommands) this.#life = "closing";
  }

  destroy(): void {
    this.#socket.destroy();
  }

  abort(error: unknown): void {
    if (this.#life === "aborted") return;
    this.#life = "aborted";
    this.server.statistics.failed("INTERNAL");
    this.server.logInternalError(error, this.client);
    this.evict(`-${failureText(new InternalError(error, "unknown"))}\r\n`);
  }

  // MemoryHolder

  get userName(): string | undefined {
    return this.client.user?.name;
  }

  get heldBytes(): number {
    const words = this.#heldWords === undefined ? 0 : heldBytesOf(this.#heldWords);
    const input = this.#parser.heldBytes + this.#backlogBytes + words;
    const kept = this.transaction.heldBytes + this.scripts.heldBytes + (this.subscriptions?.heldBytes ?? 0);
    return connectionBytes + input + kept + this.#replies.heldBytes;
  }

  /**
   * Closes the connection. Sends `why` first, unless the client could mistake it for the reply to an earlier command.
   */
  evict(why: string = evictedText): void {
    const hasOutput = this.#socket.writableLength + this.#replies.writer.length > 0;
    const mayAnswer = this.pendingOrdered + this.pendingReads === 0 && !hasOutput;
    this.#endCommands();
    if (this.#input === "blocked") this.#input = "idle";
    this.#parser.drop();
    this.#backlog.clear();
    this.#backlogBytes = 0;
    this.#heldWords = undefined;
    this.transaction.end();
    void this.subscriptions?.end();
    this.#socket.removeAllListeners("data");
    if (mayAnswer) refuseConnection(this.#socket, why);
    else this.#socket.destroy();
  }

  // Caller

  deliverInteger(tag: number, value: Int64): void {
    if ((tag & replyMask) !== formatInteger) return this.deliver(tag, { type: "integer", value });
    this.#settle();
    this.#replies.writer.integer(value);
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    this.#settle();
    try {
      this.#replies.answer(tag, outcome);
    } catch (error) {
      this.abort(error);
    }
  }

  fail(tag: number, error: QuipuError): void {
    if (error instanceof InternalError) this.server.logInternalError(error, this.client);
    // Earlier reads may still be waiting, so nothing is written here.
    if (this.#newRead !== undefined) return void (this.#newRead = error);
    this.#settle();
    try {
      this.#replies.fail(tag, error, false);
    } catch (bug) {
      this.abort(bug);
    }
  }

  refuse(tag: number, error: QuipuError): void {
    if (this.#newRead !== undefined) return this.fail(tag, error);
    this.#settle();
    this.replyLocally((reply) => this.#replies.failNewest(reply, tag, error));
  }

  localReply(): void {
    this.#settle();
    this.#replies.writeLocalReply();
  }

  flush(): void {
    while ((this.#turns[0]?.settled ?? Infinity) <= this.#settled) this.#turns.shift()?.turn.end();
    if (this.#afterReads !== undefined && this.pendingReads === 0) {
      void Promise.resolve().then(this.#afterReads);
      this.#afterReads = undefined;
    }
    // The end of the connection's own turn sends the replies.
    if (this.#input === "running") return;
    this.server.turns.countPending(this);
    this.#replies.send();
    if (!this.#isWindowFull() && this.#input === "blocked") this.#scheduleResume();
    this.#closeIfAnswered();
  }

  /** Records that one pending command has its reply. */
  #settle(): void {
    this.#settled += 1;
    if (this.pendingReads > 0) this.pendingReads -= 1;
    else this.pendingOrdered -= 1;
  }

  // Input

  /** Retries the input that had to wait. */
  resume(): void {
    if (this.#input === "blocked" && !this.#isWaiting(waitsFor.turn)) this.#run();
  }

  takeTurn(): undefined {
    this.#waits &= ~waitsFor.turn;
    this.resume();
  }

  /** Resumes later, because the replica may be in the middle of applying a record. */
  #scheduleResume(): void {
    if (this.#isResumeScheduled) return;
    this.#isResumeScheduled = true;
    // Not queueMicrotask, which the fake timers of an application that embeds the node may replace.
    void Promise.resolve().then(() => {
      this.#isResumeScheduled = false;
      this.resume();
    });
  }

  #received(chunk: Uint8Array): void {
    const { statistics, clock } = this.server;
    const nowMs = clock.monotonicMs();
    this.client.lastActiveAtMs = nowMs;
    statistics.passTime(nowMs);
    statistics.inputBytes += chunk.length;
    this.#backlog.push(chunk);
    this.#backlogBytes += chunk.length;
    this.server.memory.grew(chunk.length);
    if (this.#input !== "blocked") this.#run();
    else if (this.#backlogBytes > this.server.limits.outputPauseBytes) this.#socket.pause();
    if (this.client.user === undefined) this.#countUnauthenticated(chunk.length);
    if (this.client.heartbeatMs > 0) this.#scheduleHeartbeat();
  }

  /** Tells a client that waits for a reply that its connection is alive. A heartbeat overtakes pending replies. */
  #scheduleHeartbeat(): void {
    this.#cancelHeartbeat ??= this.server.clock.setTimer(this.client.heartbeatMs, () => {
      this.#cancelHeartbeat = undefined;
      if (this.client.heartbeatMs === 0 || this.#socket.writableEnded) return;
      const owesReply = this.#input === "blocked" || this.pendingOrdered + this.pendingReads > 0;
      // An incomplete command gets heartbeats only as long as more of it arrives.
      if (owesReply) this.#scheduleHeartbeat();
      else if (this.#parser.bufferedBytes === 0) return;
      if (this.#socket.writableLength > 0) return;
      this.#replies.writer.pushHeader(1);
      this.#replies.writer.bulkText("heartbeat");
      this.#replies.send();
    });
  }

  /**
   * Enforces the input limit for unauthenticated clients. Called after the commands have run, because a client may send
   * many right after its login.
   */
  #countUnauthenticated(bytes: number): void {
    this.#unauthenticatedBytes += bytes;
    if (this.#unauthenticatedBytes <= unauthenticatedBytesMax) return;
    // Its login may be among the commands that wait.
    if (this.#isWaiting(waitsFor.turn | waitsFor.loading)) this.#socket.pause();
    else this.evict("-NOAUTH Authentication required.\r\n");
  }

  #ended(): void {
    if (this.#life === "open") this.#life = this.#isWaiting(waitsFor.loading) ? "closing" : "ended";
    this.#closeIfAnswered();
  }

  #closed(): void {
    this.client.isClosed = true;
    this.#cancelHeartbeat?.();
    this.server.turns.leave(this);
    this.server.users.connections.assign(this.#socket, undefined);
    if (this.server.scriptQueue.leave(this)) {
      this.pendingOrdered -= 1;
      this.server.turns.countPending(this);
    }
    this.server.connectionClosed(this);
  }

  #drained(): void {
    this.#replies.isFull = false;
    this.#replies.sendAll();
    this.resume();
    const run = this.#afterDrain;
    this.#afterDrain = undefined;
    run?.();
  }

  /** Runs commands until there are none or one has to wait, then sends the replies. */
  #run(): void {
    if (this.#input === "running" || this.#socket.destroyed) return;
    const wasBlocked = this.#input === "blocked";
    this.#input = "running";
    this.#waits &= ~waitsFor.loading;
    this.#reading.beginTurn();
    const { cluster, settings, aside } = this.server;
    this.#isWatchful = (cluster !== undefined && !cluster.isWhole) || settings.notesFastCommands || aside !== undefined;
    let isBlocked = false;
    try {
      isBlocked = !this.#work();
    } catch (error) {
      this.abort(error);
    } finally {
      this.#input = isBlocked ? "blocked" : "idle";
      this.server.statistics.byCommand.endTurn();
      this.#replies.send();
      this.server.turns.countPending(this);
    }
    if (isBlocked !== wasBlocked) {
      if (isBlocked && !this.transaction.isListening && !this.#isWaiting(waitsFor.loading)) this.#socket.pause();
      else this.#socket.resume();
    }
    if (this.#isWaiting(waitsFor.turn)) this.server.turns.wait(this, this.client.user?.name);
    this.#closeIfAnswered();
  }

  /** Runs commands. Returns true if all input is consumed, false if some has to wait. */
  #work(): boolean {
    const { statistics, limits, turns } = this.server;
    const replies = this.#replies;
    const { lookupWindow } = this;
    const { commandsMax } = turns;
    const takenBefore = turns.taken;
    const pendingMax = Math.min(turns.pendingMax, limits.pendingCommandsMax);
    while (this.#runsCommands && !this.#socket.destroyed) {
      if (replies.writer.length > limits.outputPauseBytes) replies.send();
      if (replies.isFull || replies.isWaitingFull) return false;
      if (this.#isWaiting(waitsFor.scriptQueue) || this.#afterReads !== undefined) return false;
      if (this.pendingOrdered + this.pendingReads >= pendingMax) return false;
      if (lookupWindow.perCommand > 0 && lookupWindow.isFull(this.pendingOrdered, this.#settled)) return false;
      if (turns.taken - takenBefore >= commandsMax || turns.isOver) {
        this.waitForTurn();
        return false;
      }
      if (this.#isWaiting(waitsFor.retry)) this.#waits &= ~waitsFor.retry;
      else {
        const event = this.#parser.next();
        if (event === "more") {
          const chunk = this.#backlog.shift();
          if (chunk === undefined) return true;
          this.#backlogBytes -= chunk.length;
          // Long keys and values take time too.
          turns.taken += Math.floor(chunk.length / bytesPerCommand);
          // A command that spans several chunks is kept in a buffer that grows by doubling.
          const { heldBytes } = this.#parser;
          this.#parser.feed(chunk);
          this.server.memory.grew(Math.max(0, this.#parser.heldBytes - heldBytes));
          continue;
        }
        if (event === "error") return this.#endOnProtocolError();
        statistics.commands += 1;
        turns.taken += 1;
      }
      if (this.#isWindowFull() || !this.#startCommand()) {
        this.#waits |= waitsFor.retry;
        return false;
      }
    }
    return true;
  }

  /** Sends the reason and closes the connection, as Redis does. */
  #endOnProtocolError(): boolean {
    if (this.pendingReads > 0) return false;
    this.#silence = 0;
    this.replyLocally((reply) => reply.error(this.#parser.errorText ?? "ERR Protocol error"));
    this.#endCommands();
    return true;
  }

  /** Starts the parser's current command. Returns false if it has to wait. */
  #startCommand(): boolean {
    if (this.#isPlain && !this.#isWatchful) {
      const taken = this.#hotPath.start();
      if (taken !== hotPathNotTaken) {
        // The command may have waited in the general path before, and these were its words.
        this.#heldWords = undefined;
        return taken === hotPathStarted;
      }
    }
    if (this.transaction.isBlocking) return false;
    const modeBefore = this.replyMode;
    this.#silence = modeBefore === "on" ? 0 : silentFlag;
    const words = this.#heldWords ?? copyWords(this.#parser);
    // The skipped command may be another CLIENT REPLY SKIP, for the next one.
    if (modeBefore === "skip") this.replyMode = "on";
    const isStarted = dispatch(this, words);
    this.#heldWords = isStarted ? undefined : words;
    if (!isStarted) this.replyMode = modeBefore;
    else if (modeBefore === "skip" && this.replyMode === "on") this.setReplyMode("on");
    return isStarted;
  }

  /**
   * True if a write may be submitted. False while earlier reads wait, and for a limited time while the replica is
   * overloaded.
   */
  mayWrite(): boolean {
    if (this.pendingReads > 0) return false;
    if (!this.#replica.overloaded) {
      this.stalledSinceMs = 0;
      return true;
    }
    const nowMs = this.server.clock.monotonicMs();
    if (this.stalledSinceMs === 0) {
      this.stalledSinceMs = nowMs;
      this.server.statistics.overloadWaits += 1;
    }
    // The write has waited long enough: submit it, so that the replica refuses it in order.
    if (nowMs - this.stalledSinceMs >= this.server.limits.overloadWaitMs) return true;
    this.server.connectionStalled(this);
    return false;
  }

  /** Answers or submits a read. Returns false if it has to wait and be tried again. */
  read(operation: ReadOperation, tag: number): boolean {
    if (this.pendingOrdered > 0) {
      this.pendingOrdered += 1;
      const ifReserved = this.client.readMode.type === "linearizable" ? undefined : "ignore";
      this.#submitInOrder(tag, { type: "readInOrder", operation, ifReserved }, operation);
      return true;
    }
    const machine = this.pendingReads === 0 ? this.#reading.machineNow() : null;
    if (machine !== null) {
      this.#replies.answer(tag, machine.read(operation));
      return true;
    }
    this.pendingReads += 1;
    this.#countCost(operation);
    this.#newRead = "submitting";
    if (this.#reading.isLinearizable) this.#replica.submit(this, tag, { type: "read", operation });
    else this.#replica.submit(this, tag, { type: "readAfter", position: this.#reading.position(), operation });
    const result = this.#newRead as "submitting" | QuipuError;
    this.#newRead = undefined;
    return result === "submitting" || this.#refuseRead(tag, result);
  }

  /**
   * Handles a read that the replica has refused. It is tried again after other pending reads; if there are none, the
   * client gets the error.
   */
  #refuseRead(tag: number, error: QuipuError): boolean {
    this.pendingReads -= 1;
    // With a context (WATCH), only the last of several reads writes a reply, so no reply comes too early.
    const hasContext = (tag & formatByContext) === formatByContext;
    if (this.pendingReads > 0 && !hasContext) return false;
    this.#replies.fail(tag, error, true);
    return true;
  }

  #closeIfAnswered(): void {
    if (this.#life === "open" || this.#input === "running" || this.pendingOrdered + this.pendingReads > 0) return;
    if (this.#life === "ended" && this.#input === "blocked") return;
    this.#replies.sendAll();
    this.#socket.destroySoon();
  }
}

function newClient(server: ServerServices, socket: ClientStream, id: number): ClientState {
  const nowMs = server.clock.monotonicMs();
  return {
    id,
    address: `${socket.remoteAddress ?? ""}:${socket.remotePort ?? 0}`,
    localAddress: `${socket.localAddress ?? ""}:${socket.localPort ?? 0}`,
    connectedAtMs: nowMs,
    isClosed: false,
    lastActiveAtMs: nowMs,
    name: "",
    libraryName: "",
    libraryVersion: "",
    lastCommand: "NULL",
    database: 0,
    isNoEvict: false,
    heartbeatMs: 0,
    isPinned: false,
    user: server.users.areRequired ? undefined : everyone,
    readMode: { type: "linearizable" },
  };
}
