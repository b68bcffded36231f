/**
 * The transport between the nodes of a cluster. It implements the port `Network`, which addresses members, and sends
 * control messages to nodes by name. docs/design/peers.md#peer-transport explains the design.
 */
import type { AddressInfo, Server, Socket } from "node:net";
import {
  type Clock,
  type Network,
  type PeerAddress,
  type PeerLinks,
  type PeerLinksOptions,
  type PeerSelf,
  type PeerStatus,
  QuipuError,
  type Random,
  type Traffic,
} from "@quipu/core";
import { startTicks } from "@quipu/log";
import {
  decodeControl,
  helloNonceBytes,
  isNodeName,
  type LinkHello,
  linkKind,
  linkVersionMax,
  linkVersionMin,
} from "@quipu/protocol";
import { featureLevelMax, featureLevelMin } from "@quipu/state";
import { descriptorLimit } from "../connections/client-slots.ts";
import { UnauthenticatedConnections } from "../connections/unauthenticated.ts";
import { listenOn } from "../process/listen-failure.ts";
import type { Log } from "../process/log.ts";
import { mismatchOf } from "./handshake.ts";
import { type IncomingContext, IncomingLinks } from "./incoming-links.ts";
import {
  unauthenticatedMaxWithin,
  controlHeadroomBytes,
  defaultPeerSettings,
  goodbyeMs,
  type PeerSettings,
  secretBytesMin,
} from "./limits.ts";
import { type PeerSecrets, RefusalLog } from "./link-context.ts";
import { LinkPair } from "./link-pair.ts";
import { OutgoingLink, type OutgoingOwner } from "./outgoing-link.ts";
import { newTraffic } from "./peer-connection.ts";
import { createPeerServer, describeFailure, type PeerTlsSettings } from "./tls.ts";

export type { PeerTlsSettings } from "./tls.ts";

export interface PeerTransportOptions extends PeerLinksOptions {
  /** Each has at least 16 bytes. */
  readonly secrets: PeerSecrets;
  readonly tls?: PeerTlsSettings | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** For tests: other protocol versions. */
  readonly protocol?: { readonly min: number; readonly max: number };
  readonly settings?: Partial<PeerSettings>;
}

export class PeerTransport implements PeerLinks {
  readonly network: Network;
  readonly #options: PeerTransportOptions;
  readonly #settings: PeerSettings;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  /**
   * Accepted connections that are not authenticated, including those in a TLS handshake and refused ones that are
   * closing.
   */
  readonly #unauthenticated = new UnauthenticatedConnections();
  readonly #process: number;
  readonly #context: OutgoingOwner & IncomingContext;
  readonly #incoming: IncomingLinks;
  readonly #outgoing = new Map<string, OutgoingLink>();
  /** The reachable nodes, by name and by member. */
  readonly #pairs = new Map<string, LinkPair>();
  readonly #byMember = new Map<number, LinkPair>();
  #members: readonly number[] = [];
  readonly #traffic = new Map<string, Traffic>();
  #self: PeerSelf;
  #member = 0;
  #onFrame: ((from: number, frame: Uint8Array) => boolean | void) | undefined;
  #onDown: ((member: number) => void) | undefined;
  #isRenewalScheduled = false;
  #isClosed = false;
  #stopTicks: () => void = () => {};

