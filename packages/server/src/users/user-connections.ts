/**
 * Counts each user's connections to this node, over all ports, so that no user can take them all
 * (docs/design/security.md#user-isolation).
 */
import { isWithinShare, OwnerUsage } from "@quipu/state";
import type { User } from "./rights.ts";

export interface CountedConnection {
  /** Closes the connection at once. */
  destroy(): unknown;
}

export class UserConnections {
  readonly #owners = new Map<CountedConnection, string | undefined>();
  readonly #owned = new OwnerUsage();

  countOf(name: string): number {
    return this.#owned.countOf(name);
  }

  /** True if the connection may be assigned to the user. `clientsMax` is the node's limit. */
  hasRoom(connection: CountedConnection, { owner, limits }: User, clientsMax: number): boolean {
    if (owner === undefined || this.#owners.get(connection) === owner) return true;
    return this.hasRoomFor(owner, limits.connections, clientsMax);
  }

  /** True if the user may have one more connection. `limit` is the one that an admin has set, if any. */
  hasRoomFor(owner: string, limit: number | undefined, clientsMax: number): boolean {
    const own = this.#owned.countOf(owner);
    return own < (limit ?? Infinity) && isWithinShare(own, this.#owners.size, clientsMax);
  }

  /** Assigns a connection to a user. `user` is undefined if the connection is closed, or no longer logged in. */
  assign(connection: CountedConnection, user: User | undefined): void {
    this.#owned.add(this.#owners.get(connection), -1, 0);
    this.#owned.add(user?.owner, 1, 0);
    if (user === undefined) this.#owners.delete(connection);
    else this.#owners.set(connection, user.owner);
  }

  closeAllOf(name: string): void {
    for (const [connection, owner] of [...this.#owners]) if (owner === name) connection.destroy();
  }
}

export function tooManyConnections({ name }: User): string {
  return `user ${name} has reached its connection limit on this node; close some connections, or ask an admin (quipu user usage)`;
}
