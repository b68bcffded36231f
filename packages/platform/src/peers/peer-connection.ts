/**
 * One TCP or TLS connection to another node, opened by either side: frames in both directions, pings, and the reason
 * why it ended.
 */
import type { Socket } from "node:net";
import { type Clock, type Traffic, TurnTask } from "@quipu/core";
import {
  encodeUtf8,
  LinkFrameParser,
  linkHeaderBytes,
  linkKind,
  refusalBytesMax,
  writeLinkHeader,
} from "@quipu/protocol";
import { goodbyeMs, type PeerSettings } from "./limits.ts";
import { beginsTls, describeFailure, onlyOtherUsesTls } from "./tls.ts";

export interface ConnectionOwner {
  /** Called for every frame except pings and pongs. */
  onFrame(kind: number, payload: Uint8Array): void;
  /** The other side violated the protocol. Answer with {@link PeerConnection.refuse}. */
  onFault(reason: string, isTls: boolean): void;
  /** Called once. `reason` says what the other side, the network or this node did. */
  onClosed(reason: string): void;
}

export interface ConnectionServices {
  readonly clock: Clock;
  readonly settings: PeerSettings;
}

const nothing = new Uint8Array(0);

/** A connection that is in use is pinged if it has been silent at this many beats. The first may have come at once. */
const suspectBeats = 2;

export class PeerConnection {
  readonly socket: Socket;
  readonly startedMs: number;
  /** The monotonic time at which the last bytes arrived. */
  heardMs: number;
  /** True if both sides read datagrams from it, and let pongs wait for them. */
  isDuplex = false;
  /** The last round trip, and the monotonic time at which it ended. */
  roundTripMs: number | undefined;
  measuredMs: number = -Infinity;
  /** The bytes that were written between the last two beats. */
  bytesOfLastBeat = 0;
  /** Counts this connection alone, until {@link PeerConnection.open} adds it to the totals of a node. */
  #traffic: Traffic = newTraffic();
  readonly #services: ConnectionServices;
  readonly #owner: ConnectionOwner;
  readonly #parser = new LinkFrameParser();
  readonly #batch = new FrameBatch();
  readonly #sending: TurnTask;
  /** A "draining" connection sends nothing, but delivers the frames that are still on their way. */
  #state: "live" | "draining" | "closed" = "live";
  /**
   * The beats since the last bytes arrived, at which some were expected. Not milliseconds, because a paused process
   * receives nothing.
   */
  #silentBeats = 0;
  #beatsSinceDatagram = Infinity;
  #beatsSincePing = Infinity;
  #bytesSinceBeat = 0;
  /** True if the next write begins a round trip. */
  #owesPing = false;
  /** The other side's clock minus this one's, according to a ping that the next write answers. */
  #owedPongOffsetMs: number | undefined;
  /** The time of the first ping since the last pong. */
  #pingedMs: number | undefined;
  #socketError: string | undefined;

