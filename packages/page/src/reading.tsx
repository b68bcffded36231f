/** Reads data for a view. It ignores replies that come too late, and tries again after an outage. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { gather } from "./gather.ts";
import { isPassing, RequestFailed } from "./server.ts";
import { visibleText } from "./visible-text.ts";

interface ReadState<Found> {
  /** The last result. It stays during an outage, but not after a refusal. */
  readonly found?: Found | undefined;
  /** The time of that result. */
  readonly atMs: number;
  readonly problem?: Error | undefined;
  readonly isReading: boolean;
}

export interface Reading<Found> extends ReadState<Found> {
  readonly again: () => void;
}

const retryMs = 1_000;

/**
 * Calls `load` at once, and again when `subject` changes. A change of `news` does the same after `waitMs`, so that many
 * cost one request. `isWanted` tells a long `load` whether to go on.
 */
export function useRead<Found>(
  subject: string,
  load: (isWanted: () => boolean) => Promise<Found>,
  news?: unknown,
  waitMs: number = 200,
): Reading<Found> {
  const [state, setState] = useState<ReadState<Found>>({ atMs: 0, isReading: true });
  const [attempt, setAttempt] = useState(0);
  const latest = useRef({ load, news, changed: (): void => undefined }).current;
  latest.load = load;
  useEffect(() => {
    let isWanted = true;
    const loads = gather(waitMs, async () => {
      try {
        const found = await latest.load(() => isWanted);
        if (isWanted) setState({ found, atMs: Date.now(), isReading: false });
      } catch (error) {
        if (!isWanted) return;
        const kept = isPassing(error) ? {} : { found: undefined };
        setState((now) => ({ ...now, ...kept, problem: error as Error, isReading: false }));
        if (isPassing(error)) window.setTimeout(() => isWanted && loads.changed(), retryMs);
      }
    });
    Object.assign(latest, { news, changed: loads.changed });
    setState((now) => ({ ...now, isReading: true }));
    loads.start();
    return () => {
      isWanted = false;
      loads.end();
    };
  }, [subject, attempt]);
  useEffect(() => {
    if (latest.news !== news) latest.changed();
    latest.news = news;
  }, [news]);
  return { ...state, again: () => setAttempt((count) => count + 1) };
}

/** Says why a read has failed. */
export function ReadProblem({ problem }: { readonly problem: Error | undefined }): JSX.Element | null {
  if (problem === undefined) return null;
  const text = problem instanceof RequestFailed ? visibleText(problem.message) : "The node did not respond";
  return <p role="alert">{isPassing(problem) ? `${text}. Trying again …` : text}</p>;
}
