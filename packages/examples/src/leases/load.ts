/** Asks a limiter for decisions at a given pace, in a process of its own. Its parent is a `LoadProcess`. */
import { createHistogram } from "node:perf_hooks";
import { createInterface } from "node:readline";
import { setImmediate as nextTurn, setTimeout as delay } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";

export interface Pace {
  readonly seconds: number;
  /** Null is as fast as possible. */
  readonly perSecond: number | null;
  /** The most decisions that it waits for at a time. */
  readonly callers: number;
  /** Each request is for one of this many, at random. */
  readonly customers: number;
}

export type Order = { readonly run: Pace } | { readonly jumpMs: number };

export interface Figures {
  readonly decisions: number;
  readonly seconds: number;
  /** The decisions that were not made at once. */
  readonly waited: number;
  readonly medianUs: number;
  readonly p99Us: number;
}

/** `admitted` counts from the last news, and `open` are the requests without an answer. */
export type News =
  | { readonly admitted: number; readonly open: number }
  | { readonly figures: Figures }
  | { readonly isReady: true };

/** Resolves to an object whose `allowed` is true if the request is admitted. */
export type Decide = (customer: string) => Promise<{ readonly allowed: boolean }>;

/** Timers and replies get their turn after this many decisions. */
export const turnLength = 256;
const random = new SeededRandom(1);

/** A write to a pipe is synchronous, so the parent learns of all that was admitted before the turn in which this is killed. */
const tell = (news: News): void => void process.stdout.write(`${JSON.stringify(news)}\n`);

async function run(decide: Decide, { seconds, perSecond, callers, customers }: Pace): Promise<Figures> {
  const latencies = createHistogram();
  const startMs = performance.now();
  const counts = { decisions: 0, open: 0, waited: 0, admitted: 0, skipped: 0 };
  let wake = (): void => undefined;
  const begin = (): void => {
    const beginMs = performance.now();
    counts.open++;
    // An error ends the process.
    void decide(`c${random.below(customers)}`).then(({ allowed }) => {
      latencies.record(Math.max(1, Math.round(1e6 * (performance.now() - beginMs))));
      counts.open--;
      counts.admitted += Number(allowed);
      return wake();
    });
  };
  for (let elapsedMs = 0; elapsedMs < 1_000 * seconds || counts.open > 0; elapsedMs = performance.now() - startMs) {
    const behind =
      perSecond === null ? turnLength : (elapsedMs * perSecond) / 1_000 - counts.decisions - counts.skipped;
    // After a pause, it does not catch up.
    counts.skipped += Math.max(0, behind - turnLength);
    for (
      let due = Math.min(behind, turnLength);
      due >= 1 && counts.open < callers && elapsedMs < 1_000 * seconds;
      due--
    ) {
      const { open } = counts;
      counts.decisions++;
      begin();
      await Promise.resolve();
      if (counts.open > open) counts.waited++;
    }
    tell({ admitted: counts.admitted, open: counts.open });
    counts.admitted = 0;
    if (counts.open >= callers) await new Promise<void>((resolve) => (wake = resolve));
    else await (perSecond === null ? nextTurn() : delay(2));
  }
  tell({ admitted: counts.admitted, open: 0 });
  const [medianUs, p99Us] = [latencies.percentile(50) / 1_000, latencies.percentile(99) / 1_000];
  return {
    decisions: counts.decisions,
    waited: counts.waited,
    seconds: (performance.now() - startMs) / 1_000,
    medianUs,
    p99Us,
  };
}

/** Obeys an {@link Order} on each line of the input, until that ends. */
export async function serveLoad(decide: Decide): Promise<void> {
  tell({ isReady: true });
  for await (const line of createInterface(process.stdin)) {
    const order = JSON.parse(line) as Order;
    if ("run" in order) void run(decide, order.run).then((figures) => tell({ figures }));
    else {
      const now = Date.now.bind(Date);
      Date.now = () => now() + order.jumpMs;
    }
  }
}
