/** Counts the subscriptions of a server's clients, for PUBSUB, INFO and the reply of PUBLISH. */
import { Budget, OutOfSteps, stringOfBytes } from "@quipu/core";
import { Interest } from "@quipu/shard";
import { globMatches } from "@quipu/state";
import type { User } from "../../users/rights.ts";

/** By SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE. */
export type SubscriptionKind = "channel" | "pattern" | "sharded";

export interface SubscribedName {
  readonly kind: SubscriptionKind;
  readonly name: Uint8Array;
}

/** A subscription of one client. */
export interface Counted extends SubscribedName {
  readonly client: { readonly user: User | undefined };
  /** For a pattern, the prefixes of the channels that it can match and that its user may read. None is inside another. */
  readonly prefixes: readonly Uint8Array[];
}

/**
 * The steps for counting the patterns that match one channel: at most a quarter of a millisecond. The remaining patterns
 * get the message too, but are not counted.
 */
const countingStepsMax = 2_500;

interface Subscribed {
  readonly name: Uint8Array;
  readonly subscriptions: Set<Counted>;
}

/** A pattern, with one of its prefixes. So a channel costs no steps for the patterns of users who may not read it. */
interface Pattern extends Subscribed {
  readonly query: { readonly database: 0; readonly key: Uint8Array; readonly isPrefix: true };
}

function patternId(prefix: Uint8Array, pattern: string): string {
  return `${prefix.length} ${stringOfBytes(prefix)}${pattern}`;
}

export class Subscribers {
  readonly #byKind = {
    channel: new Map<string, Subscribed>(),
    pattern: new Map<string, Subscribed>(),
    sharded: new Map<string, Subscribed>(),
  };
  readonly #patterns = new Map<string, Pattern>();
  readonly #patternsByPrefix = new Interest();

  add(subscription: Counted): void {
    const { kind, name, prefixes } = subscription;
    const text = stringOfBytes(name);
    const subscribed = this.#byKind[kind].get(text) ?? { name, subscriptions: new Set() };
    this.#byKind[kind].set(text, subscribed);
    subscribed.subscriptions.add(subscription);
    for (const key of prefixes) {
      const id = patternId(key, text);
      const pattern: Pattern = this.#patterns.get(id) ?? {
        name,
        subscriptions: new Set(),
        query: { database: 0, key, isPrefix: true },
      };
      if (pattern.subscriptions.add(subscription).size > 1) continue;
      this.#patterns.set(id, pattern);
      this.#patternsByPrefix.add(pattern);
    }
  }

  /** Does nothing if the subscription was not added. */
  delete(subscription: Counted): void {
    const { kind, name, prefixes } = subscription;
    const text = stringOfBytes(name);
    const subscribed = this.#byKind[kind].get(text);
    if (subscribed?.subscriptions.delete(subscription) !== true) return;
    if (subscribed.subscriptions.size === 0) this.#byKind[kind].delete(text);
    for (const key of prefixes) {
      const id = patternId(key, text);
      const pattern = this.#patterns.get(id);
      if (pattern?.subscriptions.delete(subscription) !== true || pattern.subscriptions.size > 0) continue;
      this.#patterns.delete(id);
      this.#patternsByPrefix.delete(pattern);
    }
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
    return this.#byKind[kind].get(stringOfBytes(name))?.subscriptions.size ?? 0;
  }

  /** Returns the number of subscriptions that get a message on this channel. */
  receiversOf(channel: Uint8Array, isSharded: boolean): number {
    if (isSharded) return this.countOf("sharded", channel);
    let count = this.countOf("channel", channel);
    if (this.#patternsByPrefix.isEmpty) return count;
    const budget = new Budget(countingStepsMax);
    try {
      for (let audience = this.#patternsByPrefix.of(0, channel); audience !== undefined; audience = audience.wider) {
        for (const { name, subscriptions } of audience.watchers as Set<Pattern>) {
          budget.spend(1);
          if (!globMatches(name, channel, budget)) continue;
          for (const { client } of subscriptions) if (client.user?.mayRead(channel) === true) count++;
          budget.spend(subscriptions.size);
        }
      }
    } catch (error) {
      if (!(error instanceof OutOfSteps)) throw error;
    }
    return count;
  }
}
