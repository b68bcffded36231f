/**
 * Removes deleted rows from the table and its index. PostgreSQL does this by itself, but at most once a minute, and
 * each poll for new rows would scan all those deleted since.
 */
import { QuipuError } from "@quipu/core";
import type { PostgresLink } from "./postgres-link.ts";

/**
 * The number of deleted rows that triggers a vacuum. Scanning that many in the index takes less than 1 ms, and their
 * vacuum some milliseconds.
 */
const rowsPerVacuum = 5_000;

export class Vacuum {
  readonly #link: Pick<PostgresLink, "query">;
  #deleted = 0;
  #isRunning = false;

  /** `link` should be a separate connection, so that no row waits for the vacuum. */
  constructor(link: Pick<PostgresLink, "query">) {
    this.#link = link;
  }

  deleted(rows: number): void {
    this.#deleted += rows;
    if (this.#deleted >= rowsPerVacuum && !this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    this.#deleted = 0;
    try {
      // Without the right to do this, PostgreSQL answers with a warning, and its own vacuum comes later.
      await this.#link.query("VACUUM quipu_outbox");
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
    } finally {
      this.#isRunning = false;
    }
  }
}
