/**
 * Follows the counters with a prefix, and writes their values into the table.
 *
 * It begins where the table ends. Only if there is nothing yet, or events are missing, it reads all counters. Changes that come while a write is in
 * progress are written together, and of each counter only the last one.
 */
import { type Clock, QuipuError } from "@quipu/core";
import type { WatchEvent, WatchOptions } from "quipudb-client";
import type { ChangesTable, Progress, Values } from "./changes-table.ts";

/** So many counters with unwritten changes; then reading waits for the database. */
const unwrittenMax = 10_000;
const retryMs = 200;
/** If no counter changes, nobody else would notice that the database went back in time. */
const lookMs = 1_000;

export interface FollowOptions {
  readonly table: Pick<ChangesTable, "progress" | "write" | "isAsLeft">;
  readonly prefix: string;
  readonly signal: AbortSignal;
  readonly watch: (options: WatchOptions) => AsyncIterable<WatchEvent>;
  /** The present position. */
  readonly position: () => Promise<string>;
  /** All counters with the prefix. */
  readonly pages: () => AsyncIterable<Values>;
  readonly clock: Pick<Clock, "setTimer">;
  readonly pause: (ms: number) => Promise<void>;
  readonly onTrouble: (why: string | undefined) => void;
}

/** Resolves when `signal` aborts. */
export async function followChanges(options: FollowOptions): Promise<void> {
  const { signal, table, pause, onTrouble } = options;
  while (!signal.aborted) {
    let progress = await persistently(options, () => table.progress());
    while (progress !== undefined && !signal.aborted) {
      progress = await (progress.position === null ? readAll(options, progress) : follow(options, progress));
    }
    if (signal.aborted) return;
    onTrouble(
      "somebody else has changed the table, or the database went back to an earlier state; making the table right again",
    );
    await pause(retryMs);
  }
}

/** Undefined: the table is not as this process left it, or `signal` aborted. */
async function readAll(options: FollowOptions, { round: lastRound }: Progress): Promise<Progress | undefined> {
  const { table, position, pages } = options;
  let round = lastRound;
  return persistently(options, async () => {
    // Also for each attempt: a counter that the last one has found may be gone.
    round += 1n;
    // Changes from here on are told again later.
    const start = await position();
    for await (const page of pages()) if (!(await table.write(page, { position: null, round }))) return undefined;
    const progress = { position: start, round };
    return (await table.write(new Map(), progress, true)) ? progress : undefined;
  });
}

/** Resolves when all has to be read again, or `signal` aborts. Undefined: the table is not as this process left it. */
async function follow(options: FollowOptions, { position, round }: Progress): Promise<Progress | undefined> {
  const { watch, prefix, signal, table, clock } = options;
  const failing = new AbortController();
  let unwritten = new Map<string, bigint | null>();
  let last = position;
  let isAsLeft = true;
  let isLookDue = false;
  let writing: Promise<void> | undefined;
  const write = async (): Promise<void> => {
    while (isAsLeft && (isLookDue || unwritten.size > 0) && !signal.aborted) {
      if (isLookDue) {
        isAsLeft = (await persistently(options, () => table.isAsLeft())) ?? true;
        isLookDue = false;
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
  const look = (): void => {
    isLookDue = true;
    startWriting();
    cancelLook = clock.setTimer(lookMs, look);
  };
  let cancelLook = clock.setTimer(lookMs, look);
  // oxlint-disable-next-line no-restricted-properties -- Neither is a timeout, and their controllers live as long.
  const ends = AbortSignal.any([signal, failing.signal]);
  try {
    for await (const event of watch({ prefix, signal: ends, ...(position === null ? {} : { after: position }) })) {
      if (event.type === "gap") {
        last = null;
        break;
      }
      if (event.type !== "change") continue;
      unwritten.set(event.key, event.holds === "integer" ? event.value : null);
      // Null: there are more changes of this moment. After a crash, those that are written already are told again.
      last = event.position ?? last;
      startWriting();
      if (unwritten.size >= unwrittenMax) await writing;
    }
  } finally {
    cancelLook();
  }
  await writing;
  return isAsLeft ? { position: last, round } : undefined;
}

/** Repeats the work until it succeeds. Undefined: `signal` aborted before. */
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
      if (!(error instanceof QuipuError) || error.code !== "CONNECTION_LOST") throw error;
      onTrouble(error.message);
      await pause(retryMs);
    }
  }
  return undefined;
}
