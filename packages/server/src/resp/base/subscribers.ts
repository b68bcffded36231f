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
  /** The owner at the time of subscribing, whose steps count a pattern. */
  readonly owner: string | undefined;
  /** For a pattern, the prefixes of the channels that it can match and that its user may read. None is inside another. */
  readonly prefixes: readonly Uint8Array[];
}

/**
 * The steps for counting the patterns of one user that match one channel: at most a quarter of a millisecond. The user's
 * remaining patterns get the message too, but are not counted.
 */
const countingStepsMax = 2_500;
/** Many users divide these steps equally, but each gets enough for some usual patterns. */
const countingStepsOfAll = 10_000;
const countingStepsMin = 100;

interface Subscribed {
  readonly name: Uint8Array;
  readonly subscriptions: Set<Counted>;
}

/** The patterns of one user with one prefix. So a channel costs no steps for those of users who may not read it. */
interface Patterns {
  readonly owner: string | undefined;
  readonly query: { readonly database: 0; readonly key: Uint8Array; readonly isPrefix: true };
  readonly byName: Map<string, Subscribed>;
}

function patternsId(prefix: Uint8Array, owner: string | undefined): string {
  return `${prefix.length} ${stringOfBytes(prefix)}${owner ?? ""}`;
}

function addTo(byName: Map<string, Subscribed>, text: string, subscription: Counted): void {
  const subscribed = byName.get(text) ?? { name: subscription.name, subscriptions: new Set() };
  byName.set(text, subscribed);
  subscribed.subscriptions.add(subscription);
}

function deleteFrom(byName: Map<string, Subscribed>, text: string, subscription: Counted): void {
  const subscriptions = byName.get(text)?.subscriptions;
  if (subscriptions?.delete(subscription) === true && subscriptions.size === 0) byName.delete(text);
}

export class Subscribers {
  readonly #byKind = {
    channel: new Map<string, Subscribed>(),
    pattern: new Map<string, Subscribed>(),
    sharded: new Map<string, Subscribed>(),
  };
  readonly #patterns = new Map<string, Patterns>();
  readonly #patternsByPrefix = new Interest();

  add(subscription: Counted): void {
    const { kind, name, prefixes, owner } = subscription;
    const text = stringOfBytes(name);
    addTo(this.#byKind[kind], text, subscription);
    for (const key of prefixes) {
      const id = patternsId(key, owner);
      let patterns = this.#patterns.get(id);
      if (patterns === undefined) {
        patterns = { owner, query: { database: 0, key, isPrefix: true }, byName: new Map() };
        this.#patterns.set(id, patterns);
        this.#patternsByPrefix.add(patterns);
      }
      addTo(patterns.byName, text, subscription);
    }
  }

  /** Does nothing if the subscription was not added. */
  delete(subscription: Counted): void {
    const { kind, name, prefixes, owner } = subscription;
    const text = stringOfBytes(name);
    deleteFrom(this.#byKind[kind], text, subscription);
    for (const key of prefixes) {
      const id = patternsId(key, owner);
      const patterns = this.#patterns.get(id);
      if (patterns === undefined) continue;
      deleteFrom(patterns.byName, text, subscription);
      if (patterns.byName.size > 0) continue;
      this.#patterns.delete(id);
      this.#patternsByPrefix.delete(patterns);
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
    const byOwner = new Map<string | undefined, Patterns[]>();
    for (let audience = this.#patternsByPrefix.of(0, channel); audience !== undefined; audience = audience.wider) {
      for (const patterns of audience.watchers as Set<Patterns>) {
        const own = byOwner.get(patterns.owner);
        if (own === undefined) byOwner.set(patterns.owner, [patterns]);
        else own.push(patterns);
      }
    }
    const share = Math.max(countingStepsMin, Math.floor(countingStepsOfAll / byOwner.size));
    for (const own of byOwner.values()) count += countMatches(own, channel, Math.min(share, countingStepsMax));
    return count;
  }
}

/** Returns the number of subscriptions that get a message on the channel, as far as the steps suffice. */
function countMatches(all: readonly Patterns[], channel: Uint8Array, steps: number): number {
  const budget = new Budget(steps);
  let count = 0;
  try {
    for (const { byName } of all) {
      for (const { name, subscriptions } of byName.values()) {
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