  private constructor(options: PeerTransportOptions) {
    const { secrets, self, random } = options;
    this.#options = options;
    this.#self = self;
    const secretBytes = Math.min(...secrets.values.map((secret) => Buffer.byteLength(secret)));
    if (secretBytes < secretBytesMin) {
      const text = `the cluster secret has ${secretBytes} bytes, but needs at least ${secretBytesMin}`;
      throw new QuipuError("INVALID_CONFIGURATION", text);
    }
    if (!isNodeName(self.name)) throw new QuipuError("INVALID_CONFIGURATION", `invalid node name: ${self.name}`);
    this.#settings = {
      ...defaultPeerSettings,
      unauthenticatedMax: unauthenticatedMaxWithin(descriptorLimit()),
      ...options.settings,
    };
    this.#process = random.uint32() + random.below(0x1_0000) * 0x1_0000_0000;
    this.#context = this.#newContext();
    this.#incoming = new IncomingLinks(this.#context);
    this.#server = createPeerServer(options.tls, this.#settings.handshakeMs, {
      onSocket: (socket) => this.#incoming.take(socket),
      onTlsFailure: (error, socket) => {
        const address = socket.remoteAddress ?? "unknown address";
        // Node.js only reports a handshake that takes too long, and leaves its connection open.
        socket.destroy();
        // The other side ended the connection: it has restarted, or is reconnecting.
        if ((error as NodeJS.ErrnoException).code === "ECONNRESET") return;
        const reason = `TLS: ${describeFailure(error)}`;
        this.#context.refusals.warn("rejected a node", { address, name: undefined, reason });
      },
    });
    this.#server.on("connection", (socket) => this.#accept(socket));
    this.network = {
      listen: (member, onFrame, onDown) => {
        this.#onDown = onDown;
        this.#listenAs(member, onFrame);
      },
      send: (to, frame) => this.#byMember.get(to)?.main.offer(linkKind.datagram, frame, this.#settings.queuedBytesMax),
      peers: () => this.#members,
    };
  }

  /**
   * Resolves when the peer port is open; other nodes may connect later. Rejects with PORT_IN_USE or
   * INVALID_CONFIGURATION.
   */
  static async start(options: PeerTransportOptions): Promise<PeerTransport> {
    const transport = new PeerTransport(options);
    await transport.#open();
    return transport;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo | null)?.port ?? 0;
  }

  /** Changes this node's identity. All links reconnect, so that the other nodes learn it. */
  setSelf(self: PeerSelf): void {
    const { name, cluster, node } = this.#self;
    if (self.name === name && self.cluster === cluster && self.node === node) return;
    this.#self = self;
    this.#renewSoon();
  }

  setPeers(peers: ReadonlyMap<string, PeerAddress>): void {
    if (this.#isClosed) return;
    for (const [name, link] of this.#outgoing) {
      const address = peers.get(name);
      if (address?.host === link.address.host && address.port === link.address.port) continue;
      this.#outgoing.delete(name);
      link.stop();
    }
    for (const [name, address] of peers) {
      if (name === this.#self.name || this.#outgoing.has(name)) continue;
      this.#outgoing.set(name, new OutgoingLink(name, address, this.#context));
    }
    this.#disconnectRemovedNodes();
  }

  /** Disconnects nodes that were removed from the cluster. */
  #disconnectRemovedNodes(): void {
    const own = this.#newHello();
    for (const link of [...this.#incoming.links()]) {
      const reason = link.hello === undefined ? undefined : this.#refusalOf(own, link.hello);
      if (reason !== undefined) link.refuse(reason);
    }
    for (const { hello, connection } of [...this.#outgoing.values()]) {
      const reason = hello === undefined || connection === undefined ? undefined : this.#refusalOf(own, hello);
      if (reason !== undefined) connection?.refuse(reason);
    }
  }

  /** Sends a control message; it may be lost. Without an own link to the node, uses the one that the node opened. */
  sendControl(name: string, payload: Uint8Array): void {
    const connection = this.#pairs.get(name)?.main ?? this.#incoming.get(name)?.connection;
    connection?.offer(linkKind.control, payload, this.#settings.queuedBytesMax + controlHeadroomBytes);
  }

  /** Returns the address from which a node has connected to this one, or undefined if it is not connected. */
  hostOf(name: string): string | undefined {
    return this.#incoming.get(name)?.address.replace(/^::ffff:/, "");
  }

  peers(): readonly PeerStatus[] {
    return [...this.#outgoing.values()].map((link) => this.#statusOf(link));
  }

  /** Sends all waiting frames, and closes all connections. */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#stopTicks();
    for (const link of this.#outgoing.values()) link.stop();
    this.#incoming.close();
    await new Promise<void>((resolve) => {
      // Connections in a TLS handshake belong to no link yet, so close them here.
      const cancel = this.#options.clock.setTimer(goodbyeMs, () => {
        for (const socket of this.#sockets) socket.destroy();
      });
      this.#server.close(() => {
        cancel();
        resolve();
      });
    });
  }

  #accept(socket: Socket): void {
    if (this.#unauthenticated.size >= this.#settings.unauthenticatedMax) {
      this.#unauthenticated.evictOldest();
      const refusal = { address: socket.remoteAddress ?? "unknown address", name: undefined };
      const reason = "too many unauthenticated connections";
      this.#context.refusals.warn("closed the oldest connection to make room", { ...refusal, reason });
    }
    this.#sockets.add(socket);
    this.#unauthenticated.add(socket, () => this.#sockets.delete(socket));
  }

  async #open(): Promise<void> {
    const { host, port } = this.#options.listen;
    await listenOn(this.#server, "--peer-port", host, port);
    const { clock, log } = this.#options;
    this.#server.on("error", (error) => log.warn({ reason: error.message }, "the peer port failed"));
    const { beatMs } = this.#settings;
    // Run beats after all waiting input was read, and skip them if this process was paused: a late timer does not
    // mean that other nodes were silent.
    this.#stopTicks = startTicks(clock, { tickMs: beatMs, pauseMs: beatMs }, () => this.#beat()).stop;
    for (const source of [this.#options.secrets, this.#options.tls]) {
      const stopRenewals = source?.onRenewal?.(() => this.#relink());
      this.#server.once("close", () => stopRenewals?.());
    }
    this.setPeers(this.#options.peers);
  }

  /** Replaces every connection without a gap, so that none outlives the secret or certificate that opened it. */
  #relink(): void {
    if (this.#isClosed) return;
    // A handshake in progress may have passed its checks already.
    while (this.#unauthenticated.size > 0) this.#unauthenticated.evictOldest();
    this.#incoming.relink();
    for (const link of this.#outgoing.values()) link.relink();
  }

  #beat(): void {
    const nowMs = this.#options.clock.monotonicMs();
    this.#incoming.beat(nowMs);
    for (const link of this.#outgoing.values()) link.beat(nowMs);
    for (const pair of this.#pairs.values()) pair.beat();
  }

  #listenAs(member: number, onFrame: (from: number, frame: Uint8Array) => boolean | void): void {
    this.#onFrame = onFrame;
    if (member === this.#member) return;
    this.#member = member;
    this.#renewSoon();
  }

  /** Deferred, so that all changes of one callback go into the same hello. */
  #renewSoon(): void {
    if (this.#isRenewalScheduled) return;
    this.#isRenewalScheduled = true;
    process.nextTick(() => {
      this.#isRenewalScheduled = false;
      if (this.#isClosed) return;
      this.#incoming.renew();
      for (const link of this.#outgoing.values()) link.renew();
    });
  }

  #newContext(): OutgoingOwner & IncomingContext {
    const { clock, random, secrets, tls, log, onReachable, acceptsAnyName = false } = this.#options;
    return {
      clock,
      random,
      secrets,
      tls,
      settings: this.#settings,
      acceptsAnyName,
      refusals: new RefusalLog(log, clock, this.#options.isInTransit),
      newHello: () => this.#newHello(),
      refusalOf: (own, other) => this.#refusalOf(own, other),
      trafficOf: (name) => this.#trafficOf(name),
      onControl: (name, payload) => this.#onControl(name, payload),
      onDatagram: (member, frame) =>
        member !== 0 && this.#onFrame?.(member, frame) === false ? "a datagram with a wrong checksum" : undefined,
      onDown: (member) => this.#onDown?.(member),
      heardOnDialledMs: ({ name, process }) => {
        const link = this.#outgoing.get(name);
        return (link?.hello?.process === process ? link.connection?.heardMs : undefined) ?? -Infinity;
      },
      dials: (name) => this.#outgoing.has(name),
      outgoingChanged: (link, isReachable) => {
        this.#findPairs();
        onReachable?.(link.name, isReachable);
      },
      incomingChanged: (name) => {
        this.#findPairs();
        const accepted = this.#incoming.get(name);
        if (accepted === undefined) return;
        this.#unauthenticated.loggedIn(accepted.connection.socket);
        this.#outgoing.get(name)?.nudge();
      },
    };
  }

  #newHello(): LinkHello {
    const { random, protocol } = this.#options;
    return {
      ...this.#self,
      versionMin: protocol?.min ?? linkVersionMin,
      versionMax: protocol?.max ?? linkVersionMax,
      member: this.#member,
      process: this.#self.process ?? this.#process,
      featureLevelMin,
      featureLevelMax,
      nonce: Uint8Array.from({ length: helloNonceBytes }, () => random.below(256)),
    };
  }

  #refusalOf(own: LinkHello, other: LinkHello): string | undefined {
    const { admit } = this.#options;
    const { name, cluster, node } = other;
    const mismatch = mismatchOf(own, other) ?? this.#numberTaken(other);
    if (mismatch !== undefined) return mismatch;
    if (admit !== undefined) return admit({ name, cluster, node, process: other.process });
    return this.#outgoing.has(name) ? undefined : `${own.name} does not know a node ${name}`;
  }

  /** Checks that no connected node with another name has the same number. */
  #numberTaken({ name, node, cluster }: LinkHello): string | undefined {
    if (node === 0) return undefined;
    const live = [...this.#outgoing.values()].flatMap((link) => (link.connection === undefined ? [] : [link.hello]));
    for (const link of this.#incoming.links()) live.push(link.hello);
    const other = live.find((hello) => hello?.node === node && hello.cluster === cluster && hello.name !== name);
    return other === undefined ? undefined : `${name} has node number ${node}, which is the number of ${other.name}`;
  }

  #onControl(name: string, payload: Uint8Array): string | undefined {
    const decoded = decodeControl(payload);
    if (decoded.fault !== undefined) return decoded.fault;
    this.#options.onControl(name, decoded.message);
    return undefined;
  }

  #trafficOf(name: string): Traffic {
    let traffic = this.#traffic.get(name);
    if (traffic === undefined) this.#traffic.set(name, (traffic = newTraffic()));
    return traffic;
  }

  #findPairs(): void {
    this.#pairs.clear();
    this.#byMember.clear();
    for (const { name, connection, hello } of this.#outgoing.values()) {
      if (connection === undefined || hello === undefined) continue;
      const pair = new LinkPair(this.#self.name, connection, hello, this.#incoming.get(name));
      this.#pairs.set(name, pair);
      if (hello.member !== 0) this.#byMember.set(hello.member, pair);
    }
    this.#members = [...this.#byMember.keys()].sort((left, right) => left - right);
  }

  #statusOf(link: OutgoingLink): PeerStatus {
    const { name, address, problem, problemKind } = link;
    const pair = this.#pairs.get(name);
    const hello = pair === undefined ? (this.#incoming.get(name)?.hello ?? link.hello) : link.hello;
    return {
      name,
      address,
      reachable: pair !== undefined,
      node: hello?.node,
      queuedBytes: pair?.main.queuedBytes ?? 0,
      roundTripMs: pair?.roundTripMs,
      isIdle: pair?.main.isInUse !== true,
      problem,
      problemKind,
      ...this.#trafficOf(name),
    };
  }
}