  constructor(socket: Socket, services: ConnectionServices, owner: ConnectionOwner) {
    this.socket = socket;
    this.#services = services;
    this.#owner = owner;
    this.#sending = new TurnTask(services.clock, "send", () => this.#flush());
    this.startedMs = services.clock.monotonicMs();
    this.heardMs = this.startedMs;
    socket.setNoDelay(true);
    socket.on("data", (chunk: Buffer) => this.#received(chunk));
    socket.on("error", (error) => (this.#socketError ??= describeFailure(error)));
    socket.on("close", () => this.#leave("closed", this.#socketError ?? "the other side closed the connection"));
  }

  get isOpen(): boolean {
    return this.#parser.isOpen && this.#state === "live";
  }

  /** True if this node has sent datagrams lately. */
  get isInUse(): boolean {
    return this.#beatsSinceDatagram <= 2;
  }

  /** The least time that the round trip in progress takes, or 0. */
  get overdueMs(): number {
    if (this.#pingedMs === undefined) return 0;
    const { clock, settings } = this.#services;
    // The pong may wait for a beat, but any frame that left after the ping had arrived would have brought it.
    const dueMs = Math.max(this.heardMs, clock.monotonicMs() - (this.isDuplex ? settings.beatMs : 0));
    return Math.max(0, dueMs - this.#pingedMs);
  }

  /** Bytes that wait in this process; the operating system may hold more. */
  get queuedBytes(): number {
    return this.#batch.bytes + this.socket.writableLength;
  }

  /** Called when both sides are authenticated. */
  open(traffic: Traffic, isDuplex: boolean): void {
    traffic.bytesSent += this.#traffic.bytesSent;
    traffic.bytesReceived += this.#traffic.bytesReceived;
    this.#traffic = traffic;
    this.isDuplex = isDuplex;
    this.#parser.isOpen = true;
  }

  /** Queues a frame without waiting. The connection owns the payload from then on. */
  post(kind: number, payload: Uint8Array = nothing): void {
    if (this.#state !== "live") return;
    if (kind === linkKind.datagram) this.#beatsSinceDatagram = 0;
    this.#batch.add(kind, payload);
    this.#sending.request();
  }

  /**
   * Like {@link PeerConnection.post}, but drops the frame if too many bytes wait already. An empty queue accepts any
   * frame.
   */
  offer(kind: number, payload: Uint8Array, queuedBytesMax: number): void {
    const queuedBytes = this.queuedBytes;
    if (queuedBytes > 0 && queuedBytes + payload.length > queuedBytesMax) this.#traffic.framesDropped++;
    else this.post(kind, payload);
  }

  /** Measures the round trip. */
  ping(): void {
    this.#owesPing = true;
    this.#beatsSincePing = 0;
    this.#sendOwed();
  }

  /** While datagrams flow, a ping or pong waits for the next one, or the next beat, and so costs no packet. */
  #sendOwed(): void {
    if (!this.isDuplex || this.#beatsSinceDatagram > 1) this.#sending.request();
  }

  #flush(): void {
    if (this.#state !== "live" || !this.socket.writable) return this.#batch.clear();
    if (this.#owesPing || this.#owedPongOffsetMs !== undefined) this.#addOwed();
    this.#bytesSinceBeat += this.#batch.bytes;
    this.#traffic.bytesSent += this.#batch.bytes;
    this.#batch.writeTo(this.socket);
  }

  /** A pong returns the time of its ping plus the time that it has waited here, so the wait is not measured. */
  #addOwed(): void {
    const { clock, settings } = this.#services;
    const nowMs = clock.monotonicMs();
    if (this.#owesPing) {
      this.#pingedMs ??= nowMs;
      this.#batch.add(linkKind.ping, encodeTime(nowMs));
    }
    // Limit the answers: a node that sends pings but never reads must not fill our memory.
    if (this.#owedPongOffsetMs !== undefined && this.socket.writableLength < settings.queuedBytesMax)
      this.#batch.add(linkKind.pong, encodeTime(nowMs + this.#owedPongOffsetMs));
    this.#owesPing = false;
    this.#owedPongOffsetMs = undefined;
  }

  /** Sends the reason to the other side, and closes. */
  refuse(reason: string): void {
    this.post(linkKind.refusal, encodeUtf8(reason).subarray(0, refusalBytesMax));
    this.end(reason);
  }

  /** Sends all waiting frames and closes. Calls the owner's `onClosed` at once. */
  end(reason: string, state: "draining" | "closed" = "closed"): void {
    if (this.#state !== "live" || this.socket.connecting) {
      if (this.#state !== "closed") this.destroy(reason);
      return;
    }
    this.#flush();
    this.#leave(state, reason);
    // The socket is still read: unread, the other side's last bytes would reset the connection before ours arrive.
    this.socket.end();
    const cancel = this.#services.clock.setTimer(goodbyeMs, () => this.socket.destroy());
    this.socket.on("close", cancel);
  }

  /** Closes at once; waiting frames are lost. */
  destroy(reason: string): void {
    this.#leave("closed", reason);
    this.socket.destroy();
  }

  /** Called at each beat, after all available input was read. */
  beat(nowMs: number): void {
    const { silenceMs, beatMs, idleBeats } = this.#services.settings;
    if (this.#owesPing || this.#owedPongOffsetMs !== undefined) this.#sending.request();
    this.bytesOfLastBeat = this.#bytesSinceBeat;
    this.#bytesSinceBeat = 0;
    this.#beatsSinceDatagram++;
    this.#beatsSincePing++;
    if (this.bytesOfLastBeat > 0 || this.#pingedMs !== undefined) this.#silentBeats++;
    if (this.#silentBeats > silenceMs / beatMs)
      this.destroy(`received nothing for ${Math.round(nowMs - this.heardMs)} ms`);
    else if (this.#silentBeats >= suspectBeats || this.#beatsSincePing >= idleBeats) this.ping();
  }

  /** When another connection to the same process falls silent, this one has to answer within the same time. */
  shareSilence(other: PeerConnection): void {
    if (other.#silentBeats !== suspectBeats || this.#silentBeats >= suspectBeats) return;
    this.#silentBeats = suspectBeats;
    this.ping();
  }

  #received(chunk: Buffer): void {
    if (this.#isClosed) return;
    this.heardMs = this.#services.clock.monotonicMs();
    this.#silentBeats = 0;
    const isFirst = this.#traffic.bytesReceived === 0;
    this.#traffic.bytesReceived += chunk.length;
    const parser = this.#parser;
    parser.push(chunk);
    while (parser.next()) {
      if (parser.kind === linkKind.ping) this.#onPing(decodeTime(parser.payload));
      else if (parser.kind === linkKind.pong) this.#onPong(decodeTime(parser.payload));
      else this.#owner.onFrame(parser.kind, parser.payload);
      if (this.#isClosed) return;
    }
    if (parser.fault === undefined) return;
    const isTls = isFirst && beginsTls(chunk);
    this.#owner.onFault(isTls ? onlyOtherUsesTls : `sent ${parser.fault}`, isTls);
  }

  #onPing(sentMs: number): void {
    this.#owedPongOffsetMs = sentMs - this.heardMs;
    this.#sendOwed();
  }

  #onPong(sentMs: number): void {
    this.#pingedMs = undefined;
    if (!Number.isFinite(sentMs)) return;
    // The two clocks differ in speed, so a wait may seem a little longer than it was.
    this.roundTripMs = Math.max(0, this.heardMs - sentMs);
    this.measuredMs = this.heardMs;
  }

  get #isClosed(): boolean {
    return this.#state === "closed";
  }

  #leave(state: "draining" | "closed", reason: string): void {
    const wasLive = this.#state === "live";
    this.#state = state;
    if (wasLive) this.#owner.onClosed(reason);
  }
}

function encodeTime(ms: number): Uint8Array {
  const payload = Buffer.allocUnsafe(8);
  payload.writeDoubleLE(ms);
  return payload;
}

function decodeTime(payload: Uint8Array): number {
  return new DataView(payload.buffer, payload.byteOffset, payload.length).getFloat64(0, true);
}

export function newTraffic(): Traffic {
  return { bytesSent: 0, bytesReceived: 0, framesDropped: 0 };
}

/** Payloads up to this size are copied next to their headers. A larger payload gets its own buffer in the write. */
const copiedBytesMax = 8 * 1024;

/**
 * Frames that are sent together. All frames that a turn sends to one node (heartbeats of all groups, entries,
 * acknowledgements) become one write, and usually one packet.
 */
class FrameBatch {
  readonly #kinds: number[] = [];
  readonly #payloads: Uint8Array[] = [];
  #copiedBytes = 0;
  #bytes = 0;

  /** Size of all frames since the last write, including headers. */
  get bytes(): number {
    return this.#bytes;
  }

  add(kind: number, payload: Uint8Array): void {
    this.#kinds.push(kind);
    this.#payloads.push(payload);
    this.#copiedBytes += linkHeaderBytes + (payload.length <= copiedBytesMax ? payload.length : 0);
    this.#bytes += linkHeaderBytes + payload.length;
  }

  /** Writes all frames at once. The socket owns their payloads from then on. */
  writeTo(socket: Socket): void {
    const count = this.#kinds.length;
    if (count === 0) return;
    const copied = Buffer.allocUnsafe(this.#copiedBytes);
    // A corked socket sends several buffers in one system call.
    if (this.#bytes > this.#copiedBytes) socket.cork();
    let start = 0;
    let end = 0;
    for (let index = 0; index < count; index++) {
      const payload = this.#payloads[index] as Uint8Array;
      writeLinkHeader(copied, end, payload.length, this.#kinds[index] as number);
      end += linkHeaderBytes;
      if (payload.length <= copiedBytesMax) {
        copied.set(payload, end);
        end += payload.length;
      } else {
        socket.write(copied.subarray(start, end));
        socket.write(payload);
        start = end;
      }
    }
    if (start < end) socket.write(start === 0 ? copied : copied.subarray(start, end));
    if (this.#bytes > this.#copiedBytes) socket.uncork();
    this.clear();
  }

  clear(): void {
    this.#kinds.length = 0;
    this.#payloads.length = 0;
    this.#copiedBytes = 0;
    this.#bytes = 0;
  }
}
