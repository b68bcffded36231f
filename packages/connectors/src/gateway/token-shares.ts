/**
 * Counts a gateway's connections by the tokens that they have sent, so that no user can take all connections
 * (docs/design/security.md#user-isolation). The gateway does not know users and cannot check tokens. But a wrong token
 * counts only against itself, and its connection is evicted in favour of any other.
 */
import { createHash } from "node:crypto";
import type { Duplex } from "node:stream";
import { isWithinShare } from "@quipu/state";

/**
 * The maximum number of different tokens on one connection. A client that sends more without logging in is guessing.
 */
const tokensPerConnectionMax = 16;

export const tooManyWithToken =
  "this token has reached its connection limit on the gateway; close some connections or use another gateway";

interface Counted {
  /**
   * The hashes of the connection's tokens. Hashes have a fixed size, while the client chooses the length of a token.
   */
  readonly tokens: Set<string>;
  isLoggedIn: boolean;
}

export class TokenShares {
  readonly #max: number;
  readonly #connections = new WeakMap<Duplex, Counted>();
  /** For each token hash, the number of its connections, and of those that have not logged in yet. */
  readonly #counts = new Map<string, { all: number; pending: number }>();
  #loggedIn = 0;

  /** `max` is the limit on the connections of all tokens together. */
  constructor(max: number) {
    this.#max = max;
  }

  /**
   * Counts the connection for this token too, until it closes. Returns false if the token has used up its share. Call
   * it before a node gets the token, so that a refused client has done nothing.
   */
  claim(connection: Duplex, token: string): boolean {
    const hash = hashOf(token);
    const counted = this.#connections.get(connection) ?? this.#begin(connection);
    if (counted.tokens.has(hash) || connection.destroyed) return true;
    const { all, pending } = this.#counts.get(hash) ?? { all: 0, pending: 0 };
    const others = this.#loggedIn - (counted.isLoggedIn ? 1 : 0);
    // Pending connections with other tokens are not counted: they may be unauthenticated clients, which must not reduce
    // a user's share.
    if (counted.tokens.size === tokensPerConnectionMax || !isWithinShare(all, others + pending, this.#max))
      return false;
    this.#change(counted, () => counted.tokens.add(hash));
    return true;
  }

  /**
   * Like {@link TokenShares.claim}, but replaces the connection's earlier tokens, because a load balancer sends the
   * requests of many users on one connection.
   */
  claimOnly(connection: Duplex, token: string): boolean {
    const counted = this.#connections.get(connection);
    if (counted?.tokens.has(hashOf(token)) === true) return true;
    if (counted !== undefined) this.#change(counted, () => counted.tokens.clear());
    return this.claim(connection, token);
  }

  /** Records if a node has accepted a token of the connection. */
  setLoggedIn(connection: Duplex, isLoggedIn: boolean): void {
    const counted = this.#connections.get(connection);
    if (counted?.isLoggedIn === !isLoggedIn) this.#change(counted, () => (counted.isLoggedIn = isLoggedIn));
  }

  #begin(connection: Duplex): Counted {
    const counted: Counted = { tokens: new Set(), isLoggedIn: false };
    this.#connections.set(connection, counted);
    connection.once("close", () => {
      this.#count(counted, -1);
      this.#connections.delete(connection);
    });
    return counted;
  }

  #change(counted: Counted, change: () => unknown): void {
    this.#count(counted, -1);
    change();
    this.#count(counted, 1);
  }

  #count({ tokens, isLoggedIn }: Counted, step: 1 | -1): void {
    if (isLoggedIn) this.#loggedIn += step;
    for (const hash of tokens) {
      const { all, pending } = this.#counts.get(hash) ?? { all: 0, pending: 0 };
      if (all + step === 0) this.#counts.delete(hash);
      else this.#counts.set(hash, { all: all + step, pending: isLoggedIn ? pending : pending + step });
    }
  }
}

function hashOf(token: string): string {
  return createHash("sha256").update(token).digest("base64");
}
