/**
 * The outgoing side of a connection. It writes replies into one buffer and sends them once per turn. It also queues, in
 * reply order, the data that replies need in addition to their tag.
 */
import { type ErrorCode, InternalError, type QuipuError } from "@quipu/core";
import type { ClientMemory } from "@quipu/platform/connections/client-memory";
import type { ClientStream } from "@quipu/platform/connections/client-stream";
import { type RespVersion, RespWriter } from "@quipu/protocol";
import { outcomeBytes, type OutcomeValue } from "@quipu/state";
import { formatByContext } from "@quipu/state/redis";
import { Fifo } from "../../common/fifo.ts";
import type { RespServerLimits } from "../../common/limits.ts";
import type { ServerServices } from "./connection-interface.ts";
import { type ReplyContext, writeFailure } from "./plan.ts";
import { commandNumberOf, replyMask, silentFlag, writeOutcome } from "./reply-format.ts";
import type { ServerStatistics } from "./statistics.ts";

/** While the socket is full, replies are collected up to this size: about as much as a socket accepts at once. */
const gatheredBytes = 16 * 1024;

const unread: OutcomeValue = { type: "error", code: "CONNECTION_LOST" };

const allocate = (bytes: number): Uint8Array => Buffer.allocUnsafe(bytes);

export class Replies {
  readonly writer: RespWriter = new RespWriter(2, allocate);
  /**
   * True if there are too many unsent replies. Then the connection accepts no command until the socket has sent them.
   */
  isFull = false;
  readonly #socket: ClientStream;
  readonly #limits: RespServerLimits;
  readonly #statistics: ServerStatistics;
  readonly #memory: ClientMemory;
  /**
   * The writer for replies that are sent later or never: those behind pending ones, and those under CLIENT REPLY OFF.
   */
  readonly #scratch: RespWriter = new RespWriter(2);
  readonly #contexts = new Fifo<ReplyContext>();
  readonly #localReplies = new Fifo<Uint8Array>();
  #localReplyBytes = 0;

  constructor(
    socket: ClientStream,
    { limits, statistics, memory }: Pick<ServerServices, "limits" | "statistics" | "memory">,
  ) {
    this.#socket = socket;
    this.#limits = limits;
    this.#statistics = statistics;
    this.#memory = memory;
  }

  get version(): RespVersion {
    return this.writer.version;
  }

  set version(version: RespVersion) {
    this.writer.version = version;
    this.#scratch.version = version;
  }

  /** Writes a reply at once. If `write` throws, nothing of the reply remains. */
  writeNow(write: (reply: RespWriter) => void): void {
    writeWhole(this.writer, write);
  }

