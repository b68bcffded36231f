/**
 * One TCP or TLS connection to another node, opened by either side: frames in both directions, heartbeats, and the
 * reason why it ended.
 */
import type { Socket } from "node:net";
import type { Clock, Traffic } from "@quipu/core";
import {
  encodeUtf8,
  hasCheckedHeaders,
  LinkFrameParser,
  linkHeaderBytes,
  linkKind,
  refusalBytesMax,
} from "@quipu/protocol";
import type { Flusher } from "./flusher.ts";
import { FrameBatch } from "./frame-batch.ts";
import { goodbyeMs, type PeerSettings } from "./limits.ts";
import { beginsTls, describeFailure, onlyOtherUsesTls } from "./tls.ts";

export interface ConnectionOwner {
  /** Called for every frame except heartbeats. */
  onFrame(kind: number, payload: Uint8Array): void;
  /** The other side violated the protocol. Answer with {@link PeerConnection.refuse}. */
  onFault(reason: string): void;
  /** Called once. `reason` says what the other side, the network or this node did. */
  onClosed(reason: string): void;
}

export interface ConnectionServices {
  readonly clock: Clock;
  readonly settings: PeerSettings;
  readonly flusher: Flusher;
}

const nothing = new Uint8Array(0);

export class PeerConnection {
  readonly socket: Socket;
  readonly startedMs: number;
  /** The monotonic time at which the last bytes arrived. */
  heardMs: number;
  roundTripMs: number | undefined;
  /** Counts this connection alone, until {@link PeerConnection.open} adds it to the totals of a node. */
  traffic: Traffic = newTraffic();
  readonly #services: ConnectionServices;
  readonly #owner: ConnectionOwner;
  readonly #parser = new LinkFrameParser();
  readonly #batch = new FrameBatch();
  #isFlushWaiting = false;
  /** Heartbeats since the last bytes arrived. Not milliseconds, because a paused process receives nothing. */
  #silentBeats = 0;
  /** True if a datagram or control message was sent or received since the last heartbeat. */
  #isUsed = true;
  #beatsUnused = 0;
  #isClosed = false;
  /** The monotonic time at which this node closed its sending side. It sends nothing afterwards. */
  #endedMs: number | undefined;
  #socketError: string | undefined;

