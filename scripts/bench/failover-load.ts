/** Callers that count through one SDK client without a pause, and the times of their acknowledgements. */
import { type Client, connect } from "quipudb-client";
import { quipuAddress } from "./peers/quipu-cluster.ts";

/** The number of callers: enough to keep a batch in flight, and few enough to leave the machine to the nodes. */
const callers = 16;
/** A longer failover counts as failed. */
const requestTimeoutMs = 60_000;

export class FailoverLoad {
  readonly #client: Client;
  readonly #key: string;
  #acknowledged = 0n;
  #isStopping = false;
  #callers: Promise<unknown> = Promise.resolve();
  /** The time of the last acknowledgement, and the longest time without one since the last mark. */
  #lastMs = performance.now();
  #longestGapMs = 0;

  static async start(ports: readonly number[], key: string): Promise<FailoverLoad> {
    const load = new FailoverLoad(await connect(quipuAddress(ports), { requestTimeoutMs }), key);
    load.#callers = Promise.all(Array.from({ length: callers }, () => load.#count()));
    // stop() reports a failed caller; until then the others continue.
    load.#callers.catch(() => {});
    return load;
  }

  private constructor(client: Client, key: string) {
    this.#client = client;
    this.#key = key;
  }

  /** Starts a new measurement. The first gap counts from the last acknowledgement before it. */
  mark(): void {
    this.#longestGapMs = 0;
  }

  /** The longest time without a successful write since mark(), including the present one. */
  get longestGapMs(): number {
    return Math.max(this.#longestGapMs, performance.now() - this.#lastMs);
  }

  /** Ends the callers and reads the counter; throws if it differs from the acknowledged increments. */
  async stop(): Promise<bigint> {
    this.#isStopping = true;
    try {
      await this.#callers;
      const found = await this.#client.counter(this.#key).get();
      if (found !== this.#acknowledged) {
        throw new Error(`${this.#key} holds ${found}; ${this.#acknowledged} increments were acknowledged`);
      }
      return found;
    } finally {
      await this.#client.close();
    }
  }

  async #count(): Promise<void> {
    while (!this.#isStopping) {
      await this.#client.counter(this.#key).add(1);
      const nowMs = performance.now();
      this.#longestGapMs = Math.max(this.#longestGapMs, nowMs - this.#lastMs);
      this.#lastMs = nowMs;
      this.#acknowledged += 1n;
    }
  }
}
