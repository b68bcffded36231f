/**
 * Polls for appends of other nodes. LISTEN would need its own session, which PgBouncer does not provide, and NOTIFY
 * makes all commits of the database wait for each other.
 */
import type { Clock } from "@quipu/core";

/**
 * The pause after a poll that found a new batch; it doubles while polls find none. Nodes that write notice each other
 * after one or two appends.
 */
const pauseMsMin = 10;
/** The longest pause: an idle log costs one small statement in this time. The external engine polls as well. */
const pauseMsMax = 1_000;

export interface WatchOptions {
  readonly clock: Clock;
  /** The number of the newest batch on the server. */
  readonly newest: () => Promise<number>;
  /** The number of the newest batch that this node knows. */
  readonly known: () => number;
  readonly onHint: (nextBatch: number) => void;
}

export function watchLog({ clock, newest, known, onHint }: WatchOptions): { readonly close: () => void } {
  let isClosed = false;
  let pauseMs = pauseMsMin;
  let last = known();
  let cancel = (): void => undefined;
  const look = async (): Promise<void> => {
    // The external engine reports an unreachable server.
    const number = await newest().catch(() => 0);
    if (isClosed) return;
    const isNews = number > Math.max(last, known());
    pauseMs = isNews ? pauseMsMin : Math.min(pauseMs * 2, pauseMsMax);
    if (isNews) {
      last = number;
      onHint(number + 1);
    }
    next();
  };
  const next = (): void => {
    cancel = clock.setTimer(pauseMs, () => void look());
  };
  next();
  return {
    close: () => {
      isClosed = true;
      cancel();
    },
  };
}
