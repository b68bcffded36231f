/**
 * Tracks the connections that have not logged in. Anybody who reaches a port can open them, so they have little time,
 * and they give up their place as soon as another connection needs it. The oldest goes first: a real client logs in
 * within a few round trips, so the oldest connection is the least likely to do it.
 */
import type { Duplex } from "node:stream";
import type { Clock } from "@quipu/core";

/**
 * The time allowed from the TCP handshake to the login, including the TLS handshake. A slow network needs a few
 * seconds.
 */
export const loginTimeoutMs = 10_000;

export interface LoginDeadline {
  readonly clock: Pick<Clock, "setTimer">;
  /** Returns true while the server cannot check logins. A timeout that expires during that time starts again. */
  readonly isSuspended?: () => boolean;
}

export class UnauthenticatedConnections {
  readonly #deadline: LoginDeadline | undefined;
  /** The function that frees the slot of each open connection, including those that have logged in. */
  readonly #releases = new WeakMap<Duplex, () => void>();
  /** The connections that have not logged in, oldest first, each with a function that cancels its timer. */
  readonly #waiting = new Map<Duplex, () => void>();
  /** The number of connections that were closed because they did not log in in time, or to make room. */
  closed = 0;

  /** Without `deadline`, the caller must close connections that take too long. */
  constructor(deadline?: LoginDeadline) {
    this.#deadline = deadline;
  }

  get size(): number {
    return this.#waiting.size;
  }

  /**
   * Tracks a new TCP connection. `release` frees its slot; it is called once, when the connection closes or is evicted.
   */
  add(socket: Duplex, release: () => void = () => undefined): void {
    this.#releases.set(socket, release);
    socket.once("close", () => this.#forget(socket));
    this.loggedOut(socket);
  }

  /** Marks a connection as logged in. `stream` is the socket given to {@link add}, or the TLS socket on top of it. */
  loggedIn(stream: Duplex): void {
    const socket = tcpSocketOf(stream);
    this.#waiting.get(socket)?.();
    this.#waiting.delete(socket);
  }

  /** Marks a connection as not logged in, and starts its timeout. A timeout that is already running is not extended. */
  loggedOut(stream: Duplex): void {
    const socket = tcpSocketOf(stream);
    if (this.#releases.has(socket) && !this.#waiting.has(socket)) this.#startTimer(socket);
  }

  /**
   * Closes the oldest connection for which `mayEvict` is true, and frees its slot at once. Returns false if there is
   * none.
   */
  evictOldest(mayEvict: (socket: Duplex) => boolean = () => true): boolean {
    for (const socket of this.#waiting.keys()) {
      if (!mayEvict(socket)) continue;
      this.#close(socket);
      return true;
    }
    return false;
  }

  #startTimer(socket: Duplex): void {
    const cancel = this.#deadline?.clock.setTimer(loginTimeoutMs, () => {
      if (this.#deadline?.isSuspended?.() === true) this.#startTimer(socket);
      else this.#close(socket);
    });
    this.#waiting.set(socket, cancel ?? (() => undefined));
  }

  #close(socket: Duplex): void {
    this.closed += 1;
    this.#forget(socket);
    socket.destroy();
  }

  #forget(socket: Duplex): void {
    this.loggedIn(socket);
    this.#releases.get(socket)?.();
    this.#releases.delete(socket);
  }
}

/** Node.js has no public way from a TLS socket to the TCP socket under it. */
function tcpSocketOf(stream: Duplex): Duplex {
  return (stream as { readonly _parent?: Duplex | null })._parent ?? stream;
}
