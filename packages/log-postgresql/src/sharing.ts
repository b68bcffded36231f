/** How the logs of a node share statements and connections. */
import { type Clock, TurnTask } from "@quipu/core";
import { unsentAfter } from "@quipu/log";

interface Waiting<Result> {
  readonly resolve: (result: Result) => void;
  readonly reject: (error: unknown) => void;
}

/** A statement is full at this many requests. */
const requestsMax = 2_000;

/**
 * Runs one statement at a time, for all requests that came in one turn of the event loop or while the previous
 * statement was in flight. A request never joins a statement that was already sent.
 */
export class SharedStatement<Request, Result> {
  readonly #sending: TurnTask;
  readonly #run: (requests: readonly Request[]) => Promise<readonly Result[]>;
  readonly #waiting: (Waiting<Result> & { readonly request: Request })[] = [];
  #isBusy = false;

  /** `run` returns the results in the order of the requests. */
  constructor(clock: Clock, run: (requests: readonly Request[]) => Promise<readonly Result[]>) {
    this.#sending = new TurnTask(clock, "store", () => void this.#send());
    this.#run = run;
  }

  ask(request: Request): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ request, resolve, reject });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#isBusy || this.#waiting.length === 0) return;
    this.#isBusy = true;
    this.#sending.request();
  }

  async #send(): Promise<void> {
    const sent = this.#waiting.splice(0, requestsMax);
    try {
      const results = await this.#run(sent.map(({ request }) => request));
      for (const [i, { resolve }] of sent.entries()) resolve(results[i] as Result);
    } catch (error) {
      for (const { reject } of sent) reject(error);
      const unsent = unsentAfter(error);
      if (unsent !== undefined) for (const { reject } of this.#waiting.splice(0)) reject(unsent);
    }
    this.#isBusy = false;
    this.#schedule();
  }
}

/** Shares a few connections between two queues that take turns, so that a long queue of blobs delays nothing else. */
export class SharedConnections {
  readonly #queues: Readonly<Record<"blobs" | "others", Waiting<void>[]>> = { blobs: [], others: [] };
  #free: number;
  #isTurnOfBlobs = false;

  constructor(count: number) {
    this.#free = count;
  }

  async use<Result>(queue: "blobs" | "others", run: () => Promise<Result>): Promise<Result> {
    const { blobs, others } = this.#queues;
    if (this.#free > 0) this.#free -= 1;
    else await new Promise<void>((resolve, reject) => void this.#queues[queue].push({ resolve, reject }));
    try {
      return await run();
    } catch (error) {
      const unsent = unsentAfter(error);
      if (unsent !== undefined) for (const { reject } of [...blobs.splice(0), ...others.splice(0)]) reject(unsent);
      throw error;
    } finally {
      this.#isTurnOfBlobs = !this.#isTurnOfBlobs;
      const next = this.#isTurnOfBlobs ? (blobs.shift() ?? others.shift()) : (others.shift() ?? blobs.shift());
      if (next === undefined) this.#free += 1;
      else next.resolve();
    }
  }
}
