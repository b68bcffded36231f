/** Runs the commands of the table, as long as this process is the one that serves it. */
import { type Clock, ignoring, QuipuError, withTimeout } from "@quipu/core";
import type { Fence } from "quipudb-client";
import type { OnceSender, Sent } from "./once-sender.ts";
import { PostgresAway } from "./postgres-link.ts";
import type { PostgresRows } from "./postgres-rows.ts";
import { type CommandRow, nothingSettled, type Settled } from "./row.ts";

export interface TableService {
  readonly rows: Pick<PostgresRows, "exchange">;
  readonly sender: Pick<OnceSender, "settle">;
  readonly waker: Waker;
  readonly pause: (ms: number) => Promise<void>;
  /** Called for each reason why rows have to wait, and with undefined when none waits. */
  readonly onTrouble: (why: string | undefined) => void;
  readonly onSettled?: (sent: Sent) => void;
}

/**
 * The number of rows taken at once: enough to make the commit cheap per row, and few enough that the first row does not
 * wait long for the last.
 */
const rowsPerExchange = 1000;

/**
 * The most rows taken at once. Rows that wait for a node or a shard are taken again, plus `rowsPerExchange` behind
 * them, up to this limit.
 */
const rowsPerExchangeMax = 5000;

/** The pause between attempts. The election of a shard's leader takes seconds. */
const retryMs = 200;

/**
 * Serves the table. Resolves when `signal` aborts and the results so far are stored, when another process has the lock
 * of `fence`, or when the lock must be released and acquired again.
 * @throws PostgresAway
 */
export async function serveTable(service: TableService, fence: Fence, signal: AbortSignal): Promise<void> {
  const { sender, waker, pause, onSettled } = service;
  let settled = nothingSettled;
  let limit = rowsPerExchange;
  while (!signal.aborted) {
    const rows = await exchange(service, settled, limit, signal);
    if (rows === undefined) return;
    settled = nothingSettled;
    if (rows.length === 0) {
      await waker.rest();
      continue;
    }
    waker.found();
    const result = await sender.settle(rows, fence, signal);
    if (result === undefined) return;
    settled = result;
    onSettled?.(result);
    if (result.needsNewToken) break;
    limit = Math.min(rowsPerExchangeMax, rowsPerExchange + result.open);
    if (result.done.length + result.answered.length + result.refused.length === 0) await pause(retryMs);
  }
  // If this fails, the next process sends these rows again, and gets the same replies.
  if (settled !== nothingSettled) await service.rows.exchange(settled, 0).catch(ignoring());
}

/** Retries the exchange while the database refuses it. Resolves to undefined if `signal` aborts first. */
async function exchange(
  { rows, pause, onTrouble }: TableService,
  settled: Settled,
  limit: number,
  signal: AbortSignal,
): Promise<readonly CommandRow[] | undefined> {
  while (!signal.aborted) {
    try {
      const taken = await rows.exchange(settled, limit);
      if (taken.length === 0) onTrouble(undefined);
      return taken;
    } catch (error) {
      if (!(error instanceof QuipuError) || error instanceof PostgresAway) throw error;
      onTrouble(error.message);
      await pause(retryMs);
    }
  }
  return undefined;
}

/**
 * The shortest and the longest pause between polls. A poll of the empty index of open rows costs the database about 0.1
 * ms.
 */
const firstMs = 1;
const lastMs = 25;

/**
 * Times the polls for new rows: soon after rows were found, and then less often.
 *
 * Applications do not notify the process, because PostgreSQL cannot prepare a transaction that has used NOTIFY
 * (docs/design/interfaces.md#outbox).
 */
export class Waker {
  readonly #clock: Pick<Clock, "setTimer">;
  #delayMs = firstMs;
  #isDue = false;
  #wake: () => void = () => undefined;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  /** Ends the current or next {@link Waker.rest} at once. */
  wake(): void {
    this.#isDue = true;
    this.#wake();
  }

  /** Resolves when it is time to poll again. */
  async rest(): Promise<void> {
    if (!this.#isDue) {
      const delayMs = this.#delayMs;
      this.#delayMs = Math.min(lastMs, delayMs * 2);
      await withTimeout(this.#clock, delayMs, new Promise<void>((resolve) => (this.#wake = resolve)));
      this.#wake = () => undefined;
    }
    this.#isDue = false;
  }

  /** Resets the pause after rows were found, because more may follow soon. */
  found(): void {
    this.#delayMs = firstMs;
  }
}