  constructor(socket: Socket, services: ConnectionServices, owner: ConnectionOwner) {
    this.socket = socket;
    this.#services = services;
    this.#owner = owner;
    this.startedMs = services.clock.monotonicMs();
    this.heardMs = this.startedMs;
    socket.setNoDelay(true);
    socket.on("data", (chunk: Buffer) => this.#received(chunk));
    socket.on("error", (error) => (this.#socketError ??= describeFailure(error)));
    socket.on("close", () => this.#closed(this.#socketError ?? "the other side closed the connection"));
  }

  get isOpen(): boolean {
    return this.#parser.isOpen && !this.#isClosed && this.#endedMs === undefined;
  }

  /** Bytes that wait in this process; the operating system may hold more. */
  get queuedBytes(): number {
    return this.#batch.bytes + this.socket.writableLength;
  }

  /** Called after both hellos: from the next frame on, both directions use the headers of `version`. */
  speak(version: number): void {
    this.flush();
    this.#batch.isChecked = hasCheckedHeaders(version);
    this.#parser.isChecked = hasCheckedHeaders(version);
  }

  /** Called when both sides are authenticated. */
  open(traffic: Traffic): void {
    traffic.bytesSent += this.traffic.bytesSent;
    traffic.bytesReceived += this.traffic.bytesReceived;
    traffic.framesSent += this.traffic.framesSent;
    traffic.framesReceived += this.traffic.framesReceived;
    this.traffic = traffic;
    this.#parser.isOpen = true;
  }

  /** Notes that a frame was sent or received, to tell busy links from idle ones. */
  #use(kind: number): void {
    if (kind === linkKind.datagram || kind === linkKind.control) this.#isUsed = true;
  }

  /** Queues a frame without waiting. The connection owns the payload from then on. */
  post(kind: number, payload: Uint8Array = nothing): void {
    if (this.#isClosed || this.#endedMs !== undefined) return;
    this.#use(kind);
    this.#batch.add(kind, payload);
    this.traffic.framesSent++;
    this.traffic.bytesSent += linkHeaderBytes(this.#batch.isChecked) + payload.length;
    if (this.#isFlushWaiting) return;
    this.#isFlushWaiting = true;
    this.#services.flusher.soon(this);
  }

  /**
   * Like {@link PeerConnection.post}, but drops the frame if too many bytes wait already. An empty queue accepts any
   * frame.
   */
  offer(kind: number, payload: Uint8Array, queuedBytesMax: number): void {
    const queuedBytes = this.queuedBytes;
    if (queuedBytes > 0 && queuedBytes + payload.length > queuedBytesMax) this.traffic.framesDropped++;
    else this.post(kind, payload);
  }

  flush(): void {
    this.#isFlushWaiting = false;
    if (this.#isClosed) this.#batch.clear();
    else this.#batch.writeTo(this.socket);
  }

  /** Sends the reason to the other side, and closes. */
  refuse(reason: string): void {
    this.post(linkKind.refusal, encodeUtf8(reason).subarray(0, refusalBytesMax));
    this.end(reason);
  }

  /** Sends all waiting frames and closes. Calls the owner's `onClosed` at once. */
  end(reason: string): void {
    if (this.#isClosed) return;
    if (this.socket.connecting) {
      this.destroy(reason);
      return;
    }
    this.flush();
    this.#endedMs = this.#services.clock.monotonicMs();
    this.#closed(reason);
    this.socket.end();
    // Read and drop the other side's last bytes: unread, they would reset the connection before our last bytes arrive.
    this.socket.resume();
    const cancel = this.#services.clock.setTimer(goodbyeMs, () => this.socket.destroy());
    this.socket.on("close", cancel);
  }

  /** Closes at once; waiting frames are lost. */
  destroy(reason: string): void {
    this.#closed(reason);
    this.socket.destroy();
  }

  /** Called at each heartbeat, after all available input was read. */
  beat(nowMs: number): void {
    const { silenceMs, beatMs, idleBeats } = this.#services.settings;
    this.#beatsUnused = this.#isUsed ? 0 : this.#beatsUnused + 1;
    this.#isUsed = false;
    if (this.#beatsUnused % idleBeats !== 0) return;
    this.#silentBeats++;
    if (this.#silentBeats > silenceMs / beatMs) {
      this.destroy(`received nothing for ${Math.round(nowMs - this.heardMs)} ms`);
      return;
    }
    const payload = new Uint8Array(8);
    new DataView(payload.buffer).setFloat64(0, nowMs, true);
    this.post(linkKind.ping, payload);
  }

  #received(chunk: Buffer): void {
    if (this.#isClosed) return;
    this.heardMs = this.#services.clock.monotonicMs();
    this.#silentBeats = 0;
    const isFirst = this.traffic.bytesReceived === 0;
    this.traffic.bytesReceived += chunk.length;
    this.#services.flusher.reading();
    const parser = this.#parser;
    parser.push(chunk);
    while (parser.next()) {
      this.traffic.framesReceived++;
      // Limit the answers: a node that sends pings but never reads must not fill our memory.
      if (parser.kind === linkKind.ping)
        this.offer(linkKind.pong, parser.payload, this.#services.settings.queuedBytesMax);
      else if (parser.kind === linkKind.pong) this.#pong(parser.payload);
      else {
        this.#use(parser.kind);
        this.#owner.onFrame(parser.kind, parser.payload);
      }
      if (this.#isClosed) return;
    }
    if (parser.fault === undefined) return;
    this.#owner.onFault(isFirst && beginsTls(chunk) ? onlyOtherUsesTls : `sent ${parser.fault}`);
  }

  #pong(payload: Uint8Array): void {
    const sentMs = new DataView(payload.buffer, payload.byteOffset, payload.length).getFloat64(0, true);
    const roundTripMs = this.heardMs - sentMs;
    if (roundTripMs >= 0) this.roundTripMs = roundTripMs;
  }

  #closed(reason: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#owner.onClosed(reason);
  }
}

export function newTraffic(): Traffic {
  return { bytesSent: 0, bytesReceived: 0, framesSent: 0, framesReceived: 0, framesDropped: 0 };
}