  /** Calls `write` for its side effects, without sending the reply. */
  writeNowhere(write: (reply: RespWriter) => void): void {
    writeWhole(this.#scratch, write);
    this.#scratch.truncate(0);
  }

  /** Keeps the reply until {@link writeLocalReply}. */
  writeLater(write: (reply: RespWriter) => void): void {
    writeWhole(this.#scratch, write);
    const bytes = this.#scratch.take();
    this.#localReplies.push(bytes);
    this.#localReplyBytes += bytes.length;
    this.#memory.grew(bytes.length);
  }

  /** Writes the oldest kept reply, whose turn has come. */
  writeLocalReply(): void {
    const bytes = this.#localReplies.shift();
    if (bytes === undefined) return;
    this.#localReplyBytes -= bytes.length;
    this.writer.raw(bytes);
  }

  /** True if too many kept replies wait for the log. Then the connection accepts no command. */
  get isWaitingFull(): boolean {
    return this.#localReplyBytes > this.#limits.outputPauseBytes;
  }

  /** Sets the context for the reply to the next command. */
  pushContext(context: ReplyContext): void {
    this.#contexts.push(context);
  }

  answer(tag: number, given: OutcomeValue): void {
    if (given.type === "error") this.#countError(tag, given.code);
    // The limit on unsent replies does not stop a pipeline whose replies go nowhere, so long ones are not written.
    const isUnread = this.#socket.destroyed || (tag & silentFlag) !== 0;
    const outcome = isUnread && outcomeBytes(given) > gatheredBytes ? unread : given;
    const how = tag & replyMask;
    if (how < formatByContext) {
      writeOutcome(this.writer, outcome, how);
    } else if ((how & formatByContext) === formatByContext) {
      const reply = how >= silentFlag ? this.#scratch : this.writer;
      // Not by its own first word: scripts could invent any number of them.
      if (this.#isErrorOfScript(tag, given)) this.#countError(tag, "ERR");
      this.#contexts.shift()?.write(reply, outcome);
      if (how >= silentFlag) this.#scratch.truncate(0);
    }
    if (this.writer.length > this.#limits.outputPauseBytes) this.send();
  }

  /**
   * Writes the error reply of a command. `isNewest` is true if the command was refused at once, before earlier ones
   * have their replies.
   */
  fail(tag: number, error: QuipuError, isNewest: boolean): void {
    this.#countError(tag, error instanceof InternalError ? "INTERNAL" : error.code);
    const isSilent = (tag & silentFlag) !== 0;
    const reply = isSilent ? this.#scratch : this.writer;
    const hasContext = (tag & formatByContext) === formatByContext;
    writeFailure(reply, error, !hasContext ? undefined : isNewest ? this.#contexts.pop() : this.#contexts.shift());
    if (isSilent) this.#scratch.truncate(0);
  }

  /** Writes the error of the newest command to `reply`, which may be sent later. */
  failNewest(reply: RespWriter, tag: number, error: QuipuError): void {
    this.#countError(tag, error instanceof InternalError ? "INTERNAL" : error.code);
    writeFailure(reply, error, (tag & formatByContext) === formatByContext ? this.#contexts.pop() : undefined);
  }

  #isErrorOfScript(tag: number, outcome: OutcomeValue): boolean {
    if (outcome.type !== "bytes" || outcome.value[0] !== 0x2d) return false; // -
    return this.#statistics.byCommand.at(commandNumberOf(tag))?.name.startsWith("eval") === true;
  }

  #countError(tag: number, code: ErrorCode | "ERR"): void {
    this.#statistics.failed(code);
    const row = this.#statistics.byCommand.at(commandNumberOf(tag));
    if (row !== undefined) row.failed += 1;
  }

  /** Approximate memory of unsent replies. A large buffer is handed over with its unused end. */
  get heldBytes(): number {
    return 2 * (this.#socket.writableLength + this.writer.length) + this.#localReplyBytes;
  }

  /**
   * Sends everything in one write. Disconnects a client that reads too slowly, as Redis does. While the socket accepts
   * nothing, short replies are collected, because a separate write needs many times their length in memory.
   */
  send(): void {
    const { length } = this.writer;
    if (length === 0 || (length < gatheredBytes && this.#socket.writableNeedDrain)) return;
    this.sendAll();
  }

  sendAll(): void {
    const { length } = this.writer;
    if (length === 0) return;
    const bytes = this.writer.take();
    if (this.#socket.destroyed) return;
    this.#statistics.outputBytes += length;
    this.#socket.write(bytes);
    this.#memory.grew(2 * length);
    const unsent = this.#socket.writableLength;
    if (unsent > this.#limits.outputBytesMax) {
      this.#statistics.slowReadersDisconnected += 1;
      this.#socket.destroy();
    } else if (unsent > this.#limits.outputPauseBytes) {
      this.isFull = unsent > this.#limits.outputHeldBytesMax || 2 * unsent > this.#memory.shareOfFree(2 * unsent);
    }
  }
}

function writeWhole(writer: RespWriter, write: (reply: RespWriter) => void): void {
  const before = writer.length;
  try {
    write(writer);
  } catch (error) {
    writer.truncate(before);
    throw error;
  }
}
