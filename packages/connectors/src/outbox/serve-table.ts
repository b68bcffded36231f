/** Runs the commands of the table, as long as this process is the one that serves it. */
import { QuipuError } from "@quipu/core";
import type { Fence } from "quipudb-client";
import type { OnceSender, Sent } from "./once-sender.ts";
import type { PostgresRows } from "./postgres-rows.ts";
import { type CommandRow, nothingSettled, type Settled } from "./row.ts";
import type { Waker } from "./waker.ts";

export interface TableService {
  readonly rows: Pick<PostgresRows, "exchange">;
  readonly sender: Pick<OnceSender, "settle">;
  readonly waker: Waker;
  readonly pause: (ms: number) => Promise<void>;
  /** Called for each reason why rows have to wait, and with undefined when none waits. */
  readonly onTrouble: (why: string | undefined) => void;
  readonly onSettled?: (sent: Sent) => void;
}

/** Enough for one commit to cost little for each row, and few enough for the first one not to wait long for the last one. */
const rowsPerExchange = 1000;

/** Rows that wait for a node or a shard are taken again, with as many behind them; but not more than this. */
const rowsPerExchangeMax = 5000;

/** A database that restarts, or fails over, takes seconds. So does a shard without a leader. */
const retryMs = 200;

/**
 * Resolves when `signal` aborts, and what was done until then is written down; when another process has the lock of `fence`; or when the lock is to be
 * released and taken anew, also because the table is another one by now.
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
  if (settled !== nothingSettled) await service.rows.exchange(settled, 0).catch(ignoreLoss);
}

/** Repeats the exchange until the database answers. Undefined: `signal` aborted before, or the lock is that of another table. */
async function exchange(
  { rows, pause, onTrouble }: TableService,
  settled: Settled,
  limit: number,
  signal: AbortSignal,
): Promise<readonly CommandRow[] | undefined> {
  while (!signal.aborted) {
    try {
      const taken = await rows.exchange(settled, limit);
      if (taken?.length === 0) onTrouble(undefined);
      return taken;
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      onTrouble(error.message);
      await pause(retryMs);
    }
  }
  return undefined;
}

function ignoreLoss(error: unknown): void {
  if (!(error instanceof QuipuError)) throw error;
}
