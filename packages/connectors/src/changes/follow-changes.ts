/**
 * Follows the counters with a prefix, and writes their values into the table.
 *
 * It resumes at the table's position, and reads all counters only if there is no position yet or events are missing.
 * Changes that arrive during a write are written together, and only the last one of each counter.
 */
import { type Clock, hasCode } from "@quipu/core";
import type { WatchEvent, WatchOptions } from "quipudb-client";
import { PostgresAway } from "../outbox/postgres-link.ts";
import type { ChangesTable, Progress, Values } from "./changes-table.ts";

/** The maximum number of counters with unwritten changes. At this number, reading waits for the database. */
const unwrittenMax = 10_000;
const retryMs = 200;
/**
 * The interval between checks of the table. If no counter changes, nothing else would notice that the database was
 * rolled back.
 */
const checkIntervalMs = 1_000;

export interface FollowOptions {
  readonly table: Pick<ChangesTable, "progress" | "write" | "isAsLeft">;
  readonly prefix: string;
  readonly signal: AbortSignal;
  readonly watch: (options: WatchOptions) => AsyncIterable<WatchEvent>;
  /** Returns the current position of Quipu's events. */
  readonly position: () => Promise<string>;
  /** Reads all counters with the prefix, in pages. */
  readonly pages: () => AsyncIterable<Values>;
  readonly clock: Pick<Clock, "setTimer">;
  readonly pause: (ms: number) => Promise<void>;
  readonly onTrouble: (why: string | undefined) => void;
}

/**
 * Keeps the table in sync with the counters. Resolves when `signal` aborts.
 * @throws PostgresAway
 */
export async function followChanges(options: FollowOptions): Promise<void> {
  const { signal, table, pause, onTrouble } = options;
  while (!signal.aborted) {
    let progress = await persistently(options, () => table.progress());
    while (progress !== undefined && !signal.aborted) {
      progress = await (progress.position === null ? readAll(options, progress) : follow(options, progress));
    }
    if (signal.aborted) return;
    onTrouble("the table was modified externally, or the database was rolled back; rebuilding the table");
    await pause(retryMs);
  }
}

/**
 * Writes all counters into the table. Resolves to undefined if the table is not as this process left it, or if `signal`
 * aborted.
 */
async function readAll(options: FollowOptions, { round: lastRound }: Progress): Promise<Progress | undefined> {
  const { table, position, pages } = options;
  let round = lastRound;
  return persistently(options, async () => {
    // Each attempt has its own round, because a counter that the previous attempt found may be gone.
    round += 1n;
    // Changes after this position arrive again later, as events.
    const start = await position();
    for await (const page of pages()) if (!(await table.write(page, { position: null, round }))) return undefined;
    const progress = { position: start, round };
    return (await table.write(new Map(), progress, true)) ? progress : undefined;
  });
}

/**
 * Writes changes as they arrive. Resolves when all counters have to be read again or `signal` aborts, and to undefined
 * if the table is not as this process left it.
 */
async function follow(options: FollowOptions, { position, round }: Progress): Promise<Progress | undefined> {
  const { watch, prefix, signal, table, clock } = options;
  const failing = new AbortController();
  let unwritten = new Map<string, bigint | null>();
  let last = position;
  let isAsLeft = true;
  let isCheckDue = false;
  let writing: Promise<void> | undefined;
  const write = async (): Promise<void> => {
    while (isAsLeft && (isCheckDue || unwritten.size > 0) && !signal.aborted) {
      if (isCheckDue) {
        isAsLeft = (await persistently(options, () => table.isAsLeft())) ?? true;
        isCheckDue = false;
        continue;
      }
      const values = unwritten;
      const progress = { position: last, round };
      unwritten = new Map();
      isAsLeft = (await persistently(options, () => table.write(values, progress))) ?? true;
    }
    if (!isAsLeft) failing.abort();
    writing = undefined;
  };
  const startWriting = (): void => {
    if (writing !== undefined) return;
    writing = Promise.resolve().then(write);
    writing.catch(() => failing.abort());
  };
  const check = (): void => {
    isCheckDue = true;
    startWriting();
    cancelCheck = clock.setTimer(checkIntervalMs, check);
  };
  let cancelCheck = clock.setTimer(checkIntervalMs, check);
  // oxlint-disable-next-line no-restricted-properties -- Neither is a timeout, and their controllers live as long.
  const ends = AbortSignal.any([signal, failing.signal]);
  try {
    for await (const event of watch({ prefix, signal: ends, ...(position === null ? {} : { after: position }) })) {
      if (event.type === "gap") {
        last = null;
        break;
      }
      if (event.type !== "change") continue;
      unwritten.set(event.key, event.valueType === "integer" ? event.value : null);
      // The position is null if more changes of the same moment follow. After a crash, those already written arrive
      // again.
      last = event.position ?? last;
      startWriting();
      if (unwritten.size >= unwrittenMax) await writing;
    }
  } finally {
    cancelCheck();
  }
  await writing;
  return isAsLeft ? { position: last, round } : undefined;
}

/** Retries `work` while Quipu is away or PostgreSQL refuses it. Resolves to undefined if `signal` aborts first. */
async function persistently<Result>(
  { signal, pause, onTrouble }: FollowOptions,
  work: () => Promise<Result>,
): Promise<Result | undefined> {
  while (!signal.aborted) {
    try {
      const result = await work();
      onTrouble(undefined);
      return result;
    } catch (error) {
      if (!hasCode(error, "CONNECTION_LOST") || error instanceof PostgresAway) throw error;
      onTrouble(error.message);
      await pause(retryMs);
    }
  }
  return undefined;
}
