/** Counts the subscriptions of a server's clients, for PUBSUB, INFO and the reply of PUBLISH. */
import { Budget, OutOfSteps, stringOfBytes } from "@quipu/core";
import { globMatches } from "@quipu/state";
import type { User } from "../../users/rights.ts";

/** By SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE. */
export type SubscriptionKind = "channel" | "pattern" | "sharded";

export interface SubscribedName {
  readonly kind: SubscriptionKind;
  readonly name: Uint8Array;
}

interface Client {
  readonly user: User | undefined;
}

/**
 * The steps for counting the patterns that match one channel: at most a quarter of a millisecond. The remaining patterns
 * get the message too, but are not counted.
 */
const countingStepsMax = 2_500;

export class Subscribers {
  readonly #byKind: Record<SubscriptionKind, Map<string, { name: Uint8Array; clients: Set<Client> }>> = {
    channel: new Map(),
    pattern: new Map(),
    sharded: new Map(),
  };

  add(client: Client, { kind, name }: SubscribedName): void {
    const text = stringOfBytes(name);
    const clients = this.#byKind[kind].get(text)?.clients ?? new Set();
    this.#byKind[kind].set(text, { name, clients: clients.add(client) });
  }

  delete(client: Client, { kind, name }: SubscribedName): void {
    const text = stringOfBytes(name);
    const clients = this.#byKind[kind].get(text)?.clients;
    if (clients?.delete(client) === true && clients.size === 0) this.#byKind[kind].delete(text);
  }

  /** Returns the names that have subscribers. */
  names(kind: SubscriptionKind): readonly Uint8Array[] {
    return Array.from(this.#byKind[kind].values(), ({ name }) => name);
  }

  countOf(kind: SubscriptionKind, name: Uint8Array): number {
    return this.#byKind[kind].get(stringOfBytes(name))?.clients.size ?? 0;
  }

  /** Returns the number of subscriptions that get a message on this channel. */
  receiversOf(channel: Uint8Array, isSharded: boolean): number {
    if (isSharded) return this.countOf("sharded", channel);
    let count = this.countOf("channel", channel);
    const budget = new Budget(countingStepsMax);
    try {
      for (const { name, clients } of this.#byKind.pattern.values()) {
        let allowed = 0;
        for (const { user } of clients) if (user?.mayRead(channel) === true) allowed++;
        if (allowed > 0 && globMatches(name, channel, budget)) count += allowed;
      }
    } catch (error) {
      if (!(error instanceof OutOfSteps)) throw error;
    }
    return count;
  }
}
