/** What the steps of one migration share, and what they have to tell the operator. */
import type { OldBuild } from "./builds.ts";
import type { Requests } from "./requests.ts";

export interface Migration {
  readonly build: OldBuild;
  readonly requests: Requests;
  readonly notes: Notes;
  readonly shardCount: number;
  /** The names of the users who may change something. */
  readonly writers: readonly string[];
  readonly forgetsHttpKeys: boolean;
}

const counted = {
  bounds: "Counters whose own bounds became key rules, which stay when the counter expires or is deleted",
  periods: "Customers (prefix{tag}) who got a period for the FROM of their keys, which their new keys follow too",
  prefixRules: "Keys without a hash tag whose FROM became a prefix rule, which new keys with that prefix follow too",
  idleFroms: "Key rules whose FROM was dropped, because the key has no windows",
  unlistedGrants: "Grants that are spent or never expire, of which Q.REVOKE can take nothing back",
  sessions: "SDK sessions that have ended, so that a call in progress has an unknown outcome",
  crossShardReplies:
    "Idempotency keys on several shards whose reply is lost, so that a retry gets an error and changes nothing",
  httpKeys: "Idempotency keys of HTTP that were forgotten, so that a retry is applied again",
} as const;

export class Notes {
  readonly #counts = new Map<keyof typeof counted, number>();
  readonly #texts = new Set<string>();

  count(what: keyof typeof counted): void {
    this.#counts.set(what, (this.#counts.get(what) ?? 0) + 1);
  }

  add(text: string): void {
    this.#texts.add(text);
  }

  get lines(): readonly string[] {
    return [...this.#texts, ...[...this.#counts].map(([what, count]) => `${counted[what]}: ${count}.`)];
  }
}
