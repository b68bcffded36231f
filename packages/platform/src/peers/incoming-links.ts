/** All connections that other nodes opened: unauthenticated ones, and one link for each node name. */
import type { Socket } from "node:net";
import { IncomingLink, type IncomingOwner } from "./incoming-link.ts";
import type { LinkContext } from "./link-context.ts";
import { linkKind } from "@quipu/protocol";

export class IncomingLinks {
  readonly #owner: IncomingOwner;
  readonly #onAdmitted: (name: string, socket: Socket) => void;
  readonly #unauthenticated = new Set<IncomingLink>();
  readonly #byName = new Map<string, IncomingLink>();

  constructor(context: LinkContext, onAdmitted: (name: string, socket: Socket) => void) {
    this.#onAdmitted = onAdmitted;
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
    return this.#byName.values();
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
  }

  /** Asks all nodes to connect again. */
  renew(): void {
    for (const link of [...this.#unauthenticated, ...this.#byName.values()]) {
      link.connection.post(linkKind.renewal);
      link.connection.end("renewed");
    }
  }

  close(): void {
    for (const link of [...this.#unauthenticated, ...this.#byName.values()]) link.connection.end("closed");
  }

  #admit(link: IncomingLink): string | undefined {
    const hello = link.hello;
    if (hello === undefined) return "no hello";
    const present = this.#byName.get(hello.name);
    const { clock, settings } = this.#owner;
    if (present !== undefined && present.hello?.process !== hello.process) {
      const silentMs = clock.monotonicMs() - present.connection.heardMs;
      if (silentMs < settings.aliveMs) {
        return `another process runs as ${hello.name}: ${present.hello?.process ?? 0}, from ${present.address}`;
      }
    }
    this.#byName.set(hello.name, link);
    this.#unauthenticated.delete(link);
    present?.connection.end("the same node has connected again");
    this.#onAdmitted(hello.name, link.connection.socket);
    return undefined;
  }

  #closed(link: IncomingLink): void {
    this.#unauthenticated.delete(link);
    const name = link.hello?.name;
    if (name !== undefined && this.#byName.get(name) === link) this.#byName.delete(name);
  }
}
