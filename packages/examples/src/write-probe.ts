/** Writes continuously to its own counter, so that pauses are visible independently of the count. */
import { delay } from "@quipu/testkit/delay";
import { WriteGaps } from "@quipu/testkit/write-gaps";
import type { Client } from "quipudb-client";

const probeKey = "demo:probe";
/** The pause between two writes: far below the shortest outage that matters. */
const intervalMs = 10;

export class WriteProbe {
  readonly gaps: WriteGaps = new WriteGaps(() => performance.now());
  readonly #client: Client;
  readonly #running: Promise<void>;
  #isStopped = false;

  constructor(client: Client) {
    this.#client = client;
    this.#running = this.#run();
    // `stop()` reports the error.
    this.#running.catch(() => undefined);
  }

  /** Stops, and deletes the counter. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
    await this.#client.counter(probeKey).delete();
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      await this.#client.counter(probeKey).add(1);
      this.gaps.succeeded();
      await delay(intervalMs);
    }
  }
}
