/** Counts the subscriptions of a server's clients, for PUBSUB, INFO and the reply of PUBLISH. */
import { Budget, OutOfSteps, stringOfBytes } from "@quipu/core";
import { Interest } from "@quipu/shard";
import { globMatches } from "@quipu/state";
import { literalStart } from "../../users/authorizing-handler.ts";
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

interface Subscribed {
  readonly name: Uint8Array;
  readonly clients: Set<Client>;
}

/** A pattern, with the prefix of the channels that it can match. */
interface Pattern extends Subscribed {
  readonly query: { readonly database: 0; readonly key: Uint8Array; readonly isPrefix: true };
}

export class Subscribers {
  readonly #byKind = {
    channel: new Map<string, Subscribed>(),
    pattern: new Map<string, Pattern>(),
    sharded: new Map<string, Subscribed>(),
  };
  readonly #patternsByPrefix = new Interest();

  add(client: Client, { kind, name }: SubscribedName): void {
    const text = stringOfBytes(name);
    const present = this.#byKind[kind].get(text);
    if (present !== undefined) return void present.clients.add(client);
    const clients = new Set<Client>().add(client);
    if (kind !== "pattern") return void this.#byKind[kind].set(text, { name, clients });
    const pattern: Pattern = { name, clients, query: { database: 0, key: literalStart(name), isPrefix: true } };
    this.#byKind.pattern.set(text, pattern);
    this.#patternsByPrefix.add(pattern);
  }

  delete(client: Client, { kind, name }: SubscribedName): void {
    const text = stringOfBytes(name);
    const present = this.#byKind[kind].get(text);
    if (present?.clients.delete(client) !== true || present.clients.size > 0) return;
    this.#byKind[kind].delete(text);
    if (kind === "pattern") this.#patternsByPrefix.delete(present as Pattern);
  }

  /** Returns the number of names that have subscribers. */
  nameCount(kind: SubscriptionKind): number {
    return this.#byKind[kind].size;
  }

  /** Returns the names that have subscribers. */
  names(kind: SubscriptionKind): readonly Uint8Array[] {
    return Array.from<Subscribed, Uint8Array>(this.#byKind[kind].values(), ({ name }) => name);
  }

  countOf(kind: SubscriptionKind, name: Uint8Array): number {
    return this.#byKind[kind].get(stringOfBytes(name))?.clients.size ?? 0;
  }

  /** Returns the number of subscriptions that get a message on this channel. */
  receiversOf(channel: Uint8Array, isSharded: boolean): number {
    if (isSharded) return this.countOf("sharded", channel);
    let count = this.countOf("channel", channel);
    if (this.#patternsByPrefix.isEmpty) return count;
    const budget = new Budget(countingStepsMax);
    try {
      for (let audience = this.#patternsByPrefix.of(0, channel); audience !== undefined; audience = audience.wider) {
        for (const { name, clients } of audience.watchers as Set<Pattern>) {
          budget.spend(1);
          if (!globMatches(name, channel, budget)) continue;
          for (const { user } of clients) if (user?.mayRead(channel) === true) count++;
          budget.spend(clients.size);
        }
      }
    } catch (error) {
      if (!(error instanceof OutOfSteps)) throw error;
    }
    return count;
  }
}
