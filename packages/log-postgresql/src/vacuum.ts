/** Makes the space of deleted rows reusable within seconds. */
import { QuipuError } from "@quipu/core";
import { PostgresqlClient } from "./client.ts";
import type { PostgresqlOptions } from "./options.ts";
import type { Tables } from "./tables.ts";

const delayMsDefault = 5_000;
/** The pause after a vacuum is at least this many times its duration, so large tables are vacuumed less often. */
const pauseFactor = 30;

/**
 * Vacuums the batches and blobs shortly after a deletion. Autovacuum comes at most once a minute, and each crash of the
 * server postpones it. The files never shrink, so they would keep the size of the longest gap.
 *
 * Autovacuum remains the fallback: for tables that take longer than a statement may, and for a role that does not own
 * the tables.
 */
export class Vacuum {
  readonly #options: PostgresqlOptions;
  /** A separate client, so that no statement waits for a vacuum or fails with it. */
  readonly #client: PostgresqlClient;
  readonly #statement: string;
  /** Defined from a request until its vacuum has ended. */
  #cancel: (() => void) | undefined;
  #isRequested = false;
  #durationMs = 0;
  #isClosed = false;

  constructor(options: PostgresqlOptions, { batches, blobs }: Tables) {
    this.#options = options;
    this.#client = new PostgresqlClient(options);
    // A locked table is being vacuumed by another node or by the server.
    this.#statement = `VACUUM (SKIP_LOCKED) ${batches}, ${blobs}`;
  }

  /** Call this after deleting rows. */
  request(): void {
    this.#isRequested = true;
    if (this.#cancel !== undefined || this.#isClosed) return;
    const { clock, vacuumDelayMs = delayMsDefault } = this.#options;
    this.#cancel = clock.setTimer(Math.max(vacuumDelayMs, pauseFactor * this.#durationMs), () => void this.#run());
  }

  close(): void {
    this.#isClosed = true;
    this.#cancel?.();
    this.#client.close();
  }

  async #run(): Promise<void> {
    const { clock } = this.#options;
    const startMs = clock.monotonicMs();
    this.#isRequested = false;
    try {
      await this.#client.run("write", this.#statement, []);
    } catch (error) {
      // Other statements report a failing server, and the next deletion tries again.
      if (!(error instanceof QuipuError)) throw error;
    }
    this.#durationMs = clock.monotonicMs() - startMs;
    this.#cancel = undefined;
    if (this.#isRequested) this.request();
  }
}
