/** All connections that other nodes opened: unauthenticated ones, and one link for each node name. */
import type { Socket } from "node:net";
import { decodeHello, encodeHello, type LinkHello, linkKind } from "@quipu/protocol";
import { isDuplex, printable, proofOf, provenSecret, type Transcript, versionProblem } from "./handshake.ts";
import type { LinkContext } from "./link-context.ts";
import { PeerConnection } from "./peer-connection.ts";
import { bindingOf } from "./tls.ts";

export interface IncomingContext extends LinkContext {
  /** Returns when that process was last heard on the connection that this node has opened to it. */
  heardOnDialledMs(hello: LinkHello): number;
  /** Called when the link of a node has opened, been replaced or closed. */
  incomingChanged(name: string): void;
}

export class IncomingLinks {
  readonly #owner: IncomingOwner;
  readonly #unauthenticated = new Set<IncomingLink>();
  readonly #byName = new Map<string, IncomingLink>();
  /** The links that are being replaced, each with the monotonic time at which it is closed at the latest. */
  readonly #retiring = new Map<IncomingLink, number>();

  constructor(context: IncomingContext) {
    this.#owner = {
      ...context,
      admitIncoming: (link) => this.#admit(link),
      incomingClosed: (link) => this.#closed(link),
    };
  }

  get(name: string): IncomingLink | undefined {
    return this.#byName.get(name);
  }

  links(): Iterable<IncomingLink> {
    return new Set([...this.#byName.values(), ...this.#retiring.keys()]);
  }

  take(socket: Socket): void {
    this.#unauthenticated.add(new IncomingLink(socket, this.#owner));
  }

  beat(nowMs: number): void {
    const { handshakeMs } = this.#owner.settings;
    for (const link of this.#unauthenticated) {
      if (nowMs - link.connection.startedMs > handshakeMs) link.refuse(`did not authenticate within ${handshakeMs} ms`);
    }
    for (const link of this.#byName.values()) link.connection.beat(nowMs);
    for (const [link, untilMs] of this.#retiring) {
      if (nowMs <= untilMs) continue;
      if (this.#byName.get(link.hello?.name ?? "") !== link) link.connection.end("the same node reconnected");
      else link.refuse("did not reconnect after a secret or certificate was replaced");
    }
  }

  /** Asks all nodes to replace their connections, and closes those that do not in time. */
  relink(): void {
    for (const link of this.#unauthenticated) link.connection.destroy("a secret or certificate was replaced");
    for (const link of this.#byName.values()) {
      link.connection.post(linkKind.relink);
      this.#retire(link);
    }
  }

  #retire(link: IncomingLink): void {
    const { clock, settings } = this.#owner;
    if (!this.#retiring.has(link)) this.#retiring.set(link, clock.monotonicMs() + settings.handshakeMs);
  }

  /** Asks all nodes to connect again. */
  renew(): void {
    for (const link of [...this.#unauthenticated, ...this.links()]) {
      link.connection.post(linkKind.renewal);
      link.connection.end("renewed");
    }
  }

  close(): void {
    for (const link of [...this.#unauthenticated, ...this.links()]) link.connection.end("closed");
  }

  #admit(link: IncomingLink): string | undefined {
    const hello = link.hello;
    if (hello === undefined) return "no hello";
    const present = this.#byName.get(hello.name);
    const { clock, settings } = this.#owner;
    if (present?.hello !== undefined && present.hello.process !== hello.process) {
      const heardMs = Math.max(present.connection.heardMs, this.#owner.heardOnDialledMs(present.hello));
      if (clock.monotonicMs() - heardMs < settings.aliveMs) {
        return `another process is running as ${hello.name}: ${present.hello.process}, from ${present.address}`;
      }
    }
    this.#byName.set(hello.name, link);
    this.#unauthenticated.delete(link);
    // A node that replaces its connection closes the old one itself, after the last frames on it.
    if (present?.hello?.process === hello.process) this.#retire(present);
    else present?.connection.end("the same node reconnected");
    return undefined;
  }

  #closed(link: IncomingLink): void {
    this.#unauthenticated.delete(link);
    this.#retiring.delete(link);
    const name = link.hello?.name;
    if (name === undefined || this.#byName.get(name) !== link) return;
    this.#byName.delete(name);
    this.#owner.incomingChanged(name);
  }
}

interface IncomingOwner extends IncomingContext {
  /**
   * Called for a node that is authenticated and that {@link LinkContext.refusalOf} accepts. Returns a reason to refuse
   * it anyway, or undefined.
   */
  admitIncoming(link: IncomingLink): string | undefined;
  incomingClosed(link: IncomingLink): void;
}

/** A connection that another node opened: authenticates the node, and receives its frames. */
class IncomingLink {
  readonly connection: PeerConnection;
  readonly address: string;
  /** The identity that the other side claims; verified only once the link is open. */
  hello: LinkHello | undefined;
  readonly #owner: IncomingOwner;
  readonly #own: LinkHello;
  #transcript: Transcript | undefined;
  #isProven = false;

  constructor(socket: Socket, owner: IncomingOwner) {
    this.#owner = owner;
    this.#own = owner.newHello();
    this.address = socket.remoteAddress ?? "unknown address";
    this.connection = new PeerConnection(socket, owner, {
      onFrame: (kind, payload) => this.#onFrame(kind, payload),
      onFault: (reason) => this.refuse(reason),
      onClosed: () => owner.incomingClosed(this),
    });
  }

  /** Closes the connection, logs the reason, and sends it to the other side. */
  refuse(reason: string): void {
    const refusal = { address: this.address, name: this.hello?.name, reason: printable(reason) };
    this.#owner.refusals[this.#isProven ? "warnIfUnexpected" : "warn"]("rejected a node", refusal);
    this.connection.refuse(reason);
  }

  #onFrame(kind: number, payload: Uint8Array): void {
    switch (kind) {
      case linkKind.hello:
        return this.#onHello(payload);
      case linkKind.proof:
        return this.#onProof(payload);
      case linkKind.datagram:
        return this.#refuseFor(this.#owner.onDatagram(this.hello?.member ?? 0, payload));
      case linkKind.control:
        return this.#refuseFor(this.#owner.onControl(this.hello?.name ?? "", payload));
      case linkKind.refusal:
      case linkKind.renewal:
        return this.connection.end("the other node closed the link");
      default:
        return this.refuse(`sent a frame of kind ${kind} that only an acceptor sends`);
    }
  }

  #refuseFor(fault: string | undefined): void {
    if (fault !== undefined) this.refuse(`sent ${fault}`);
  }

  #onHello(payload: Uint8Array): void {
    if (this.hello !== undefined) return this.refuse("sent a second hello");
    const hello = decodeHello(payload);
    if (hello === undefined) return this.refuse("sent an invalid hello");
    this.hello = hello;
    const acceptorHello = encodeHello(this.#own);
    this.connection.post(linkKind.hello, acceptorHello);
    const problem = versionProblem(this.#own, hello);
    if (problem !== undefined) return this.refuse(problem);
    const binding = bindingOf(this.connection.socket);
    this.#transcript = { diallerHello: payload, acceptorHello, binding };
  }

  #onProof(payload: Uint8Array): void {
    const { hello } = this;
    const transcript = this.#transcript;
    if (hello === undefined || transcript === undefined) return this.refuse("sent a proof before a hello");
    const secret = provenSecret(payload, "dialler", this.#owner.secrets.values, transcript);
    if (secret === undefined) {
      return this.refuse(`wrong cluster secret: ${hello.name} and ${this.#own.name} have different ones`);
    }
    this.#isProven = true;
    this.connection.post(linkKind.proof, proofOf("acceptor", secret, transcript));
    const refusal = this.#owner.refusalOf(this.#own, hello) ?? this.#owner.admitIncoming(this);
    if (refusal !== undefined) return this.refuse(refusal);
    this.connection.post(linkKind.welcome);
    this.connection.open(this.#owner.trafficOf(hello.name), isDuplex(this.#own, hello));
    this.#owner.incomingChanged(hello.name);
  }
}
