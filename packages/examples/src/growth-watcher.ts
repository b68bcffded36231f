/** Watches a prefix while a cluster grows, and checks the events: each counter only rises, up to its last value. */
import { delay } from "@quipu/testkit/delay";
import type { Client } from "quipudb-client";

/** The time after the last addition within which its event must come. */
const lateMsMax = 15_000;
const pollMs = 20;

export class GrowthWatcher {
  /** The number of changes that it was told. */
  changes = 0;
  /** Resolves when it gets every change from now on. */
  readonly begun: Promise<void>;
  readonly #values = new Map<string, bigint>();
  readonly #faults: string[] = [];
  readonly #ending = new AbortController();

  constructor(client: Client, prefix: string) {
    this.begun = new Promise((resolve) => {
      void this.#watch(client, prefix, resolve)
        .catch((error: unknown) => this.#faults.push(String(error)))
        .finally(resolve);
    });
  }

  async #watch(client: Client, prefix: string, onReply: () => void): Promise<void> {
    const onStatus = (error: unknown): void => (error === undefined ? onReply() : undefined);
    for await (const event of client.watch({ prefix, signal: this.#ending.signal, onStatus })) {
      if (event.type === "gap") this.#faults.push("events are missing");
      if (event.type !== "change") continue;
      const [before, value] = [this.#values.get(event.key) ?? 0n, event.value ?? 0n];
      if (value <= before) this.#faults.push(`${event.key} is ${value} after ${before}`);
      this.#values.set(event.key, value);
      this.changes += 1;
    }
  }

  /** Waits for the last values, stops, and returns what was wrong. */
  async finish(ledger: ReadonlyMap<string, number>): Promise<readonly string[]> {
    const behind = (): readonly string[] =>
      [...ledger]
        .filter(([key, value]) => this.#values.get(key) !== BigInt(value))
        .map(([key, value]) => `the last event of ${key} has ${this.#values.get(key)} instead of ${value}`);
    const endMs = performance.now() + lateMsMax;
    while (behind().length > 0 && performance.now() < endMs) await delay(pollMs);
    this.#ending.abort();
    return [...this.#faults, ...behind()];
  }
}
