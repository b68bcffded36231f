/**
 * One TCP or TLS connection to another node, opened by either side: frames in both directions, heartbeats, and the
 * reason why it ended.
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
  /** See {@link PeerLinksOptions.isResting}. */
  readonly isResting?: (() => boolean) | undefined;
}

const nothing = new Uint8Array(0);

export class PeerConnection {
  readonly socket: Socket;
  readonly startedMs: number;
  /** The monotonic time at which the last bytes arrived. */
  heardMs: number;
  /** The monotonic time at which this side last sent a ping. */
  lastPingMs: number = -Infinity;
  /** Counts this connection alone, until {@link PeerConnection.open} adds it to the totals of a node. */
  traffic: Traffic = newTraffic();
  readonly #services: ConnectionServices;
  readonly #owner: ConnectionOwner;
  readonly #parser = new LinkFrameParser();
  readonly #batch = new FrameBatch();
  readonly #sending: TurnTask;
  /** Heartbeats since the last bytes arrived. Not milliseconds, because a paused process receives nothing. */
  #silentBeats = 0;
  /** True if a datagram or control message was sent or received since the last heartbeat. */
  #isUsed = true;
  /** True if a datagram was sent since the last heartbeat, and if one was received. */
  #hasSent = false;
  #hasReceived = false;
  #beatsUnused = 0;
  #roundTripMs: number | undefined;
  /** The time of the first ping since the last pong. */
  #pingedMs: number | undefined;
  #isClosed = false;
  /** The monotonic time at which this node closed its sending side. It sends nothing afterwards. */
  #endedMs: number | undefined;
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
    socket.on("close", () => this.#closed(this.#socketError ?? "the other side closed the connection"));
  }

  /** The time of the last round trip, or of the one in progress if that is longer. */
  get roundTripMs(): number | undefined {
    if (this.#roundTripMs === undefined || this.#pingedMs === undefined) return this.#roundTripMs;
    return Math.max(this.#roundTripMs, this.#services.clock.monotonicMs() - this.#pingedMs);
  }

  get isOpen(): boolean {
    return this.#parser.isOpen && !this.#isClosed && this.#endedMs === undefined;
  }

  /** Bytes that wait in this process; the operating system may hold more. */
  get queuedBytes(): number {
    return this.#batch.bytes + this.socket.writableLength;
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
    this.#hasSent ||= kind === linkKind.datagram;
    this.#batch.add(kind, payload);
    this.traffic.framesSent++;
    this.traffic.bytesSent += linkHeaderBytes + payload.length;
    this.#sending.request();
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

  #flush(): void {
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
    this.#flush();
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
    // One side's pings are enough. Those of a busy sender would measure its own queue. Those of a resting sender cost
    // nothing, because they share a packet with its node heartbeat.
    const leavesToOther = this.#services.isResting?.() === true ? this.#hasReceived : this.#hasSent;
    this.#hasSent = this.#hasReceived = false;
    // A node that was paused skips its next heartbeat, but answers a ping at once.
    if (leavesToOther && this.#silentBeats <= 2) return;
    const payload = Buffer.allocUnsafe(8);
    payload.writeDoubleLE(nowMs);
    this.#pingedMs ??= nowMs;
    this.lastPingMs = nowMs;
    this.post(linkKind.ping, payload);
  }

  #received(chunk: Buffer): void {
    if (this.#isClosed) return;
    this.heardMs = this.#services.clock.monotonicMs();
    this.#silentBeats = 0;
    const isFirst = this.traffic.bytesReceived === 0;
    this.traffic.bytesReceived += chunk.length;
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
        this.#hasReceived ||= parser.kind === linkKind.datagram;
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
    this.#pingedMs = undefined;
    if (roundTripMs >= 0) this.#roundTripMs = roundTripMs;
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
