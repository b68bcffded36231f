/** The services that a node provides to each of its links. */
import type { Clock, Traffic } from "@quipu/core";
import type { LinkHello } from "@quipu/protocol";
import type { Log } from "../process/log.ts";
import { refusalLogMs, refusalsRememberedMax } from "./limits.ts";
import type { ConnectionServices } from "./peer-connection.ts";
import type { PeerTlsSettings } from "./tls.ts";

/** The cluster's secret, or two while one replaces the other. Two nodes connect if they have one in common. */
export interface PeerSecrets {
  /** Read for each handshake, because they can be replaced. */
  readonly values: readonly string[];
  /** Calls `listener` when the values have changed. Returns a function that removes the listener. */
  onRenewal?(listener: () => void): () => void;
}

export interface LinkContext extends ConnectionServices {
  readonly secrets: PeerSecrets;
  readonly tls: PeerTlsSettings | undefined;
  readonly refusals: RefusalLog;
  /** Creates a hello with a new nonce. */
  newHello(): LinkHello;
  /** True if this node knows only the addresses of the others, and accepts any node that answers there. */
  readonly acceptsAnyName: boolean;
  /** Returns why a node with this identity is refused although it has the secret, or undefined. */
  refusalOf(own: LinkHello, other: LinkHello): string | undefined;
  trafficOf(name: string): Traffic;
  /** Delivers a control message. Returns what is wrong with it, or undefined. */
  onControl(name: string, payload: Uint8Array): string | undefined;
  /** Delivers a datagram. Returns what is wrong with it, or undefined. */
  onDatagram(member: number, frame: Uint8Array): string | undefined;
}

interface Refusal {
  /** Host of the other side, with its port if this node connected to it. */
  readonly address: string;
  /** The name of the other node. Undefined if the connection ended before the node sent it. */
  readonly name: string | undefined;
  readonly reason: string;
}

/** Logs each refusal once instead of at every attempt, because a refused node retries all the time. */
export class RefusalLog {
  readonly #log: Log;
  readonly #clock: Clock;
  readonly #isInTransit: ((name: string) => boolean) | undefined;
  readonly #remembered = new Map<string, { readonly atMs: number; repeats: number }>();

  constructor(log: Log, clock: Clock, isInTransit?: (name: string) => boolean) {
    this.#log = log;
    this.#clock = clock;
    this.#isInTransit = isInTransit;
  }

  /** Like {@link warn}, unless one of the two nodes is starting or stopping. A name that is only claimed must not get here. */
  warnIfUnexpected(what: string, refusal: Refusal): void {
    const { address, name, reason } = refusal;
    if (name !== undefined && this.#isInTransit?.(name) === true)
      this.#log.debug({ address, peer: name, reason }, what);
    else this.warn(what, refusal);
  }

  warn(what: string, { address, name, reason }: Refusal): void {
    const key = `${what} ${address} ${name ?? ""} ${reason}`;
    const nowMs = this.#clock.monotonicMs();
    const known = this.#remembered.get(key);
    if (known !== undefined && nowMs - known.atMs < refusalLogMs) {
      known.repeats++;
      return;
    }
    if (this.#remembered.size >= refusalsRememberedMax) {
      for (const [other, { atMs }] of this.#remembered)
        if (nowMs - atMs >= refusalLogMs) this.#remembered.delete(other);
      if (this.#remembered.size >= refusalsRememberedMax) return;
    }
    this.#remembered.set(key, { atMs: nowMs, repeats: 0 });
    const repeats = known === undefined || known.repeats === 0 ? {} : { repeats: known.repeats };
    this.#log.warn({ address, ...(name === undefined ? {} : { peer: name }), reason, ...repeats }, what);
  }
}
